//! Tries placements on a private copy of the cluster, with the scheduler's own filters.

use std::sync::Arc;

use trireme_machinery::labels::Selector;

use crate::algorithm::CycleState;
use crate::cache::Cache;
use crate::framework::SchedulingInput;
use crate::model::{NodeInfo, PodInfo};
use crate::plugins::{Profile, dynamic_resources};

/// Assumes the Pod on the first feasible node among the `candidates`, and returns its name. The error has the reasons of
/// the last one.
pub(super) fn place(
    cache: &mut Cache,
    pod: &Arc<PodInfo>,
    candidates: impl Fn(&NodeInfo) -> bool,
) -> Result<String, String> {
    let profile = Profile::default();
    let (node, reservations) = cache.with_snapshot_for(pod, |snapshot| {
        // Only scores read it.
        let replicas = &Selector::nothing();
        let state = CycleState::new(&profile, SchedulingInput { pod, snapshot, replicas });
        let state = state.map_err(|unschedulable| unschedulable.refusal.unwrap_or_default())?;
        let mut reasons = "there is no other node".to_owned();
        for node in snapshot.iter_nodes().filter(|node| candidates(node)) {
            match state.check(node) {
                Ok(()) => return Ok((node.name().to_owned(), state.reservations(node))),
                Err(rejection) => reasons = rejection.reasons.join(", "),
            }
        }
        Err(reasons)
    })?;
    cache.assume(pod.clone(), &node);
    let devices = reservations.iter().filter(|reservation| reservation.plugin() == dynamic_resources::NAME);
    devices.for_each(|reservation| reservation.reserve(cache));
    Ok(node)
}
