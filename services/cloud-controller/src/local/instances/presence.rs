//! Distinguishes a removed instance from a restarting one by how long it has been missing from the inventory.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use trireme_machine::inventory::Entry;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    Running(Entry),
    Stopped,
    Removed,
}

/// Tracks which instances are missing, and since when. The time is not persisted: it counts only while this process
/// runs, so stopping the whole cluster removes nothing.
pub(super) struct InstanceTracker {
    removal_delay: Duration,
    running: BTreeMap<String, Entry>,
    missing_since: BTreeMap<String, Instant>,
}

impl InstanceTracker {
    pub(super) fn new(removal_delay: Duration) -> Self {
        Self { removal_delay, running: BTreeMap::new(), missing_since: BTreeMap::new() }
    }

    /// Records the running instances. While none runs, the removal delay is suspended: the nodes were stopped together,
    /// and Pods have nowhere to move.
    pub(super) fn observe(&mut self, running: BTreeMap<String, Entry>, now: Instant) {
        if self.running.is_empty() {
            self.missing_since.values_mut().for_each(|since| *since = now);
        }
        for name in std::mem::replace(&mut self.running, running).into_keys() {
            self.missing_since.insert(name, now);
        }
        self.missing_since.retain(|name, _| !self.running.contains_key(name));
    }

    /// Starts tracking an instance that is known to have existed.
    pub(super) fn track(&mut self, name: &str, now: Instant) {
        if !self.running.contains_key(name) {
            self.missing_since.entry(name.to_owned()).or_insert(now);
        }
    }

    /// None if the instance is not known to have existed.
    pub(super) fn state(&self, name: &str, now: Instant) -> Option<State> {
        if let Some(entry) = self.running.get(name) {
            return Some(State::Running(*entry));
        }
        let is_overdue = now.duration_since(*self.missing_since.get(name)?) >= self.removal_delay;
        Some(if is_overdue && !self.running.is_empty() { State::Removed } else { State::Stopped })
    }

    pub(super) fn states(&self, now: Instant) -> Vec<(String, State)> {
        let names = self.running.keys().chain(self.missing_since.keys());
        names.filter_map(|name| Some((name.clone(), self.state(name, now)?))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ENTRY: Entry = Entry { address: std::net::Ipv4Addr::new(10, 0, 0, 1), proxy_health_port: 10256 };

    /// The state of instance b after each observation. An observation is a time in seconds and the instances listed
    /// then.
    fn states_of_b(observations: &[(u64, &str)]) -> Vec<Option<State>> {
        let (mut presence, start) = (InstanceTracker::new(Duration::from_secs(30)), Instant::now());
        let observe = |(second, names): &(u64, &str)| {
            let now = start + Duration::from_secs(*second);
            presence.observe(names.chars().map(|name| (name.to_string(), ENTRY)).collect(), now);
            presence.state("b", now)
        };
        observations.iter().map(observe).collect()
    }

    #[test]
    fn an_instance_is_removed_after_the_delay() {
        let states = states_of_b(&[(0, "a"), (1, "ab"), (10, "a"), (39, "a"), (40, "a"), (41, "ab")]);
        let running = Some(State::Running(ENTRY));
        assert_eq!(states, [None, running, Some(State::Stopped), Some(State::Stopped), Some(State::Removed), running]);
    }

    #[test]
    fn a_restart_resets_the_delay() {
        let states = states_of_b(&[(0, "ab"), (1, "a"), (20, "ab"), (21, "a"), (50, "a")]);
        assert!(!states.contains(&Some(State::Removed)), "{states:?}");
    }

    #[test]
    fn stopping_all_instances_removes_none() {
        let states = states_of_b(&[(0, "ab"), (1, ""), (500, ""), (900, "a"), (929, "a"), (930, "a")]);
        assert_eq!(states[1..5], [Some(State::Stopped); 4]);
        assert_eq!(states[5], Some(State::Removed));
    }

    #[test]
    fn an_instance_that_went_missing_unobserved_gets_the_full_delay() {
        let (mut presence, start) = (InstanceTracker::new(Duration::from_secs(30)), Instant::now());
        presence.observe([("a".to_owned(), ENTRY)].into(), start);
        presence.track("b", start + Duration::from_secs(100));
        presence.track("b", start + Duration::from_secs(120));
        assert_eq!(presence.state("b", start + Duration::from_secs(129)), Some(State::Stopped));
        assert_eq!(presence.state("b", start + Duration::from_secs(130)), Some(State::Removed));
    }
}
