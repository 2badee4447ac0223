//! A pool's record of the scheduler's wrong predictions, which keeps it from repeating them.
//!
//! Each entry concerns one workload, so the pool goes on growing and shrinking for all others.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use trireme_machinery::infallible;

use crate::NodePool;

/// A pool's annotation with its [`Backoffs`], as JSON.
pub const ANNOTATION: &str = "trireme.dev/backoff";
/// The waits after the first failures. Then a pool stops moving the workload, but still tries to grow for it.
const WAITS: [SignedDuration; 2] = [SignedDuration::from_mins(10), SignedDuration::from_hours(1)];
const LONGEST_WAIT_TO_GROW: SignedDuration = SignedDuration::from_hours(6);
/// How long a failure counts after its wait has ended.
const MEMORY: SignedDuration = SignedDuration::from_hours(24);
/// How long a workload may be without Pods while its controller replaces them.
const REPLACEMENT: SignedDuration = SignedDuration::from_mins(1);
const MAX_ENTRIES: usize = 64;
const MAX_MESSAGE_CHARS: usize = 400;

/// What a pool avoids for a workload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Scaling {
    /// Adding a node for its Pods.
    Up,
    /// Evicting its Pods from an idle node.
    Down,
}

/// The failures of one workload.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Backoff {
    /// What failed.
    pub scaling: Scaling,
    /// Of the Pods' controller, or of a Pod that has none.
    uid: String,
    failures: usize,
    time: Time,
    message: String,
}

/// The entries of a pool, oldest first.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Backoffs(Vec<Backoff>);

impl Backoff {
    fn until(&self) -> Option<Timestamp> {
        let longest = (self.scaling == Scaling::Up).then_some(&LONGEST_WAIT_TO_GROW);
        self.time.0.checked_add(*WAITS.get(self.failures.saturating_sub(1)).or(longest)?).ok()
    }

    /// What went wrong, and when the pool tries again.
    #[must_use]
    pub fn describe(&self) -> String {
        match self.until() {
            Some(until) => format!("{}; the pool waits until {until:.0}", self.message),
            None => format!("{}; the pool has given up after {} attempts", self.message, self.failures),
        }
    }
}

impl Backoffs {
    /// Those of a pool. An annotation that is not valid counts as absent.
    #[must_use]
    pub fn of(pool: &NodePool) -> Self {
        serde_json::from_str(pool.annotation(ANNOTATION)).unwrap_or_default()
    }

    /// The value of the annotation, unless there is no entry.
    #[must_use]
    pub fn to_annotation(&self) -> Option<String> {
        if self.0.is_empty() { None } else { Some(infallible::to_string(self)) }
    }

    /// The entries whose wait has not ended.
    pub fn active(&self, now: Timestamp) -> impl Iterator<Item = &Backoff> + Clone {
        self.0.iter().filter(move |entry| entry.until().is_none_or(|until| now < until))
    }

    /// The entry that forbids this for the workload.
    #[must_use]
    pub fn find(&self, scaling: Scaling, uid: &str, now: Timestamp) -> Option<&Backoff> {
        self.active(now).find(|entry| entry.scaling == scaling && entry.uid == uid)
    }

    /// Counts a failure, unless the workload is still waiting after its last one.
    pub fn record(&mut self, scaling: Scaling, uid: &str, message: &str, now: Timestamp) {
        if self.find(scaling, uid, now).is_some() {
            return;
        }
        let earlier = self.0.iter().position(|entry| entry.scaling == scaling && entry.uid == uid);
        let failures = earlier.map_or(0, |at| self.0.remove(at).failures).saturating_add(1);
        let message = message.chars().take(MAX_MESSAGE_CHARS).collect();
        self.0.push(Backoff { scaling, uid: uid.to_owned(), failures, time: Time(now), message });
        self.0.drain(..self.0.len().saturating_sub(MAX_ENTRIES));
    }

    /// Forgets old failures, and those of workloads that no longer exist.
    pub fn prune(&mut self, has_pods: impl Fn(&str) -> bool, now: Timestamp) {
        self.0.retain(|entry| {
            entry.until().is_none_or(|until| now.duration_since(until) < MEMORY)
                && (now.duration_since(entry.time.0) < REPLACEMENT || has_pods(&entry.uid))
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn minute(number: i64) -> Timestamp {
        Timestamp::from_second(number * 60).unwrap()
    }

    /// The minutes of the first day in which a pool that always fails makes an attempt.
    fn attempts(scaling: Scaling) -> Vec<i64> {
        let mut backoffs = Backoffs::default();
        let is_attempt = |number: &i64| {
            let now = minute(*number);
            backoffs.prune(|_| true, now);
            let is_allowed = backoffs.find(scaling, "w", now).is_none();
            backoffs.record(scaling, "w", "it failed", now);
            is_allowed
        };
        (0..24 * 60).filter(is_attempt).collect()
    }

    #[test]
    fn evictions_stop_and_growth_slows_down() {
        assert_eq!(attempts(Scaling::Down), [0, 10, 70]);
        assert_eq!(attempts(Scaling::Up), [0, 10, 70, 430, 790, 1150]);
    }

    #[test]
    fn an_entry_concerns_only_its_workload_and_ends_with_it() {
        let mut backoffs = Backoffs::default();
        backoffs.record(Scaling::Down, "w", "it failed", minute(0));
        let entry = backoffs.find(Scaling::Down, "w", minute(1)).unwrap();
        assert_eq!(entry.describe(), "it failed; the pool waits until 1970-01-01T00:10:00Z");
        assert_eq!(backoffs.find(Scaling::Up, "w", minute(1)).or(backoffs.find(Scaling::Down, "x", minute(1))), None);
        backoffs.prune(|_| false, minute(1));
        assert_eq!(backoffs.to_annotation(), None);
    }
}
