//! Rollout arithmetic: `maxSurge`, `maxUnavailable` and proportional scaling.

use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet};

use super::sets::{self, size};
use crate::common::amounts::resolve_int_or_percent;

/// The desired replicas.
pub(super) fn desired_replicas(deployment: &Deployment) -> i32 {
    deployment.spec.replicas.unwrap_or(1)
}

/// Whether the strategy is RollingUpdate, which is the default.
pub(super) fn is_rolling(deployment: &Deployment) -> bool {
    let strategy = deployment.spec.strategy.as_ref().and_then(|s| s.type_.as_deref());
    strategy.is_none_or(|s| s == "RollingUpdate")
}

/// `maxSurge`, rounded up, and `maxUnavailable`, rounded down. If both are zero, one Pod may be unavailable.
fn surge_and_unavailable(deployment: &Deployment) -> (i32, i32) {
    let rolling = deployment.spec.strategy.as_ref().and_then(|s| s.rolling_update.as_ref());
    let total = desired_replicas(deployment);
    let surge = resolve_int_or_percent(rolling.and_then(|r| r.max_surge.as_ref()), total, true);
    let unavailable = resolve_int_or_percent(rolling.and_then(|r| r.max_unavailable.as_ref()), total, false);
    if surge == 0 && unavailable == 0 { (0, 1) } else { (surge, unavailable) }
}

/// The number of Pods allowed above the desired replicas.
pub(super) fn max_surge(deployment: &Deployment) -> i32 {
    if is_rolling(deployment) { surge_and_unavailable(deployment).0 } else { 0 }
}

/// How many of the desired Pods may be unavailable.
pub(super) fn max_unavailable(deployment: &Deployment) -> i32 {
    let desired = desired_replicas(deployment);
    if !is_rolling(deployment) || desired == 0 { 0 } else { surge_and_unavailable(deployment).1.min(desired) }
}

/// The new set's allowed size, when all sets together have `total` Pods.
pub(super) fn new_set_replicas(deployment: &Deployment, current: i32, total: i32) -> i32 {
    if !is_rolling(deployment) {
        return desired_replicas(deployment);
    }
    let headroom = desired_replicas(deployment) + max_surge(deployment) - total;
    if headroom <= 0 { current } else { current + headroom.min(desired_replicas(deployment) - current) }
}

/// The sizes of the `active` sets, in their order, after the Deployment was scaled during a rollout. Each keeps its
/// proportion.
pub(super) fn proportional_sizes(deployment: &Deployment, active: &[&ReplicaSet]) -> Vec<i32> {
    let max_replicas =
        if desired_replicas(deployment) > 0 { desired_replicas(deployment) + max_surge(deployment) } else { 0 };
    let to_add = max_replicas - active.iter().map(|s| size(s)).sum::<i32>();
    let mut order: Vec<usize> = (0..active.len()).collect();
    // The largest first. Ties go to the newest when scaling up, and to the oldest when scaling down.
    order.sort_by(|a, b| {
        let (a, b) = (active[*a], active[*b]);
        let age = sets::by_age(a, b);
        size(b).cmp(&size(a)).then(if to_add > 0 { age.reverse() } else { age })
    });
    let mut sizes: Vec<i32> = active.iter().map(|s| size(s)).collect();
    if to_add == 0 {
        return sizes;
    }
    let mut added = 0;
    for at in &order {
        let delta = proportion(deployment, active[*at], to_add, added);
        sizes[*at] += delta;
        added += delta;
    }
    if let Some(first) = order.first() {
        sizes[*first] = (sizes[*first] + to_add - added).max(0);
    }
    sizes
}

fn proportion(deployment: &Deployment, set: &ReplicaSet, to_add: i32, added: i32) -> i32 {
    if size(set) == 0 || to_add == added {
        return 0;
    }
    let delta = fraction(deployment, set);
    let allowed = to_add - added;
    if to_add > 0 { delta.min(allowed) } else { delta.max(allowed) }
}

fn fraction(deployment: &Deployment, set: &ReplicaSet) -> i32 {
    if desired_replicas(deployment) == 0 {
        return -size(set);
    }
    let max_replicas = desired_replicas(deployment) + max_surge(deployment);
    let before = sets::annotated_count(set, sets::MAX_REPLICAS).filter(|n| *n > 0);
    let before = before.or_else(|| deployment.status.as_ref().and_then(|s| s.replicas)).unwrap_or(0);
    if before == 0 {
        return 0;
    }
    let exact = f64::from(size(set)) * f64::from(max_replicas) / f64::from(before);
    // Sizes are far below 2^31.
    #[allow(clippy::cast_possible_truncation, reason = "a Pod count")]
    let rounded = exact.round() as i32;
    rounded - size(set)
}
