//! The plugin traits. The algorithm knows plugins only by these, and plugins do not know each other.
//!
//! A plugin prepares once per Pod, which is Kubernetes' PreFilter and PreScore: it does the work that does not depend
//! on the node, or skips the Pod. The prepared [`Check`] is the plugin's cycle state and is called for each node. Once
//! a node is chosen it can leave a [`Reservation`], which carries that state through Reserve, PreBind and Permit.

use std::collections::BTreeSet;
use std::pin::Pin;
use std::sync::Arc;

use trireme_client::Client;
use trireme_machinery::labels::Selector;

use crate::cache::Cache;
use crate::hints::{ClusterEvent, StorageEvent};
use crate::model::{NodeInfo, PodInfo};
use crate::snapshot::Snapshot;

/// The highest normalized score.
pub(crate) const MAX_SCORE: i64 = 100;

/// The input of one scheduling attempt.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SchedulingInput<'a> {
    /// The pod.
    pub(crate) pod: &'a PodInfo,
    /// The cluster.
    pub(crate) snapshot: &'a Snapshot,
    /// Selects the Pod's sibling replicas: the Pods of its Services and of its controller.
    pub(crate) replicas: &'a Selector,
}

/// Why a pod can't run on a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Rejection {
    /// The reasons, for the Pod's condition and Event.
    pub(crate) reasons: Vec<String>,
    /// Whether preempting other Pods could make the node feasible.
    pub(crate) preemptible: bool,
}

impl Rejection {
    /// A rejection that preemption cannot resolve.
    pub(crate) fn unresolvable(reason: impl Into<String>) -> Self {
        Self { reasons: vec![reason.into()], preemptible: false }
    }

    /// A rejection that preemption may resolve.
    pub(crate) fn preemptible(reason: impl Into<String>) -> Self {
        Self { reasons: vec![reason.into()], preemptible: true }
    }
}

/// A [`Rejection`] with a constant reason, which takes no allocation.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Violation {
    reason: &'static str,
    preemptible: bool,
}

impl Violation {
    pub(crate) const fn unresolvable(reason: &'static str) -> Self {
        Self { reason, preemptible: false }
    }

    pub(crate) const fn preemptible(reason: &'static str) -> Self {
        Self { reason, preemptible: true }
    }
}

impl From<Violation> for Rejection {
    fn from(Violation { reason, preemptible }: Violation) -> Self {
        Self { reasons: vec![reason.to_owned()], preemptible }
    }
}

/// The result of a filter's preparation.
pub(crate) enum Prepared<'a> {
    /// Every node passes.
    Skip,
    /// Each node must be checked.
    Check(Box<dyn Check + 'a>),
    /// Only these nodes can pass, and each must be checked.
    Only(BTreeSet<String>, Box<dyn Check + 'a>),
    /// Rejects all nodes, for this reason.
    Refuse(String),
}

/// Filters nodes for one Pod.
pub(crate) trait Check {
    /// Whether the pod can run on this node of the snapshot.
    fn check(&self, node: &NodeInfo) -> Result<(), Rejection>;

    /// Like [`Self::check`], without the reasons.
    fn passes(&self, node: &NodeInfo) -> bool {
        self.check(node).is_ok()
    }

    /// Like [`Self::check`], for a copy of a node from which preemption has removed these Pods. A check whose state
    /// was computed from the snapshot's Pods can discount them here (Kubernetes' RemovePod); see
    /// [`Filter::discounts_evicted_pods`].
    fn check_after_eviction(&self, node: &NodeInfo, _evicted: &[Arc<PodInfo>]) -> Result<(), Rejection> {
        self.check(node)
    }

    /// The plugin's reservation for the Pod on the chosen node, which has passed [`Self::check`].
    fn reserve(&self, _node: &NodeInfo) -> Option<Box<dyn Reservation>> {
        None
    }

    /// A fault that the checks so far have met. It fails the attempt, even if other nodes have passed.
    fn error(&self) -> Option<String> {
        None
    }

    /// The writes that may make the Pod schedulable after no node has passed (PostFilter). They take the place of
    /// preemption, and run as Reserve, PreBind and Unreserve.
    fn post_filter(&self) -> Option<Box<dyn Reservation>> {
        None
    }
}

/// Resources that a plugin reserves for a Pod, from the choice of its node until it is bound.
pub(crate) trait Reservation: Send + Sync {
    /// The plugin's name.
    fn plugin(&self) -> &'static str;

    /// Records the reservation in the cache, so that the next Pod is scheduled around it.
    fn reserve(&self, cache: &mut Cache);

    /// Undoes [`Self::reserve`] after a later step has failed.
    fn unreserve(&self, cache: &mut Cache);

    /// The writes that must precede the binding. They hold a bind slot, so any waiting belongs in [`Self::permit`].
    fn pre_bind(&self, client: &Client) -> PreBind;

    /// The revision up to which the cache must have the ResourceClaims before PreBind is over, whatever its result.
    fn claims_revision(&self) -> i64 {
        0
    }

    /// Called once PreBind has succeeded.
    fn pre_bound(&self, _cache: &mut Cache) {}

    /// Whether the Pod may be bound now. Called after PreBind, and again whenever a storage object or a ResourceClaim
    /// changes.
    fn permit(&self, cache: &Cache, node: &NodeInfo) -> Permit;
}

/// The writes of [`Reservation::pre_bind`].
pub(crate) type PreBind = Pin<Box<dyn Future<Output = Result<(), trireme_client::Error>> + Send>>;

/// The verdict of [`Reservation::permit`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Permit {
    /// Bind the Pod.
    Allow,
    /// Keep its resources reserved and check again later.
    Wait,
    /// Unreserve it and schedule it again, for this reason.
    Deny(String),
}

