//! Tries placements on a private copy of the cluster, with the scheduler's own filters and scores.

use std::sync::Arc;

use trireme_machinery::labels::Selector;

use crate::algorithm::{CycleState, First, score};
use crate::cache::Cache;
use crate::framework::SchedulingInput;
use crate::model::{NodeInfo, PodInfo};
use crate::plugins::{Profile, dynamic_resources};

/// How many feasible nodes are scored, as in a real attempt on a small cluster.
const MAX_SCORED: usize = 100;

/// Assumes the Pod on the best node among the `candidates`, and returns its name. The error has the reasons of the last
/// one.
pub(super) fn place(
    cache: &mut Cache,
    pod: &Arc<PodInfo>,
    candidates: impl Fn(&NodeInfo) -> bool,
) -> Result<String, String> {
    let profile = Profile::default();
    let (node, reservations) = cache.with_snapshot_for(pod, |snapshot| {
        let input = SchedulingInput { pod, snapshot, replicas: &Selector::nothing() };
        let state =
            CycleState::new(&profile, input).map_err(|unschedulable| unschedulable.refusal.unwrap_or_default())?;
        let mut reasons = "there is no other node".to_owned();
        let feasible = snapshot.nodes().map(AsRef::as_ref).filter(|node| {
            candidates(node) && state.check(node).map_err(|rejection| reasons = rejection.reasons.join(", ")).is_ok()
        });
        let node = match Vec::from_iter(feasible.take(MAX_SCORED))[..] {
            [] => return Err(reasons),
            [node] => node,
            ref nodes => score(&profile, input, nodes, &mut First),
        };
        Ok((node.name().to_owned(), state.reservations(node)))
    })?;
    cache.assume(pod.clone(), &node);
    let devices = reservations.iter().filter(|reservation| reservation.plugin() == dynamic_resources::NAME);
    devices.for_each(|reservation| reservation.reserve(cache));
    Ok(node)
}

/// Removes a node with its Pods.
pub(super) fn remove_node(cache: &mut Cache, name: &str) {
    for pod in cache.node(name).map(|node| node.pods().to_vec()).unwrap_or_default() {
        cache.remove_pod(pod.uid());
    }
    cache.remove_node(name);
}
