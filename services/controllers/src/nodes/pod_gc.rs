//! Deletes the Pods of deleted nodes, terminating Pods that no kubelet will stop, and terminated Pods beyond a limit.
//!
//! The first two run in the Pod's shard. The limit is cluster-wide, so the leader enforces it.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Node, PodCondition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use parking_lot::Mutex;
use serde_json::json;
use tokio::time::Instant;
use trireme_client::{
    Action, ApiResource, Change, Client, Clock, Controller, DeleteParams, Error, MetaObject, Object, ObjectKey, Patch,
    PatchParams, ReconcileError, Reconciler, Store,
};

use crate::cluster::{Cluster, PODS_BY_NODE};
use crate::common::nodes::{is_out_of_service, is_ready};
use crate::common::pods;
use crate::slim::Pod;

const NAME: &str = "pod-garbage-collector";
const TERMINATED_NAME: &str = "ended-pods";
/// How often terminated Pods are counted, and how long a deleted, unscheduled Pod is left alone.
const PERIOD: Duration = Duration::from_secs(20);
/// How long to wait for a missing node, which may be registering again or not be cached yet.
const QUARANTINE: Duration = Duration::from_secs(40);

/// The reason to delete a Pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reason {
    NodeDeleted,
    NodeShutDown,
    Unscheduled,
}

fn node_of(pod: &Pod) -> &str {
    pod.spec.as_ref().and_then(|s| s.node_name.as_deref()).unwrap_or_default()
}

/// A reason to collect the Pod, according to the informers.
fn gc_reason(pod: &Pod, nodes: &Store<Node>) -> Option<Reason> {
    match node_of(pod) {
        "" => pod.is_deleting().then_some(Reason::Unscheduled),
        node => match nodes.find("", node) {
            None => Some(Reason::NodeDeleted),
            Some(node) => (pod.is_deleting() && is_shut_down(&node)).then_some(Reason::NodeShutDown),
        },
    }
}

fn is_shut_down(node: &Node) -> bool {
    is_out_of_service(node) && !is_ready(node)
}

// --- orphaned Pods

struct Orphans {
    client: Client,
    pods: Store<Pod>,
    nodes: Store<Node>,
    clock: Clock,
    missing: Mutex<MissingNodes>,
}

/// The missing nodes that Pods refer to: when each was first and last checked.
#[derive(Default)]
struct MissingNodes(HashMap<String, (Instant, Instant)>);

impl MissingNodes {
    /// The remaining quarantine of a missing node's Pods. Each Pod is checked again when the quarantine expires, so an
    /// entry that is not checked means that the node has returned or has no Pods.
    fn quarantine(&mut self, node: &str, now: Instant) -> Duration {
        self.0.retain(|_, (_, checked_at)| now.saturating_duration_since(*checked_at) < 2 * QUARANTINE);
        let (since, checked_at) = self.0.entry(node.to_owned()).or_insert((now, now));
        *checked_at = now;
        QUARANTINE.saturating_sub(now.saturating_duration_since(*since))
    }

    /// Ends the node's quarantine.
    fn remove(&mut self, node: &str) {
        self.0.remove(node);
    }
}

/// Builds the controller for Pods without an existing node.
pub(crate) fn orphan_controller(cluster: &Cluster) -> (Controller, Arc<dyn Reconciler>) {
    let (pods, nodes) = (cluster.pods(), cluster.nodes());
    let (pod_store, node_store) = (pods.store(), nodes.store());
    let controller = cluster
        .controller(NAME)
        .watch(&pods, move |pod| if gc_reason(pod, &node_store).is_some() { vec![pod.key()] } else { Vec::new() })
        .depends_on(&nodes, move |change| match change {
            Change::Updated { old, new } if is_shut_down(old) || !is_shut_down(new) => Vec::new(),
            Change::Added(node) | Change::Deleted(node) | Change::Updated { new: node, .. } => {
                pod_store.by_index(PODS_BY_NODE, &node.key().name).iter().map(|pod| pod.key()).collect()
            }
        });
    let reconciler = Orphans {
        client: cluster.client.clone(),
        pods: pods.store(),
        nodes: nodes.store(),
        clock: cluster.clock.clone(),
        missing: Mutex::default(),
    };
    (controller, Arc::new(reconciler))
}

