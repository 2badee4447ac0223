//! The status of a PodDisruptionBudget. No I/O.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use trireme_client::Object;

use super::DELETION_TIMEOUT_SECS;
use crate::common::amounts::{count_i32, resolve_int_or_percent, time_remaining};
use crate::common::pods;
use crate::slim::Pod;

const CONDITION: &str = "DisruptionAllowed";

/// Whether the budget is relative to the scale of the Pods' controllers.
pub(super) fn needs_scale(budget: &PodDisruptionBudget) -> bool {
    budget.spec.as_ref().is_some_and(|spec| {
        spec.max_unavailable.is_some() || matches!(spec.min_available, Some(IntOrString::String(_)))
    })
}

/// The new status, and the time until a granted eviction times out. `scale` is set if the budget [needs
/// it](needs_scale).
pub(super) fn status(
    budget: &PodDisruptionBudget,
    pods: &[Arc<Pod>],
    scale: Option<i32>,
    now: Timestamp,
) -> (PodDisruptionBudgetStatus, Option<Duration>) {
    let (spec, old_status) = (budget.spec.clone().unwrap_or_default(), budget.status.clone().unwrap_or_default());
    let expected = scale.or(spec.min_available.as_ref().map(|_| count_i32(pods))).unwrap_or(0);
    let desired = match &spec.max_unavailable {
        Some(unavailable) => (expected - resolve_int_or_percent(Some(unavailable), expected, true)).max(0),
        None => resolve_int_or_percent(spec.min_available.as_ref(), expected, true),
    };

    // The API server adds a Pod to `disruptedPods` when it grants its eviction. Such a Pod does not count as healthy,
    // even if the cache does not show its deletion yet.
    let timeout = |granted_at: &Time| time_remaining(granted_at.0, DELETION_TIMEOUT_SECS, now);
    let (mut disrupted, mut healthy) = (BTreeMap::new(), 0);
    for pod in pods.iter().filter(|pod| !pod.is_deleting()) {
        let name = pod.key().name;
        match old_status
            .disrupted_pods
            .as_ref()
            .and_then(|entries| entries.get(&name))
            .filter(|granted_at| timeout(granted_at).is_some())
        {
            Some(granted_at) => _ = disrupted.insert(name, granted_at.clone()),
            None => healthy += i32::from(pods::is_ready(pod)),
        }
    }
    let recheck = disrupted.values().filter_map(timeout).min();
    let status = PodDisruptionBudgetStatus {
        observed_generation: budget.metadata.generation,
        expected_pods: Some(expected),
        desired_healthy: Some(desired),
        current_healthy: Some(healthy),
        disrupted_pods: Some(disrupted).filter(|entries| !entries.is_empty()),
        ..old_status
    };
    let allowed = if expected > 0 { (healthy - desired).max(0) } else { 0 };
    (with_allowed(status, allowed, if allowed > 0 { "SufficientPods" } else { "InsufficientPods" }, "", now), recheck)
}

/// The status of a budget that cannot be computed: it allows no disruptions.
pub(super) fn failed_status(budget: &PodDisruptionBudget, message: &str, now: Timestamp) -> PodDisruptionBudgetStatus {
    with_allowed(budget.status.clone().unwrap_or_default(), 0, "SyncFailed", message, now)
}

fn with_allowed(
    mut status: PodDisruptionBudgetStatus,
    allowed: i32,
    reason: &str,
    message: &str,
    now: Timestamp,
) -> PodDisruptionBudgetStatus {
    status.disruptions_allowed = Some(allowed);
    let mut new = Condition {
        type_: CONDITION.to_owned(),
        status: if allowed > 0 { "True" } else { "False" }.to_owned(),
        reason: reason.to_owned(),
        message: message.to_owned(),
        observed_generation: status.observed_generation,
        last_transition_time: Time(now),
    };
    let conditions = status.conditions.get_or_insert_default();
    match conditions.iter_mut().find(|condition| condition.type_ == CONDITION) {
        Some(old) => {
            if old.status == new.status {
                new.last_transition_time = old.last_transition_time.clone();
            }
            *old = new;
        }
        None => conditions.push(new),
    }
    status
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    /// The allowed disruptions for seven ready Pods.
    fn allowed(budget: &Value, scale: i32, second: i64) -> i32 {
        let pod = |n: i32| json!({"metadata": {"name": n.to_string()}, "status": {"conditions": [{"type": "Ready", "status": "True"}]}});
        let pods: Vec<_> = (0..7).map(|n| from_value(pod(n)).unwrap()).collect();
        let budget = from_value(budget.clone()).unwrap();
        status(&budget, &pods, needs_scale(&budget).then_some(scale), Timestamp::from_second(second).unwrap())
            .0
            .disruptions_allowed
            .unwrap()
    }

    #[test]
    fn percentages_round_up_and_refer_to_the_scale() {
        assert_eq!(allowed(&json!({"spec": {"minAvailable": "50%"}}), 7, 0), 3);
        assert_eq!(allowed(&json!({"spec": {"maxUnavailable": "50%"}}), 7, 0), 4);
        assert_eq!(allowed(&json!({"spec": {"maxUnavailable": 1}}), 8, 0), 0);
        assert_eq!(allowed(&json!({"spec": {"maxUnavailable": 1}}), 0, 0), 0, "unmanaged Pods");
    }

    #[test]
    fn a_granted_eviction_counts_for_two_minutes() {
        let budget = json!({"spec": {"minAvailable": 6}, "status": {"disruptedPods": {"3": Timestamp::UNIX_EPOCH}}});
        assert_eq!((allowed(&budget, 0, 119), allowed(&budget, 0, 121)), (0, 1));
    }
}
