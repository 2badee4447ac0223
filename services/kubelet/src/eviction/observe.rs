//! The eviction signals, derived from the node's stats.

use crate::cgroup::Usage;
use crate::stats::model::NodeStats;
use crate::thresholds::Signal;
use std::collections::BTreeMap;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Observation {
    pub(super) available: u64,
    pub(super) capacity: u64,
}

/// A signal that could not be measured is missing, and meets no threshold.
pub(super) type Observations = BTreeMap<Signal, Observation>;

pub(super) fn observe(node: &NodeStats) -> Observations {
    let from_usage = |used: u64, capacity: u64| Observation { available: capacity.saturating_sub(used), capacity };
    let memory = |usage: &Option<Usage>| usage.as_ref()?.memory;
    let mut observations = Observations::new();
    if let Some(memory) = memory(&node.usage) {
        observations.insert(Signal::Memory, from_usage(memory.working_set, node.memory_capacity));
    }
    if let Some(pods) = memory(&node.pods_usage)
        && let Some(limit) = pods.limit
    {
        observations.insert(Signal::AllocatableMemory, from_usage(pods.working_set, limit));
    }
    for (fs, bytes, inodes) in [
        (node.fs, Signal::NodeFsBytes, Signal::NodeFsInodes),
        (node.image_fs, Signal::ImageFsBytes, Signal::ImageFsInodes),
    ] {
        let Some(fs) = fs else { continue };
        observations.insert(bytes, Observation { available: fs.available_bytes, capacity: fs.capacity_bytes });
        observations.insert(inodes, Observation { available: fs.inodes_free, capacity: fs.inodes });
    }
    if let Some(pids) = node.pids {
        observations.insert(Signal::Pids, from_usage(pids.used, pids.limit));
    }
    // Some filesystems, such as btrfs, report no inodes.
    observations.retain(|_, observation| observation.capacity > 0);
    observations
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cgroup::Memory;
    use crate::stats::model::{Filesystem, Pids};

    #[test]
    fn each_measurement_yields_a_signal() {
        let usage = |working_set, limit| {
            Some(Usage { memory: Some(Memory { working_set, limit, ..Memory::default() }), ..Usage::default() })
        };
        let node = NodeStats {
            memory_capacity: 1000,
            usage: usage(700, None),
            pods_usage: usage(650, Some(600)),
            fs: Some(Filesystem { available_bytes: 5, capacity_bytes: 50, ..Filesystem::default() }),
            pids: Some(Pids { used: 30, limit: 100, ..Pids::default() }),
            ..NodeStats::default()
        };
        let available: Vec<_> = observe(&node).into_iter().map(|(signal, seen)| (signal, seen.available)).collect();
        let expected =
            [(Signal::Memory, 300), (Signal::AllocatableMemory, 0), (Signal::NodeFsBytes, 5), (Signal::Pids, 70)];
        assert_eq!(available, expected);
    }
}
