//! The RollingUpdate and Recreate strategies.

use k8s_openapi::api::apps::v1::DeploymentStatus;
use trireme_client::Object;

use super::conditions::{self, is_complete};
use super::plan::Planner;
use super::scale::{desired_replicas, max_unavailable, new_set_replicas};
use super::sets::size;

/// RollingUpdate: the new set grows as far as the surge allows, the old ones shrink as far as availability allows.
pub(super) fn rolling(planner: &mut Planner<'_>) -> DeploymentStatus {
    planner.ensure_new_set();

    // A reconciliation takes one of the two steps. The write that results triggers the next.
    let has_scaled = scale_up_new(planner) || scale_down_old(planner);
    if !has_scaled {
        clean_up_if_complete(planner);
    }
    status(planner)
}

/// Plans a step of the Recreate strategy, in which all old Pods terminate before a new one is created.
pub(super) fn recreate(planner: &mut Planner<'_>) -> DeploymentStatus {
    let mut has_scaled_down = false;
    for at in planner.active_old_sets() {
        has_scaled_down |= planner.resize(at, 0);
    }

    // Wait until the old Pods have stopped. Their end triggers another reconciliation.
    if has_scaled_down || has_old_pods(planner) {
        return status(planner);
    }

    // The new set gets all replicas at once.
    planner.ensure_new_set();
    if let Some(at) = planner.new {
        let desired = desired_replicas(&planner.deployment);
        planner.resize(at, desired);
    }

    clean_up_if_complete(planner);
    status(planner)
}

fn status(planner: &Planner<'_>) -> DeploymentStatus {
    conditions::rollout_status(&planner.deployment, &planner.all_sets(), planner.new_set(), planner.now())
}

fn clean_up_if_complete(planner: &mut Planner<'_>) {
    let before = planner.observed.deployment.status.clone().unwrap_or_default();
    if is_complete(&planner.deployment, &before) {
        planner.prune_history();
    }
}

/// Moves the new set towards the Deployment's replicas. Returns whether its size changes.
fn scale_up_new(planner: &mut Planner<'_>) -> bool {
    let Some(at) = planner.new else { return false };
    let current = size(&planner.sets[at].desired);
    let desired = desired_replicas(&planner.deployment);

    let target = if current >= desired {
        desired
    } else {
        // The set grows only as far as `maxSurge` leaves room beside the Pods that may exist.
        new_set_replicas(&planner.deployment, current, planner.max_existing_pods())
    };
    planner.resize(at, target)
}

/// Shrinks the old sets of a rolling update as far as `maxUnavailable` allows. Returns whether any of them shrinks.
fn scale_down_old(planner: &mut Planner<'_>) -> bool {
    let old = planner.active_old_sets();
    let Some(new) = planner.new else { return false };
    if old.is_empty() {
        return false;
    }

    // The new set's unavailable Pods may never become available, so they do not make up for old ones.
    let min_available = desired_replicas(&planner.deployment) - max_unavailable(&planner.deployment);
    let new_unavailable = size(&planner.sets[new].desired) - planner.available_range(new).min;
    let max_scale_down = planner.total_replicas() - min_available - new_unavailable;
    if max_scale_down <= 0 {
        return false; // The rollout waits for new Pods to become available.
    }

    // Unavailable old Pods go first. That costs no availability, and they could otherwise block the rollout for good.
    let unhealthy = scale_down_unhealthy(planner, &old, max_scale_down);
    let healthy = scale_down_healthy(planner, &old, min_available);
    unhealthy + healthy > 0
}

/// Removes up to `max_scale_down` unavailable Pods from the old sets, and returns their number.
fn scale_down_unhealthy(planner: &mut Planner<'_>, old: &[usize], max_scale_down: i32) -> i32 {
    let mut scaled_down = 0;
    for at in old {
        let current = size(&planner.sets[*at].desired);
        // If the set's status lags, only the Pods that are certain to be unavailable count.
        let available = planner.available_range(*at).max;
        if scaled_down >= max_scale_down || current == 0 || current == available {
            continue;
        }
        let step = (max_scale_down - scaled_down).min(current - available);
        planner.resize(*at, current - step);
        scaled_down += step;
    }
    scaled_down
}

/// Removes as many Pods from the old sets as are available beyond the minimum, and returns their number.
fn scale_down_healthy(planner: &mut Planner<'_>, old: &[usize], min_available: i32) -> i32 {
    let available: i32 = old.iter().chain(planner.new.iter()).map(|at| planner.available_range(*at).min).sum();
    let max_scale_down = available - min_available;
    let mut scaled_down = 0;
    for at in old {
        let current = size(&planner.sets[*at].desired);
        if scaled_down >= max_scale_down || current == 0 {
            continue;
        }
        let step = current.min(max_scale_down - scaled_down);
        planner.resize(*at, current - step);
        scaled_down += step;
    }
    scaled_down
}

fn has_old_pods(planner: &Planner<'_>) -> bool {
    planner.old_sets().into_iter().any(|at| {
        let set = &planner.sets[at].desired;
        set.status.as_ref().is_some_and(|s| s.replicas > 0) || planner.observed.running.contains(set.uid())
    })
}
