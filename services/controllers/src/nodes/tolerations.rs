//! Taint-based eviction: a Pod that does not tolerate a NoExecute taint of its node is deleted, immediately or when its
//! toleration expires.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Node, Taint, Toleration};
use parking_lot::Mutex;
use trireme_client::{
    Action, Change, Client, Clock, Controller, EventRecorder, EventType, Object, ObjectKey, ReconcileError, Reconciler,
    Store,
};

use crate::cluster::{Cluster, PODS_BY_NODE};
use crate::common::disruption;
use crate::common::taint::{NO_EXECUTE, tolerates};
use crate::slim::Pod;

const NAME: &str = "taint-eviction";
/// Each time this many evictions have been added, those of Pods that are no longer cached are dropped.
const SWEEP_THRESHOLD: usize = 1024;

struct Evictions {
    client: Client,
    events: EventRecorder,
    pods: Store<Pod>,
    nodes: Store<Node>,
    clock: Clock,
    /// The Pods with a pending eviction, and when a taint without a timestamp was first seen.
    pending: Mutex<HashMap<ObjectKey, Timestamp>>,
}

/// Builds the controller and its reconciler.
pub(crate) fn controller(cluster: &Cluster) -> (Controller, Arc<dyn Reconciler>) {
    let (pods, nodes) = (cluster.pods(), cluster.nodes());
    let (pod_store, node_store) = (pods.store(), nodes.store());
    let controller = cluster
        .controller(NAME)
        // A Pod is queued when it is bound to a tainted node, and a node's Pods when it becomes tainted.
        .watch_changes(&pods, move |change| match change {
            Change::Updated { old, new } if eviction_inputs(old) == eviction_inputs(new) => Vec::new(),
            Change::Updated { new: pod, .. } | Change::Added(pod) => {
                let node = eviction_inputs(pod).0.and_then(|name| node_store.find("", name));
                let is_tainted = node.is_some_and(|n| !no_execute_taints(&n).is_empty());
                if is_tainted && !pod.is_deleting() { vec![pod.key()] } else { Vec::new() }
            }
            Change::Deleted(_) => Vec::new(),
        })
        .depends_on(&nodes, move |change| match change {
            Change::Updated { old, new } if no_execute_taints(old) == no_execute_taints(new) => Vec::new(),
            Change::Added(node) if no_execute_taints(node).is_empty() => Vec::new(),
            change => pod_store.by_index(PODS_BY_NODE, &change.object().key().name).iter().map(|p| p.key()).collect(),
        });
    let reconciler = Evictions {
        client: cluster.client.clone(),
        events: cluster.event_recorder("taint-eviction-controller"),
        pods: pods.store(),
        nodes: nodes.store(),
        clock: cluster.clock.clone(),
        pending: Mutex::default(),
    };
    (controller, Arc::new(reconciler))
}

fn eviction_inputs(pod: &Pod) -> (Option<&str>, Option<&[Toleration]>, bool) {
    let spec = pod.spec.as_ref();
    (spec.and_then(|s| s.node_name.as_deref()), spec.and_then(|s| s.tolerations.as_deref()), pod.is_deleting())
}

fn no_execute_taints(node: &Node) -> Vec<Taint> {
    let taints = node.spec.as_ref().and_then(|s| s.taints.as_ref());
    taints.into_iter().flatten().filter(|t| t.effect == NO_EXECUTE).cloned().collect()
}

/// When the Pod was bound to its node, or created if it had a node from the start.
fn bound_at(pod: &Pod) -> Option<Timestamp> {
    let conditions = pod.status.as_ref().and_then(|status| status.conditions.as_ref());
    let scheduled = conditions.into_iter().flatten().find(|c| c.type_ == "PodScheduled" && c.status == "True");
    let bound = scheduled.and_then(|condition| condition.last_transition_time.as_ref());
    bound.or(pod.metadata.creation_timestamp.as_ref()).map(|time| time.0)
}

/// When to evict a Pod, or `None` for never. A toleration counts from when the taint was added or the Pod was bound,
/// whichever is later. `first_seen` replaces a taint's missing timestamp.
fn eviction_deadline(
    tolerations: &[Toleration],
    taints: &[Taint],
    first_seen: Timestamp,
    bound: Option<Timestamp>,
) -> Option<Timestamp> {
    let deadline_of = |taint: &Taint| {
        let since = taint.time_added.as_ref().map_or(first_seen, |t| t.0);
        let mut matching = tolerations.iter().filter(|t| tolerates(t, taint)).peekable();
        if matching.peek().is_none() {
            return Some(since);
        }
        let shortest = matching.filter_map(|t| t.toleration_seconds).min()?;
        since.max(bound.unwrap_or(since)).checked_add(SignedDuration::from_secs(shortest.max(0))).ok()
    };
    taints.iter().filter_map(deadline_of).min()
}

