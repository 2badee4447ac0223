//! Interprets the statuses of ReplicaSets, which lag. A ReplicaSet's controller reacts to a new size later, counts Pods
//! before it creates or deletes any, and reports nothing about its first Pods until it has seen them.

use k8s_openapi::api::apps::v1::ReplicaSet;
use trireme_client::Object;

use super::conditions::available;
use super::plan::Planner;
use super::scale::{desired_replicas, max_surge};
use super::sets::size;

/// Bounds on a set's available Pods once it has reached its size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct AvailableRange {
    pub(super) min: i32,
    pub(super) max: i32,
}

/// How current a set's status is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum StatusFreshness {
    /// It reflects the set's current size.
    Current,
    /// It reflects an earlier size or none, and there may be Pods.
    Stale,
    /// It was never written, and there are no Pods. This may be permanent.
    Unwritten,
}

impl Planner<'_> {
    fn freshness(&self, set: &ReplicaSet) -> StatusFreshness {
        let observed_generation = set.status.as_ref().and_then(|status| status.observed_generation).unwrap_or(0);
        if observed_generation == 0 && !self.observed.running.contains(set.uid()) {
            StatusFreshness::Unwritten
        } else if observed_generation < set.metadata.generation.unwrap_or(0) {
            StatusFreshness::Stale
        } else {
            StatusFreshness::Current
        }
    }

    /// The number of Pods that may exist. A scaled-down set keeps its Pods until its status reports otherwise, and they
    /// count against the surge.
    pub(super) fn max_existing_pods(&self) -> i32 {
        let max = desired_replicas(&self.deployment) + max_surge(&self.deployment);
        let pods = |(at, working): (usize, &super::plan::WorkingSet)| {
            let (set, size) = (&working.desired, size(&working.desired));
            match self.freshness(set) {
                _ if Some(at) == self.new => size,
                StatusFreshness::Unwritten => size,
                StatusFreshness::Stale => size.max(max),
                StatusFreshness::Current => size.max(set.status.as_ref().map_or(0, |status| status.replicas)),
            }
        };
        self.sets.iter().enumerate().map(pods).sum()
    }

    /// A set's available Pods, capped at its size. For a set that was scaled since its status, perhaps in both
    /// directions, the number is uncertain.
    pub(super) fn available_range(&self, at: usize) -> AvailableRange {
        let set = &self.sets[at].desired;
        let reported = available(set).min(size(set));
        match self.freshness(set) {
            StatusFreshness::Current => AvailableRange { min: reported, max: reported },
            StatusFreshness::Stale => AvailableRange { min: 0, max: size(set) },
            StatusFreshness::Unwritten => AvailableRange { min: 0, max: 0 },
        }
    }
}
