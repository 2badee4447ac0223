//! Chooses the Pods that make room for a critical one, which the scheduler may never have seen.

use crate::model::qos::{self, Class};
use crate::model::resources::pod_request;
use crate::model::view::spec;
use k8s_openapi::api::core::v1::Pod;
use std::cmp::Reverse;
use std::sync::Arc;

/// The message of a preempted Pod, as upstream's.
pub(crate) const MESSAGE: &str = "Preempted in order to admit critical pod";

/// The fewest and least protected of `others` without which a critical Pod `fits`. `None` if there are no such Pods.
pub(crate) fn victims(pod: &Pod, others: &[Arc<Pod>], fits: impl Fn(&[Arc<Pod>]) -> bool) -> Option<Vec<Arc<Pod>>> {
    let may_preempt = |other: &Arc<Pod>| {
        !qos::is_critical(other) || spec(other).priority.is_some_and(|it| Some(it) < spec(pod).priority)
    };
    let (mut candidates, mut staying): (Vec<_>, Vec<_>) = others.iter().cloned().partition(may_preempt);
    if !qos::is_critical(pod) || !fits(&staying) {
        return None;
    }
    // Each is spared if the Pod fits with it, beginning with those that matter most.
    candidates.sort_by_key(|other| {
        let class =
            [Class::Guaranteed, Class::Burstable].iter().take_while(|class| **class != qos::class(other)).count();
        (
            other.metadata.deletion_timestamp.is_some(),
            class,
            Reverse((pod_request(other, false), pod_request(other, true))),
        )
    });
    candidates.retain(|candidate| {
        staying.push(candidate.clone());
        !fits(&staying) && staying.pop().is_some()
    });
    Some(candidates)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::view;

    fn pod(name: &str, cpu: &str, priority: i32) -> Arc<Pod> {
        let amounts = serde_json::json!({"cpu": cpu, "memory": "1Mi"});
        let resources =
            serde_json::json!({"requests": amounts, "limits": name.starts_with("guaranteed").then_some(&amounts)});
        let spec = serde_json::json!({"priority": priority, "containers": [{"name": "c", "resources": resources}]});
        Arc::new(serde_json::from_value(serde_json::json!({"metadata": {"name": name}, "spec": spec})).unwrap())
    }

    #[test]
    fn burstable_and_small_pods_go_first_and_equals_never() {
        const CRITICAL: i32 = 2_000_000_000;
        let others =
            [pod("guaranteed", "1", 0), pod("large", "2", 0), pod("small", "1", 0), pod("equal", "1", CRITICAL)];
        let victims = |cpu, priority| {
            let new = pod("new", cpu, priority);
            let fits = |others: &[Arc<Pod>]| {
                others.iter().chain([&new]).map(|pod| pod_request(pod, true)).sum::<i64>() <= 5000
            };
            victims(&new, &others, fits).map(|pods| Vec::from_iter(pods.iter().map(|pod| view::name(pod))).join(" "))
        };
        assert_eq!(victims("1", CRITICAL).unwrap(), "small");
        assert_eq!(victims("3", CRITICAL).unwrap(), "large small");
        assert_eq!([victims("5", CRITICAL), victims("1", 1000)], [None, None]);
    }
}
