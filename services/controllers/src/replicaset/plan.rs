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
    if set.is_deleting() {
        return Plan::default();
    }
    let desired = desired_replicas(set);
    let surplus = active.len().saturating_sub(desired).min(BURST_REPLICAS);
    let delete = if surplus == 0 {
        Vec::new()
    } else {
        let mut order = rank::deletion_order(active.to_vec(), related, now);
        order.truncate(surplus);
        order
    };
    Plan { create: desired.saturating_sub(active.len()).min(BURST_REPLICAS), delete }
}

pub(super) fn desired_replicas(set: &ReplicaSet) -> usize {
    let replicas = set.spec.replicas.unwrap_or(1);
    usize::try_from(replicas).unwrap_or(0)
}

fn min_ready_seconds(set: &ReplicaSet) -> i32 {
    set.spec.min_ready_seconds.unwrap_or(0)
}

/// The set's new status, or `None` if it is unchanged. `terminating` is reported only for kinds with that field, and
/// `failure` is why Pods could not be created or deleted.
pub(crate) fn status(
    set: &ReplicaSet,
    active: &[Arc<Pod>],
    terminating: Option<usize>,
    failure: Option<&str>,
    now: Timestamp,
) -> Option<ReplicaSetStatus> {
    let old = set.status.clone().unwrap_or_default();
    let template = set.spec.template.as_ref().and_then(|t| t.metadata.as_ref()?.labels.as_ref());
    let labels = Selector::from_map(template.into_iter().flatten());
    let count_if = |predicate: &dyn Fn(&Pod) -> bool| {
        i32::try_from(active.iter().filter(|p| predicate(p)).count()).unwrap_or(i32::MAX)
    };
    let min_ready = min_ready_seconds(set);
    let status = ReplicaSetStatus {
        replicas: count_if(&|_| true),
        fully_labeled_replicas: non_zero(count_if(&|p| labels.matches(&p.metadata.labels))),
        ready_replicas: non_zero(count_if(&pods::is_ready)),
        available_replicas: non_zero(count_if(&|p| pods::is_available(p, min_ready, now))),
        terminating_replicas: terminating.map(|count| i32::try_from(count).unwrap_or(i32::MAX)),
        observed_generation: set.metadata.generation,
        conditions: conditions(
            old.conditions.as_deref().unwrap_or_default(),
            failure,
            active.len() < desired_replicas(set),
            now,
        ),
    };
    let comparable = |s: &ReplicaSetStatus| {
        let counts = [s.fully_labeled_replicas, s.ready_replicas, s.available_replicas].map(Option::unwrap_or_default);
        (s.replicas, counts, s.terminating_replicas, s.observed_generation, s.conditions.clone().unwrap_or_default())
    };
    (comparable(&old) != comparable(&status)).then_some(status)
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
