//! CPU rates, from consecutive readings of each cgroup's counter.

use super::model::Snapshot;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use std::collections::HashMap;

/// A rate over a shorter time is mostly noise, so the previous one is repeated.
const MIN_INTERVAL: SignedDuration = SignedDuration::from_secs(1);
/// An average over a longer time is not the current rate.
const MAX_INTERVAL: SignedDuration = SignedDuration::from_secs(90);

#[derive(Default)]
pub(super) struct CpuRates {
    previous: HashMap<String, Reading>,
}

#[derive(Clone, Copy)]
struct Reading {
    time: Timestamp,
    total: u64,
    nano_cores: Option<u64>,
}

impl CpuRates {
    /// Fills in the rate of each cgroup that was read before, and drops cgroups that no longer exist.
    pub(super) fn apply(&mut self, snapshot: &mut Snapshot) {
        let previous = std::mem::take(&mut self.previous);
        for usage in snapshot.usages_mut() {
            let Some(cpu) = &mut usage.cpu else { continue };
            let current = Reading { time: usage.time, total: cpu.total, nano_cores: None };
            let reading = previous.get(&usage.id).map_or(current, |before| before.advance(current));
            cpu.nano_cores = reading.nano_cores;
            self.previous.insert(usage.id.clone(), reading);
        }
    }
}

impl Reading {
    fn advance(self, current: Self) -> Self {
        let elapsed = current.time.duration_since(self.time);
        if elapsed.abs() < MIN_INTERVAL && self.nano_cores.is_some() {
            return self;
        }
        let used = current.total.checked_sub(self.total).filter(|_| elapsed.is_positive() && elapsed <= MAX_INTERVAL);
        Self { nano_cores: used.map(|used| (used as f64 / elapsed.as_secs_f64()) as u64), ..current }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_needs_two_recent_readings_of_a_growing_counter() {
        let at =
            |millis, total| Reading { time: Timestamp::from_millisecond(millis).unwrap(), total, nano_cores: None };
        let half_a_core = at(0, 0).advance(at(10_000, 5_000_000_000));
        assert_eq!(half_a_core.nano_cores, Some(500_000_000));
        assert_eq!(half_a_core.advance(at(10_010, 5_000_000_000)).nano_cores, Some(500_000_000));
        assert_eq!(half_a_core.advance(at(20_000, 1)).nano_cores, None);
        assert_eq!(half_a_core.advance(at(600_000, 6_000_000_000)).nano_cores, None);
    }
}
