//! Interprets the statuses of ReplicaSets, which lag. A ReplicaSet's controller reacts to a new size later, counts Pods
//! before it creates or deletes any, and reports nothing about its first Pods until it has seen them.

use k8s_openapi::api::apps::v1::ReplicaSet;
use trireme_client::Object;

use super::conditions::available;
use super::plan::Round;
use super::scale::{max_surge, wanted};
use super::sets::size;

/// The available Pods of a set once it has reached its size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Serving {
    pub(super) min: i32,
    pub(super) max: i32,
}

/// How current a set's status is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum StatusFreshness {
    /// It reflects the set's current size.
    Current,
    /// It reflects an earlier size or none, and there may be Pods.
    Behind,
    /// It was never written, and there are no Pods. This may be permanent.
    Unwritten,
}

impl Round<'_> {
    fn freshness(&self, set: &ReplicaSet) -> StatusFreshness {
        let seen = set.status.as_ref().and_then(|status| status.observed_generation).unwrap_or(0);
        if seen == 0 && !self.observed.running.contains(set.uid()) {
            StatusFreshness::Unwritten
        } else if seen < set.metadata.generation.unwrap_or(0) {
            StatusFreshness::Behind
        } else {
            StatusFreshness::Current
        }
    }

    /// The number of Pods that may exist. A scaled-down set keeps its Pods until its status says otherwise, and they
    /// count against the surge.
    pub(super) fn present(&self) -> i32 {
        let max = wanted(&self.deployment) + max_surge(&self.deployment);
        let pods = |(at, working): (usize, &super::plan::Working)| {
            let (set, size) = (&working.now, size(&working.now));
            match self.freshness(set) {
                _ if Some(at) == self.new => size,
                StatusFreshness::Unwritten => size,
                StatusFreshness::Behind => size.max(max),
                StatusFreshness::Current => size.max(set.status.as_ref().map_or(0, |status| status.replicas)),
            }
        };
        self.sets.iter().enumerate().map(pods).sum()
    }

    /// A set's available Pods, capped at its size. For a set that was scaled since its status, perhaps in both
    /// directions, the number is uncertain.
    pub(super) fn serving(&self, at: usize) -> Serving {
        let set = &self.sets[at].now;
        let counted = available(set).min(size(set));
        match self.freshness(set) {
            StatusFreshness::Current => Serving { min: counted, max: counted },
            StatusFreshness::Behind => Serving { min: 0, max: size(set) },
            StatusFreshness::Unwritten => Serving { min: 0, max: 0 },
        }
    }
}