#[async_trait::async_trait]
impl Reconciler for Evictions {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        let Some(pod) = self.pods.get(key).filter(|p| !p.is_deleting()) else {
            self.pending.lock().remove(key);
            return Ok(Action::Done);
        };
        let Some(spec) = &pod.spec else { return Ok(Action::Done) };
        let node = spec.node_name.as_deref().and_then(|n| self.nodes.find("", n));
        let taints = node.map(|n| no_execute_taints(&n)).unwrap_or_default();
        let now = self.clock.now();
        let first_seen = *self.pending.lock().get(key).unwrap_or(&now);
        let tolerations = spec.tolerations.as_deref().unwrap_or_default();
        let Some(deadline) = eviction_deadline(tolerations, &taints, first_seen, bound_at(&pod)) else {
            if self.pending.lock().remove(key).is_some() {
                let message = format!("Cancelling deletion of Pod {key}");
                self.events.event(&*pod, EventType::Normal, "TaintManagerEviction", message);
            }
            return Ok(Action::Done);
        };
        if deadline > now {
            let mut pending = self.pending.lock();
            if pending.len() % SWEEP_THRESHOLD == SWEEP_THRESHOLD - 1 {
                // Pods whose shard has moved are never reconciled here again.
                pending.retain(|key, _| self.pods.get(key).is_some());
            }
            pending.entry(key.clone()).or_insert(first_seen);
            drop(pending);
            let remaining = Duration::try_from(deadline.duration_since(now)).unwrap_or_default();
            return Ok(Action::RequeueAfter(remaining + Duration::from_millis(1)));
        }
        self.evict(&pod).await
    }
}

impl Evictions {
    async fn evict(&self, pod: &Pod) -> Result<Action, ReconcileError> {
        let key = pod.key();
        self.events.event(pod, EventType::Normal, "TaintManagerEviction", format!("Marking for deletion Pod {key}"));
        let cause = ("DeletionByTaintManager", "Taint manager: deleting due to NoExecute taint");
        disruption::evict(&self.client, pod, cause, self.clock.now_seconds()).await?;
        self.pending.lock().remove(&key);
        Ok(Action::Done)
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
    use serde_json::json;

    use super::*;

    fn taint(key: &str, since: i64) -> Taint {
        Taint {
            key: key.into(),
            effect: NO_EXECUTE.into(),
            value: None,
            time_added: Some(Time(Timestamp::from_second(since).unwrap())),
        }
    }

    fn tolerates_for(key: &str, seconds: Option<i64>) -> Toleration {
        Toleration {
            key: Some(key.into()),
            operator: Some("Exists".into()),
            effect: Some(NO_EXECUTE.into()),
            toleration_seconds: seconds,
            value: None,
        }
    }

    fn eviction_time(tolerations: &[Toleration], taints: &[Taint]) -> Option<i64> {
        eviction_deadline(tolerations, taints, Timestamp::UNIX_EPOCH, None).map(Timestamp::as_second)
    }

    #[test]
    fn a_pod_bound_after_the_taint_gets_its_full_toleration() {
        let unreachable = [taint("node.kubernetes.io/unreachable", 1000)];
        let tolerated = [tolerates_for("node.kubernetes.io/unreachable", Some(300))];
        let pod = |created: &str, bound: Option<&str>| -> Pod {
            let conditions: Vec<_> = bound
                .map(|at| json!({"type": "PodScheduled", "status": "True", "lastTransitionTime": at}))
                .into_iter()
                .collect();
            let pod = json!({"metadata": {"creationTimestamp": created}, "status": {"conditions": conditions}});
            serde_json::from_value(pod).unwrap()
        };
        let deadline_of = |pod: &Pod| {
            let deadline = eviction_deadline(&tolerated, &unreachable, Timestamp::UNIX_EPOCH, bound_at(pod));
            deadline.map(Timestamp::as_second)
        };
        // Bound an hour after the taint at 00:16:40, regardless of its creation.
        assert_eq!(deadline_of(&pod("1970-01-01T00:00:00Z", Some("1970-01-01T01:16:40Z"))), Some(4600 + 300));
        // Created with a node.
        assert_eq!(deadline_of(&pod("1970-01-01T01:16:40Z", None)), Some(4600 + 300));
        // It was on the node before the taint.
        assert_eq!(deadline_of(&pod("1970-01-01T00:00:00Z", Some("1970-01-01T00:00:01Z"))), Some(1300));
        // A Pod without a toleration is evicted immediately, however new.
        let bound = bound_at(&pod("1970-01-01T01:16:40Z", None));
        assert_eq!(
            eviction_deadline(&[], &unreachable, Timestamp::UNIX_EPOCH, bound).map(Timestamp::as_second),
            Some(1000)
        );
    }

    #[test]
    fn pods_are_evicted_when_their_toleration_expires() {
        let unreachable = [taint("node.kubernetes.io/unreachable", 1000)];
        assert_eq!(eviction_time(&[], &[]), None);
        assert_eq!(eviction_time(&[], &unreachable), Some(1000));
        assert_eq!(
            eviction_time(&[tolerates_for("node.kubernetes.io/unreachable", Some(300))], &unreachable),
            Some(1300)
        );
        assert_eq!(eviction_time(&[tolerates_for("node.kubernetes.io/unreachable", None)], &unreachable), None);
        assert_eq!(eviction_time(&[tolerates_for("other", Some(300))], &unreachable), Some(1000));
        let both = [taint("node.kubernetes.io/unreachable", 1000), taint("bad", 1100)];
        assert_eq!(eviction_time(&[tolerates_for("node.kubernetes.io/unreachable", Some(300))], &both), Some(1100));
    }

    #[test]
    fn empty_key_with_exists_tolerates_all_taints() {
        let any_taint = Toleration { operator: Some("Exists".into()), ..Toleration::default() };
        assert_eq!(eviction_time(&[any_taint], &[taint("x", 1)]), None);
        let equal = Toleration { key: Some("x".into()), value: Some("v".into()), ..Toleration::default() };
        assert_eq!(eviction_time(&[equal], &[taint("x", 1)]), Some(1));
        // As in the scheduler, an empty key compares only the value.
        let any_key = Toleration { operator: Some("Equal".into()), ..Toleration::default() };
        assert_eq!(eviction_time(&[any_key], &[taint("x", 1)]), None);
    }
}
