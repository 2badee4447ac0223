//! Decides which Pods to create or delete, and computes the status. No I/O.

use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{ReplicaSet, ReplicaSetCondition, ReplicaSetStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use trireme_client::Object;
use trireme_machinery::labels::Selector;

use crate::common::rank;
use crate::common::{conditions::non_zero, pods};
use crate::slim::Pod;

/// The maximum number of Pods that one reconcile creates or deletes.
const BURST_REPLICAS: usize = 500;
const REPLICA_FAILURE: &str = "ReplicaFailure";

/// The Pods to create or delete.
#[derive(Debug, Default)]
pub(crate) struct Plan {
    /// The number of missing Pods.
    pub(crate) create: usize,
    /// The excess Pods.
    pub(crate) delete: Vec<Arc<Pod>>,
}

/// Decides how many Pods to create or which to delete. `active` are the set's own; `related` those of every set with
/// the same owner.
pub(crate) fn plan(set: &ReplicaSet, active: &[Arc<Pod>], related: &[Arc<Pod>], now: Timestamp) -> Plan {
    // The Pods of a set that is being deleted are left to the garbage collector.
    if set.is_deleting() {
        return Plan::default();
    }

    let desired = desired_replicas(set);
    if active.len() <= desired {
        let missing = desired - active.len();
        return Plan { create: missing.min(BURST_REPLICAS), delete: Vec::new() };
    }

    // The Pods whose loss matters least are deleted, such as those that are not ready yet.
    let surplus = active.len() - desired;
    let mut delete = rank::deletion_order(active.to_vec(), related, now);
    delete.truncate(surplus.min(BURST_REPLICAS));
    Plan { create: 0, delete }
}

pub(super) fn desired_replicas(set: &ReplicaSet) -> usize {
    let replicas = set.spec.replicas.unwrap_or(1);
    usize::try_from(replicas).unwrap_or(0)
}

fn min_ready_seconds(set: &ReplicaSet) -> i32 {
    set.spec.min_ready_seconds.unwrap_or(0)
}

/// Computes a set's status from its active Pods. Returns `None` if the set has that status already.
///
/// `terminating` is reported only for kinds with that field, and `failure` is why Pods could not be created or deleted.
pub(crate) fn status(
    set: &ReplicaSet,
    active: &[Arc<Pod>],
    terminating: Option<usize>,
    failure: Option<&str>,
    now: Timestamp,
) -> Option<ReplicaSetStatus> {
    let old = set.status.clone().unwrap_or_default();

    // A Pod is fully labeled if it has all labels of the template, which may be more than the selector requires.
    let template_labels = set.spec.template.as_ref().and_then(|template| template.metadata.as_ref()?.labels.as_ref());
    let all_labels = Selector::from_map(template_labels.into_iter().flatten());

    // Whether Pods are missing or in excess tells whether a failure was that of a create or of a delete.
    let has_too_few = active.len() < desired_replicas(set);

    let min_ready = min_ready_seconds(set);
    let status = ReplicaSetStatus {
        replicas: count(active, |_| true),
        fully_labeled_replicas: non_zero(count(active, |pod| all_labels.matches(&pod.metadata.labels))),
        ready_replicas: non_zero(count(active, pods::is_ready)),
        available_replicas: non_zero(count(active, |pod| pods::is_available(pod, min_ready, now))),
        terminating_replicas: terminating.map(|count| i32::try_from(count).unwrap_or(i32::MAX)),
        observed_generation: set.metadata.generation,
        conditions: conditions(old.conditions.as_deref().unwrap_or_default(), failure, has_too_few, now),
    };

    if is_equivalent(&old, &status) { None } else { Some(status) }
}

/// The number of Pods that meet a condition.
fn count(pods: &[Arc<Pod>], condition: impl Fn(&Pod) -> bool) -> i32 {
    i32::try_from(pods.iter().filter(|pod| condition(pod)).count()).unwrap_or(i32::MAX)
}

/// Whether two statuses are stored alike. The API omits most counts when they are zero, and an empty list.
fn is_equivalent(a: &ReplicaSetStatus, b: &ReplicaSetStatus) -> bool {
    a.replicas == b.replicas
        && a.fully_labeled_replicas.unwrap_or(0) == b.fully_labeled_replicas.unwrap_or(0)
        && a.ready_replicas.unwrap_or(0) == b.ready_replicas.unwrap_or(0)
        && a.available_replicas.unwrap_or(0) == b.available_replicas.unwrap_or(0)
        && a.terminating_replicas == b.terminating_replicas
        && a.observed_generation == b.observed_generation
        && a.conditions.as_deref().unwrap_or_default() == b.conditions.as_deref().unwrap_or_default()
}

fn conditions(
    old: &[ReplicaSetCondition],
    failure: Option<&str>,
    too_few: bool,
    now: Timestamp,
) -> Option<Vec<ReplicaSetCondition>> {
    let mut conditions = old.to_vec();
    let failed = conditions.iter().any(|c| c.type_.as_deref() == Some(REPLICA_FAILURE));
    match failure {
        Some(message) if !failed => conditions.push(ReplicaSetCondition {
            type_: Some(REPLICA_FAILURE.to_owned()),
            status: Some("True".to_owned()),
            reason: Some(if too_few { "FailedCreate" } else { "FailedDelete" }.to_owned()),
            message: Some(message.to_owned()),
            last_transition_time: Some(Time(now)),
        }),
        Some(_) => {}
        None => conditions.retain(|c| c.type_.as_deref() != Some(REPLICA_FAILURE)),
    }
    Some(conditions).filter(|c| !c.is_empty())
}

/// The time until the next ready Pod becomes available.
pub(crate) fn requeue_after(set: &ReplicaSet, active: &[Arc<Pod>], now: Timestamp) -> Option<Duration> {
    pods::next_available_time(active.iter().map(Arc::as_ref), min_ready_seconds(set), now)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn now() -> Timestamp {
        "2026-01-01T12:00:00Z".parse().unwrap()
    }

    fn set(replicas: i32, min_ready: i32) -> ReplicaSet {
        serde_json::from_value(json!({
            "metadata": {"name": "web-1", "uid": "u", "generation": 2},
            "spec": {"replicas": replicas, "minReadySeconds": min_ready, "selector": {"matchLabels": {"app": "web"}},
                "template": {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": []}}},
        }))
        .unwrap()
    }

    fn pod(name: &str, ready_since: Option<&str>) -> Arc<Pod> {
        let conditions = ready_since.map(|t| json!([{"type": "Ready", "status": "True", "lastTransitionTime": t}]));
        Arc::new(
            serde_json::from_value(json!({
                "metadata": {"name": name, "uid": name, "labels": {"app": "web"}},
                "spec": {"nodeName": "n", "containers": []},
                "status": {"phase": "Running", "conditions": conditions},
            }))
            .unwrap(),
        )
    }

    #[test]
    fn missing_pods_are_created_and_surplus_ones_deleted() {
        assert_eq!(plan(&set(3, 0), &[], &[], now()).create, 3);
        assert_eq!(plan(&set(2000, 0), &[], &[], now()).create, BURST_REPLICAS);
        let pods = [pod("ready", Some("2026-01-01T11:00:00Z")), pod("unready", None)];
        let plan = plan(&set(1, 0), &pods, &pods, now());
        assert_eq!((plan.create, plan.delete.len()), (0, 1));
        assert_eq!(plan.delete[0].uid(), "unready");
    }

    #[test]
    fn status_counts_replicas() {
        let pods =
            [pod("old", Some("2026-01-01T11:00:00Z")), pod("new", Some("2026-01-01T11:59:55Z")), pod("unready", None)];
        let mut set = set(3, 10);
        let status = status(&set, &pods, Some(1), None, now()).unwrap();
        assert_eq!(status.replicas, 3);
        assert_eq!(status.fully_labeled_replicas, Some(3));
        assert_eq!(status.ready_replicas, Some(2));
        assert_eq!(status.available_replicas, Some(1));
        assert_eq!(status.terminating_replicas, Some(1));
        assert_eq!(status.observed_generation, Some(2));
        assert_eq!(requeue_after(&set, &pods, now()), Some(Duration::from_secs(5)));
        set.status = Some(status);
        assert_eq!(super::status(&set, &pods, Some(1), None, now()), None);
    }

    #[test]
    fn failure_condition_is_removed_on_recovery() {
        let mut set = set(1, 0);
        let failed = status(&set, &[], Some(0), Some("pods \"x\" is forbidden"), now()).unwrap();
        let condition = &failed.conditions.as_ref().unwrap()[0];
        assert_eq!(
            (condition.type_.as_deref(), condition.reason.as_deref()),
            (Some("ReplicaFailure"), Some("FailedCreate"))
        );
        set.status = Some(failed);
        let recovered = status(&set, &[], Some(0), None, now()).unwrap();
        assert_eq!(recovered.conditions, None);
    }
}