#[async_trait::async_trait]
impl Reconciler for Orphans {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        let Some(pod) = self.pods.get(key) else { return Ok(Action::Done) };
        let Some(reason) = gc_reason(&pod, &self.nodes) else {
            self.missing.lock().remove(node_of(&pod));
            return Ok(Action::Done);
        };
        let remaining = match reason {
            Reason::NodeDeleted => self.missing.lock().quarantine(node_of(&pod), Instant::now()),
            Reason::NodeShutDown => Duration::ZERO,
            // A scheduler may be binding it right now.
            Reason::Unscheduled => {
                let deleted = pod.metadata.deletion_timestamp.as_ref().map(|time| time.0).unwrap_or_default();
                PERIOD.saturating_sub(self.clock.since(deleted))
            }
        };
        if !remaining.is_zero() {
            return Ok(Action::RequeueAfter(remaining));
        }
        // Confirm with the API server that the node was deleted.
        if reason == Reason::NodeDeleted && self.client.api::<Node>().get_opt(node_of(&pod)).await?.is_some() {
            return Ok(Action::RequeueAfter(QUARANTINE));
        }
        self.collect(&pod, reason).await?;
        Ok(Action::Done)
    }
}

impl Orphans {
    async fn collect(&self, pod: &Pod, reason: Reason) -> Result<(), Error> {
        let key = pod.key();
        let api = self.client.namespaced::<Pod>(&key.namespace);
        let is_deleted = |error: &Error| error.is_not_found() || error.is_conflict();
        if !pods::is_finished(pod) {
            // No kubelet will ever report its termination.
            let mut status = json!({"phase": "Failed"});
            if reason == Reason::NodeDeleted {
                status["conditions"] = json!([PodCondition {
                    type_: "DisruptionTarget".to_owned(),
                    status: "True".to_owned(),
                    reason: Some("DeletionByPodGC".to_owned()),
                    message: Some("PodGC: node no longer exists".to_owned()),
                    last_transition_time: Some(Time(self.clock.now_seconds())),
                    observed_generation: pod.metadata.generation,
                    ..PodCondition::default()
                }]);
            }
            let patch = Patch::Strategic(json!({"metadata": {"uid": pod.uid()}, "status": status}));
            match api.patch_status(&key.name, &PatchParams::default(), &patch).await {
                Err(error) if is_deleted(&error) => return Ok(()),
                other => drop(other?),
            }
        }
        delete(&self.client, pod).await
    }
}

/// Deletes a Pod without a grace period.
async fn delete(client: &Client, pod: &impl Object) -> Result<(), Error> {
    let key = pod.key();
    let api = client.namespaced::<Pod>(&key.namespace);
    match api.delete(&key.name, &DeleteParams::uid(pod.uid()).grace(0)).await {
        Err(error) if error.is_not_found() || error.is_conflict() => Ok(()),
        other => other.map(drop),
    }
}

// --- terminated Pods

struct TerminatedPods {
    client: Client,
    pods: Store<MetaObject>,
    threshold: usize,
}

/// Builds the controller that keeps at most `--terminated-pod-gc-threshold` terminated Pods. It has a single key.
pub(crate) fn terminated_controller(cluster: &Cluster) -> (Controller, Arc<dyn Reconciler>) {
    let threshold = usize::try_from(cluster.config.terminated_pod_gc_threshold).unwrap_or(usize::MAX);
    let selector = ["Pending", "Running", "Unknown"].map(|phase| format!("status.phase!={phase}")).join(",");
    let pods = cluster.metadata(&ApiResource::of::<Pod>(), |informer| informer.fields(selector).transform(strip));
    let controller = cluster
        .leader_controller(TERMINATED_NAME)
        .skip_span_without_cause()
        .reads(&pods)
        .initial_key(ObjectKey::cluster("pods"));
    let reconciler = TerminatedPods { client: cluster.client.clone(), pods: pods.store(), threshold };
    (controller, Arc::new(reconciler))
}

