//! Decides whether a node is idle, and whether its Pods can move.

use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use trireme_node_pools::{STARTING_LABEL, is_node_bound};

use super::simulation::place;
use crate::cache::Cache;
use crate::model::{NodeInfo, PodInfo};
use crate::preemption::Budget;

/// The cluster autoscaler's annotation with which a Pod forbids or allows its eviction.
const SAFE_TO_EVICT: &str = "cluster-autoscaler.kubernetes.io/safe-to-evict";

/// Whether the Pods that would move request less than half of the node's CPU and memory.
pub(super) fn is_idle(node: &NodeInfo) -> bool {
    let movable = node.pods().iter().filter(|pod| !pod.is_node_bound());
    let (cpu, memory) = movable.fold((0_i64, 0_i64), |(cpu, memory), pod| {
        (cpu.saturating_add(pod.requests.milli_cpu), memory.saturating_add(pod.requests.memory))
    });
    node.label(STARTING_LABEL).is_none() && cpu < node.allocatable.milli_cpu / 2 && memory < node.allocatable.memory / 2
}

/// Checks that each of the node's Pods may be evicted, and then fits on another node.
pub(super) fn check_pods_can_move(
    mut cache: Cache,
    node: &str,
    pods: Vec<Pod>,
    budgets: &mut [Budget],
) -> Result<(), String> {
    pods.iter().for_each(|pod| drop(cache.remove_pod(pod.metadata.uid.as_deref().unwrap_or_default())));
    cache.remove_node(node);
    for mut pod in
        pods.into_iter().filter(|pod| !is_node_bound(&pod.metadata) && pod.metadata.deletion_timestamp.is_none())
    {
        let has_controller = pod.metadata.owner_references.iter().flatten().any(|owner| owner.controller == Some(true));
        let safe_to_evict =
            pod.metadata.annotations.as_ref().and_then(|annotations| annotations.get(SAFE_TO_EVICT)).cloned();
        pod.spec.get_or_insert_default().node_name = None;
        let pod = Arc::new(PodInfo::new(Arc::new(pod)));
        let refuse = |reason: &str| Err(format!("Pod {} {reason}", pod.key()));
        match safe_to_evict.as_deref() {
            Some("false") => return refuse(&format!("has the annotation {SAFE_TO_EVICT}=false")),
            Some("true") => {}
            _ if !has_controller => return refuse("has no controller that would replace it"),
            _ => {}
        }
        for budget in
            budgets.iter_mut().filter(|it| it.namespace == pod.namespace() && it.selector.matches(pod.labels()))
        {
            budget.allowed -= 1;
            if budget.allowed < 0 {
                return refuse("is protected by a PodDisruptionBudget");
            }
        }
        if let Err(reason) = place(&mut cache, &pod, |_| true) {
            return refuse(&format!("fits on no other node: {reason}"));
        }
    }
    Ok(())
}
