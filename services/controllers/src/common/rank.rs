//! The order in which excess Pods are deleted.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;

use jiff::Timestamp;
use trireme_client::Object;

use crate::common::pods;
use crate::slim::{ContainerStatus, List, Pod};

const DELETION_COST: &str = "controller.kubernetes.io/pod-deletion-cost";

/// Sorts Pods in deletion order. `related` are the Pods of all sets with the same owner; Pods that share a node with
/// many of those go first.
pub(crate) fn deletion_order(mut candidates: Vec<Arc<Pod>>, related: &[Arc<Pod>], now: Timestamp) -> Vec<Arc<Pod>> {
    let mut pods_per_node: HashMap<String, usize> = HashMap::new();
    for pod in related.iter().filter(|p| pods::is_active(p)) {
        *pods_per_node.entry(node(pod).to_owned()).or_default() += 1;
    }
    candidates.sort_by_cached_key(|pod| rank(pod, &pods_per_node, now));
    candidates
}

fn node(pod: &Pod) -> &str {
    pod.spec.as_ref().and_then(|s| s.node_name.as_deref()).unwrap_or_default()
}

/// The sort key: Pods with a lower one are deleted first.
///
/// These are upstream's criteria. Its comparison is not transitive, though, on which Rust's sort may panic:
/// it goes by UID as soon as two different times are in the same bucket. Here the UID only breaks the last tie.
fn rank(pod: &Pod, pods_per_node: &HashMap<String, usize>, now: Timestamp) -> impl Ord + use<> {
    let is_scheduled = !node(pod).is_empty();
    let colocated = pods_per_node.get(node(pod)).copied().unwrap_or(0);
    (
        (is_scheduled, phase_rank(pod), pods::is_ready(pod)),
        cost(pod),
        Reverse(colocated),
        pods::ready_since(pod).map(|since| age_bucket(since, now)),
        Reverse(restarts(pod)),
        creation_time(pod).map(|created| age_bucket(created, now)),
        pod.uid().to_owned(),
    )
}

/// Ages are compared by powers of two, so that the youngest Pod is not always the one that is deleted.
fn age_bucket(since: Timestamp, now: Timestamp) -> Option<u32> {
    (now.as_nanosecond() - since.as_nanosecond()).checked_ilog2()
}

fn phase_rank(pod: &Pod) -> u8 {
    match pods::phase(pod) {
        "Unknown" => 1,
        "Running" => 2,
        _ => 0,
    }
}

fn cost(pod: &Pod) -> i32 {
    let annotation = pod.metadata.annotations.as_ref().and_then(|a| a.get(DELETION_COST));
    annotation.and_then(|c| c.parse().ok()).unwrap_or(0)
}

/// The highest restart count among the containers, and among the init containers.
fn restarts(pod: &Pod) -> (i32, i32) {
    let Some(status) = &pod.status else { return (0, 0) };
    let max_restarts =
        |statuses: &List<ContainerStatus>| statuses.iter().flatten().map(|s| s.restart_count).max().unwrap_or(0);
    (max_restarts(&status.container_statuses), max_restarts(&status.init_container_statuses))
}

fn creation_time(pod: &Pod) -> Option<Timestamp> {
    pod.metadata.creation_timestamp.as_ref().map(|t| t.0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn now() -> Timestamp {
        "2026-01-01T12:00:00Z".parse().unwrap()
    }

    fn pod(name: &str, node: &str, phase: &str, ready_since: Option<&str>, extra: Value) -> Arc<Pod> {
        let conditions = ready_since.map(|t| json!([{"type": "Ready", "status": "True", "lastTransitionTime": t}]));
        let mut pod = json!({
            "metadata": {"name": name, "uid": name, "creationTimestamp": "2026-01-01T11:00:00Z"},
            "spec": {"nodeName": node, "containers": []},
            "status": {"phase": phase, "conditions": conditions},
        });
        if let Some(annotations) = extra.get("annotations") {
            pod["metadata"]["annotations"] = annotations.clone();
        }
        if let Some(timestamp) = extra.get("created") {
            pod["metadata"]["creationTimestamp"] = timestamp.clone();
        }
        if let Some(restarts) = extra.get("restarts") {
            pod["status"]["containerStatuses"] =
                json!([{"name": "c", "image": "", "imageID": "", "ready": true, "restartCount": restarts}]);
        }
        Arc::new(serde_json::from_value(pod).unwrap())
    }

    fn deleted_first(a: Arc<Pod>, b: Arc<Pod>) -> String {
        let forward = deletion_order(vec![a.clone(), b.clone()], &[], now());
        let backward = deletion_order(vec![b, a], &[], now());
        assert_eq!(forward[0].metadata.name, backward[0].metadata.name);
        forward[0].metadata.name.clone().unwrap()
    }

    const READY: Option<&str> = Some("2026-01-01T11:30:00Z");

    #[test]
    fn the_least_useful_pods_are_deleted_first() {
        let good = || pod("good", "n", "Running", READY, Value::Null);
        assert_eq!(deleted_first(good(), pod("unassigned", "", "Pending", None, Value::Null)), "unassigned");
        assert_eq!(deleted_first(good(), pod("pending", "n", "Pending", None, Value::Null)), "pending");
        assert_eq!(deleted_first(good(), pod("unready", "n", "Running", None, Value::Null)), "unready");
        let cheap = json!({"annotations": {DELETION_COST: "-5"}});
        assert_eq!(deleted_first(good(), pod("cheap", "n", "Running", READY, cheap)), "cheap");
        assert_eq!(
            deleted_first(good(), pod("fresh", "n", "Running", Some("2026-01-01T11:59:00Z"), Value::Null)),
            "fresh"
        );
        assert_eq!(deleted_first(good(), pod("shaky", "n", "Running", READY, json!({"restarts": 4}))), "shaky");
        let young = json!({"created": "2026-01-01T11:58:00Z"});
        assert_eq!(deleted_first(good(), pod("young", "n", "Running", READY, young)), "young");
    }

    #[test]
    fn the_order_of_many_pods_with_similar_times_is_consistent() {
        let mut pods: Vec<_> = (0..500_u32)
            .map(|n| {
                let ready_since = format!("2026-01-01T11:30:{:02}Z", n % 7);
                let uid = n.wrapping_mul(2_654_435_761).to_string();
                pod(&uid, "n", "Running", Some(&ready_since), json!({"restarts": n % 3}))
            })
            .collect();
        let uids = |pods: &[Arc<Pod>]| -> Vec<String> {
            deletion_order(pods.to_vec(), &[], now()).iter().map(|pod| pod.uid().to_owned()).collect()
        };
        let forward = uids(&pods);
        pods.reverse();
        assert_eq!(uids(&pods), forward);
    }

    #[test]
    fn pods_on_crowded_nodes_are_deleted_first() {
        let pods = ["a", "b"].map(|n| pod(n, n, "Running", READY, Value::Null));
        let mut related = pods.to_vec();
        related.push(pod("other", "b", "Running", READY, Value::Null));
        assert_eq!(deletion_order(pods.to_vec(), &related, now())[0].metadata.name.as_deref(), Some("b"));
    }
}
