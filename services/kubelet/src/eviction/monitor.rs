//! Compares signals with their thresholds over time: grace periods, minimum reclaim and the transition period.

use super::observe::Observations;
use crate::config::Config;
use crate::pressure::Pressure;
use crate::thresholds::{Amount, Resource, Signal};
use std::time::{Duration, Instant};
use trireme_machinery::quantity::Quantity;

/// A threshold, with its history.
#[derive(Debug, Clone)]
struct Threshold {
    signal: Signal,
    amount: Amount,
    /// Zero for a hard threshold.
    grace_period: Duration,
    minimum_reclaim: Option<Amount>,
    /// The time since which it has been met continuously.
    met_since: Option<Instant>,
    last_met: Option<Instant>,
    /// It has been met for its grace period.
    is_due: bool,
}

/// A threshold that requires an eviction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Shortage {
    pub(super) signal: Signal,
    pub(super) threshold: Quantity,
    pub(super) available: Quantity,
    pub(super) is_hard: bool,
}

#[derive(Debug, Clone)]
pub(super) struct Monitor {
    /// In the order in which they are acted on.
    thresholds: Vec<Threshold>,
    transition_period: Duration,
}

impl Monitor {
    pub(super) fn new(config: &Config) -> Self {
        let policy = &config.eviction;
        let threshold = |signal, amount: &Amount, grace_period| Threshold {
            signal,
            amount: amount.clone(),
            grace_period,
            minimum_reclaim: policy.minimum_reclaim.get(signal).cloned(),
            met_since: None,
            last_met: None,
            is_due: false,
        };
        let mut thresholds = Vec::new();
        for (signal, amount) in config.thresholds.enabled() {
            let hard = threshold(signal, amount, Duration::ZERO);
            // Pods are evicted before their common cgroup runs into its limit and the kernel chooses a victim.
            if signal == Signal::Memory && config.cgroups.enforce_allocatable {
                thresholds.push(Threshold { signal: Signal::AllocatableMemory, ..hard.clone() });
            }
            thresholds.push(hard);
        }
        thresholds.extend(policy.soft.iter().map(|soft| threshold(soft.signal, &soft.amount, soft.grace_period)));
        thresholds.sort_by_key(|threshold| {
            (threshold.signal.resource() != Resource::Memory, !threshold.is_hard(), threshold.signal)
        });
        Self { thresholds, transition_period: config.pressure_period }
    }

    /// Records a measurement, and returns the most urgent threshold that has been met for its grace period.
    pub(super) fn update(&mut self, observations: &Observations, now: Instant) -> Option<Shortage> {
        for threshold in &mut self.thresholds {
            // Once evictions have begun, they continue until the minimum reclaim is free as well.
            let is_met = threshold.is_met(observations, threshold.is_due);
            threshold.met_since = is_met.then(|| threshold.met_since.unwrap_or(now));
            threshold.last_met = if is_met { Some(now) } else { threshold.last_met };
            threshold.is_due = threshold.met_since.is_some_and(|since| now - since >= threshold.grace_period);
        }
        self.thresholds.iter().find(|threshold| threshold.is_due)?.shortage(observations)
    }

    /// Whether garbage collection has freed enough for every threshold that was due, so that no Pod has to be evicted.
    pub(super) fn has_reclaimed_enough(&self, observations: &Observations) -> bool {
        !self.thresholds.iter().any(|threshold| threshold.is_due && threshold.is_met(observations, true))
    }

    /// A condition starts when a threshold is met, whatever its grace period. It lasts for the transition period, so
    /// that neither it nor its taint flaps.
    pub(super) fn pressure(&self, now: Instant) -> Pressure {
        let is_recent = |threshold: &&Threshold| threshold.last_met.is_some_and(|at| now - at < self.transition_period);
        let mut pressure = Pressure::default();
        for threshold in self.thresholds.iter().filter(is_recent) {
            match threshold.signal.resource() {
                Resource::Memory => pressure.memory = true,
                Resource::Storage | Resource::Inodes => pressure.disk = true,
                Resource::Pids => pressure.pids = true,
            }
        }
        pressure
    }
}

impl Threshold {
    fn is_hard(&self) -> bool {
        self.grace_period.is_zero()
    }

    fn is_met(&self, observations: &Observations, with_minimum_reclaim: bool) -> bool {
        let Some(observed) = observations.get(&self.signal) else { return false };
        let reclaim = self.minimum_reclaim.as_ref().filter(|_| with_minimum_reclaim);
        let reclaim = reclaim.map_or(0, |amount| amount.resolve(observed.capacity));
        observed.available < self.amount.resolve(observed.capacity).saturating_add(reclaim)
    }