/// Drops metadata that is not needed: only the Pod's age matters.
fn strip(pod: &mut MetaObject) {
    pod.metadata.annotations = None;
    pod.metadata.labels = None;
    pod.metadata.owner_references = None;
}

/// The Pods beyond the limit, oldest first.
fn excess(mut terminated: Vec<Arc<MetaObject>>, threshold: usize) -> Vec<Arc<MetaObject>> {
    terminated.sort_by_cached_key(|pod| (pod.metadata.creation_timestamp.as_ref().map(|time| time.0), pod.key()));
    terminated.truncate(terminated.len().saturating_sub(threshold));
    terminated
}

#[async_trait::async_trait]
impl Reconciler for TerminatedPods {
    async fn reconcile(&self, _: &ObjectKey) -> Result<Action, ReconcileError> {
        if self.pods.len() > self.threshold {
            for pod in excess(self.pods.list(), self.threshold) {
                match delete(&self.client, &*pod).await {
                    Err(error) if error.is_lease_lost() => return Err(error.into()),
                    Err(error) => tracing::warn!(pod = %pod.key(), %error, "failed to delete terminated Pod"),
                    Ok(()) => {}
                }
            }
        }
        Ok(Action::RequeueAfter(PERIOD))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn orphaned_pods_are_candidates() {
        let node: Node = serde_json::from_value(json!({"metadata": {"name": "n1"}})).unwrap();
        let nodes = Store::of(Vec::new(), [node]);
        let pod = |node: &str, deleting: bool| -> Pod {
            let deleted = deleting.then_some("2026-01-01T00:00:00Z");
            let spec = json!({"nodeName": node, "containers": []});
            serde_json::from_value(json!({"metadata": {"deletionTimestamp": deleted}, "spec": spec})).unwrap()
        };
        assert_eq!(gc_reason(&pod("n1", false), &nodes), None);
        assert_eq!(gc_reason(&pod("n1", true), &nodes), None);
        assert_eq!(gc_reason(&pod("n9", false), &nodes), Some(Reason::NodeDeleted));
        assert_eq!(gc_reason(&pod("", true), &nodes), Some(Reason::Unscheduled));
        assert_eq!(gc_reason(&pod("", false), &nodes), None);

        for (ready, expected) in [("True", None), ("Unknown", Some(Reason::NodeShutDown))] {
            let tainted = json!({
                "metadata": {"name": "n1"},
                "spec": {"taints": [{"key": "node.kubernetes.io/out-of-service", "effect": "NoExecute"}]},
                "status": {"conditions": [{"type": "Ready", "status": ready}]},
            });
            let nodes = Store::of(Vec::new(), [serde_json::from_value::<Node>(tainted).unwrap()]);
            assert_eq!(gc_reason(&pod("n1", true), &nodes), expected);
            assert_eq!(gc_reason(&pod("n1", false), &nodes), None);
        }
    }

    #[test]
    fn the_quarantine_restarts_whenever_a_node_disappears() {
        let (mut missing, start) = (MissingNodes::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        assert_eq!(missing.quarantine("n", at(0)), QUARANTINE);
        assert_eq!(missing.quarantine("n", at(10)), Duration::from_secs(30));
        assert_eq!(missing.quarantine("n", at(40)), Duration::ZERO);
        // The node returned, and one of its Pods was reconciled.
        missing.remove("n");
        assert_eq!(missing.quarantine("n", at(50)), QUARANTINE);
        // None of its Pods was reconciled.
        assert_eq!(missing.quarantine("n", at(500)), QUARANTINE);
    }

    #[test]
    fn terminated_pods_are_retained_up_to_a_limit() {
        let pod = |age: u32| -> Arc<MetaObject> {
            let created = format!("2026-01-0{}T00:00:00Z", 9 - age);
            let meta = json!({"name": format!("p{age}"), "creationTimestamp": created});
            Arc::new(serde_json::from_value(json!({"metadata": meta})).unwrap())
        };
        let names = |threshold| -> Vec<String> {
            excess((0..5).map(pod).collect(), threshold).iter().map(|pod| pod.key().name).collect()
        };
        assert_eq!(names(3), ["p4", "p3"]);
        assert!(names(5).is_empty() && names(9).is_empty());
    }
}