/// A filter plugin: decides on which nodes a Pod can run.
pub(crate) trait Filter: Send + Sync {
    /// The plugin's name in Kubernetes.
    fn name(&self) -> &'static str;

    /// Whether its result for a node depends only on that node, the Pods on it, and the Pod's requests, host ports,
    /// images, tolerations and choice of nodes. Such results are reused until the node changes.
    fn is_node_local(&self) -> bool {
        false
    }

    /// Whether its [`Check::check_after_eviction`] is exact. Otherwise preemption prepares the plugin again for each
    /// set of victims, on a copy of the snapshot without them, which is slow in a large cluster.
    fn discounts_evicted_pods(&self) -> bool {
        self.is_node_local()
    }

    /// Computes the cycle state (PreFilter).
    fn prepare<'a>(&self, input: SchedulingInput<'a>) -> Prepared<'a>;

    /// Whether the event may make a Pod schedulable that this plugin rejected (a queueing hint).
    fn helps(&self, pod: &PodInfo, event: &ClusterEvent) -> bool;

    /// Like [`Self::helps`], for a change of a storage object.
    fn storage_helps(&self, _pod: &PodInfo, _event: &StorageEvent) -> bool {
        false
    }
}

/// Scores nodes for one Pod.
pub(crate) trait Scorer {
    /// The node's raw score.
    fn rate(&self, node: &NodeInfo) -> i64;

    /// Scales the scores of all nodes to the range from 0 to [`MAX_SCORE`].
    fn normalize(&self, _nodes: &[&NodeInfo], _scores: &mut [i64]) {}
}

/// A score plugin: ranks the feasible nodes.
pub(crate) trait Score: Send + Sync {
    /// The plugin's name in Kubernetes.
    #[cfg_attr(not(test), expect(dead_code, reason = "tests select plugins by it"))]
    fn name(&self) -> &'static str;

    /// Like [`Filter::is_node_local`], for the raw score.
    fn is_node_local(&self) -> bool {
        false
    }

    /// Computes the cycle state (PreScore); `None` if all nodes would score the same.
    fn prepare<'a>(&self, input: SchedulingInput<'a>, feasible: &[&'a NodeInfo]) -> Option<Box<dyn Scorer + 'a>>;
}

/// Scales scores so that the highest is [`MAX_SCORE`]; reversed, the highest becomes 0.
pub(crate) fn normalize_to_max(scores: &mut [i64], reversed: bool) {
    let max = scores.iter().copied().max().unwrap_or_default();
    for score in scores {
        let scaled = if max == 0 { 0 } else { MAX_SCORE * *score / max };
        *score = if reversed { MAX_SCORE - scaled } else { scaled };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scores_are_scaled_to_the_highest() {
        let mut scores = [0, 5, 20];
        normalize_to_max(&mut scores, false);
        assert_eq!(scores, [0, 25, 100]);
        let mut scores = [0, 1, 2];
        normalize_to_max(&mut scores, true);
        assert_eq!(scores, [100, 50, 0]);
        let mut scores = [0, 0];
        normalize_to_max(&mut scores, true);
        assert_eq!(scores, [100, 100]);
    }
}