    fn shortage(&self, observations: &Observations) -> Option<Shortage> {
        let (observed, resource) = (observations.get(&self.signal)?, self.signal.resource());
        let threshold = match &self.amount {
            Amount::Absolute(quantity) => quantity.clone(),
            percentage => resource.quantity(percentage.resolve(observed.capacity)),
        };
        let available = resource.quantity(observed.available);
        Some(Shortage { signal: self.signal, threshold, available, is_hard: self.is_hard() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Flags;
    use crate::eviction::observe::Observation;
    use clap::Parser as _;

    struct Node {
        monitor: Monitor,
        start: Instant,
    }

    impl Node {
        fn new(flags: &[&str]) -> Self {
            let flags = Flags::parse_from(["kubelet", "--hostname-override=n"].iter().chain(flags));
            Self { monitor: Monitor::new(&Config::resolve(&flags).unwrap()), start: Instant::now() }
        }

        /// The signal to reclaim at this second, and whether its threshold is hard.
        fn update(&mut self, second: u64, available: &[(Signal, u64)]) -> Option<(Signal, bool)> {
            let shortage = self.monitor.update(&observations(available), self.start + Duration::from_secs(second));
            shortage.map(|shortage| (shortage.signal, shortage.is_hard))
        }

        fn pressure(&self, second: u64) -> Pressure {
            self.monitor.pressure(self.start + Duration::from_secs(second))
        }
    }

    fn observations(available: &[(Signal, u64)]) -> Observations {
        available.iter().map(|&(signal, available)| (signal, Observation { available, capacity: 1000 })).collect()
    }

    #[test]
    fn a_soft_threshold_sets_the_condition_at_once_and_evicts_after_its_grace_period() {
        let mut node = Node::new(&[
            "--eviction-hard=pid.available<10%",
            "--eviction-soft=pid.available<20%",
            "--eviction-soft-grace-period=pid.available=1m",
        ]);
        let pids = |available| [(Signal::Pids, available)];
        assert_eq!((node.update(0, &pids(199)), node.pressure(0).pids), (None, true));
        assert_eq!(node.update(30, &pids(200)), None, "recovery restarts the grace period");
        assert_eq!([node.update(40, &pids(199)), node.update(99, &pids(199))], [None, None]);
        assert_eq!(node.update(100, &pids(199)), Some((Signal::Pids, false)));
        assert_eq!(node.update(110, &pids(99)), Some((Signal::Pids, true)));
    }

    #[test]
    fn condition_persists_for_the_transition_period() {
        let mut node = Node::new(&[]);
        assert_eq!(node.update(0, &[(Signal::ImageFsInodes, 49)]), Some((Signal::ImageFsInodes, true)));
        assert_eq!(node.update(10, &[(Signal::ImageFsInodes, 50)]), None);
        assert_eq!(node.pressure(299), Pressure { disk: true, ..Pressure::default() });
        assert_eq!(node.pressure(300), Pressure::default());
    }

    #[test]
    fn evictions_continue_until_minimum_reclaim_is_met() {
        let mut node = Node::new(&["--eviction-minimum-reclaim=nodefs.available=5%"]);
        let disk = |available| [(Signal::NodeFsBytes, available)];
        assert_eq!(node.update(0, &disk(149)), None);
        assert!(node.update(10, &disk(99)).is_some() && node.update(20, &disk(149)).is_some());
        assert!(!node.monitor.has_reclaimed_enough(&observations(&disk(149))));
        assert!(node.monitor.has_reclaimed_enough(&observations(&disk(150))));
        assert_eq!([node.update(30, &disk(150)), node.update(40, &disk(149))], [None, None]);
    }

    #[test]
    fn memory_is_reclaimed_first_and_also_within_the_allocatable_limit() {
        let low = [(Signal::NodeFsBytes, 0), (Signal::AllocatableMemory, 0)];
        assert_eq!(Node::new(&[]).update(0, &low), Some((Signal::AllocatableMemory, true)));
        assert_eq!(Node::new(&["--enforce-node-allocatable=none"]).update(0, &low), Some((Signal::NodeFsBytes, true)));
    }

    #[test]
    fn shared_disk_disables_disk_evictions() {
        let full = [Signal::NodeFsBytes, Signal::NodeFsInodes, Signal::ImageFsBytes, Signal::ImageFsInodes];
        let mut node = Node::new(&["--shared-disk"]);
        assert_eq!((node.update(0, &full.map(|signal| (signal, 0))), node.pressure(0)), (None, Pressure::default()));
        assert_eq!(node.update(10, &[(Signal::Memory, 0)]), Some((Signal::Memory, true)));
    }
}
