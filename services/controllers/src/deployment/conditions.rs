//! The status of a Deployment.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::apps::v1::{Deployment, DeploymentCondition, DeploymentStatus, ReplicaSet};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::scale::{desired_replicas, max_unavailable};
use super::sets::size;
use crate::common::conditions::non_zero;

const PROGRESSING: &str = "Progressing";
const AVAILABLE: &str = "Available";
const REPLICA_FAILURE: &str = "ReplicaFailure";
pub(super) const NEW_SET_AVAILABLE: &str = "NewReplicaSetAvailable";
const TIMED_OUT: &str = "ProgressDeadlineExceeded";
const PAUSED: &str = "DeploymentPaused";

pub(super) fn progress_deadline(deployment: &Deployment) -> Option<i64> {
    deployment.spec.progress_deadline_seconds.filter(|s| *s != i32::MAX).map(i64::from)
}

fn find<'a>(status: &'a DeploymentStatus, kind: &str) -> Option<&'a DeploymentCondition> {
    status.conditions.as_ref()?.iter().find(|c| c.type_.as_deref() == Some(kind))
}

fn condition(kind: &str, status: &str, reason: &str, message: String, now: Timestamp) -> DeploymentCondition {
    DeploymentCondition {
        type_: Some(kind.to_owned()),
        status: Some(status.to_owned()),
        reason: Some(reason.to_owned()),
        message: Some(message),
        last_update_time: Some(Time(now)),
        last_transition_time: Some(Time(now)),
    }
}

/// Sets a condition, unless it exists with the same status and reason. Its transition time changes only with its
/// status.
fn set(status: &mut DeploymentStatus, mut condition: DeploymentCondition) {
    let kind = condition.type_.clone().unwrap_or_default();
    if let Some(old) = find(status, &kind) {
        if old.status == condition.status && old.reason == condition.reason {
            return;
        }
        if old.status == condition.status {
            condition.last_transition_time = old.last_transition_time.clone();
        }
    }
    remove(status, &kind);
    status.conditions.get_or_insert_default().push(condition);
}

fn remove(status: &mut DeploymentStatus, kind: &str) {
    if let Some(conditions) = &mut status.conditions {
        conditions.retain(|c| c.type_.as_deref() != Some(kind));
    }
}

/// Records a pause or a resume in the condition, which restarts the deadline.
pub(super) fn record_pause(deployment: &mut Deployment, now: Timestamp) {
    if progress_deadline(deployment).is_none() {
        return;
    }
    let paused = deployment.spec.paused.unwrap_or(false);
    let status = deployment.status.get_or_insert_default();
    let reason = find(status, PROGRESSING).and_then(|c| c.reason.as_deref());
    if reason == Some(TIMED_OUT) {
        return;
    }
    let is_recorded = reason == Some(PAUSED);
    if paused && !is_recorded {
        set(status, condition(PROGRESSING, "Unknown", PAUSED, "Deployment is paused".into(), now));
    } else if !paused && is_recorded {
        set(status, condition(PROGRESSING, "Unknown", "DeploymentResumed", "Deployment is resumed".into(), now));
    }
}

/// Records the creation of the new set.
pub(super) fn record_created(deployment: &mut Deployment, set_name: &str, now: Timestamp) {
    if progress_deadline(deployment).is_some() {
        let message = format!("Created new replica set {set_name:?}");
        set(
            deployment.status.get_or_insert_default(),
            condition(PROGRESSING, "True", "NewReplicaSetCreated", message, now),
        );
    }
}

/// Records that the new set already existed, unless there is a Progressing condition.
pub(super) fn record_found(deployment: &mut Deployment, set_name: &str, now: Timestamp) {
    let status = deployment.status.get_or_insert_default();
    if find(status, PROGRESSING).is_none() && progress_deadline(deployment).is_some() {
        let message = format!("Found new replica set {set_name:?}");
        set(
            deployment.status.get_or_insert_default(),
            condition(PROGRESSING, "True", "FoundNewReplicaSet", message, now),
        );
    }
}

/// Records that creating the new set failed. Returns false if that was recorded before.
pub(super) fn record_create_failure(deployment: &mut Deployment, message: &str, now: Timestamp) -> bool {
    if progress_deadline(deployment).is_none() {
        return false;
    }
    let status = deployment.status.get_or_insert_default();
    let before = status.clone();
    set(status, condition(PROGRESSING, "False", "ReplicaSetCreateError", message.to_owned(), now));
    *status != before
}

fn sum<'a>(sets: impl IntoIterator<Item = &'a ReplicaSet>, count_of: impl Fn(&ReplicaSet) -> i32) -> i32 {
    sets.into_iter().map(count_of).sum()
}

fn replicas(set: &ReplicaSet) -> i32 {
    set.status.as_ref().map_or(0, |s| s.replicas)
}

pub(super) fn available(set: &ReplicaSet) -> i32 {
    set.status.as_ref().and_then(|s| s.available_replicas).unwrap_or(0)
}

fn ready(set: &ReplicaSet) -> i32 {
    set.status.as_ref().and_then(|s| s.ready_replicas).unwrap_or(0)
}

/// The terminating Pods of all sets. It is unknown while an observed set does not report them.
fn terminating<'a>(sets: impl IntoIterator<Item = &'a ReplicaSet>) -> Option<i32> {
    let mut total = 0;
    for set in sets {
        let Some(status) = &set.status else { continue };
        match status.terminating_replicas {
            Some(count) => total += count,
            None if status.observed_generation.unwrap_or(0) == 0 => {}
            None => return None,
        }
    }
    Some(total)
}

/// The counts and the Available condition; the other conditions are kept.
pub(super) fn base_status(
    deployment: &Deployment,
    all: &[&ReplicaSet],
    new: Option<&ReplicaSet>,
    now: Timestamp,
) -> DeploymentStatus {
    let sets = || all.iter().copied();
    let available = sum(sets(), available);
    let old = deployment.status.clone().unwrap_or_default();
    let mut status = DeploymentStatus {
        observed_generation: deployment.metadata.generation,
        replicas: non_zero(sum(sets(), replicas)),
        updated_replicas: non_zero(new.map_or(0, replicas)),
        ready_replicas: non_zero(sum(sets(), ready)),
        available_replicas: non_zero(available),
        unavailable_replicas: non_zero((sum(sets(), size) - available).max(0)),
        terminating_replicas: terminating(sets()),
        collision_count: old.collision_count,
        conditions: old.conditions,
    };
    let has_minimum = available >= desired_replicas(deployment) - max_unavailable(deployment);
    let (condition_status, reason, message) = if has_minimum {
        ("True", "MinimumReplicasAvailable", "Deployment has minimum availability.")
    } else {
        ("False", "MinimumReplicasUnavailable", "Deployment does not have minimum availability.")
    };
    set(&mut status, condition(AVAILABLE, condition_status, reason, message.to_owned(), now));
    status
}

/// Whether this status shows a complete rollout.
pub(super) fn is_complete(deployment: &Deployment, status: &DeploymentStatus) -> bool {
    let desired = desired_replicas(deployment);
    let is_desired = |count: Option<i32>| count.unwrap_or(0) == desired;
    is_desired(status.updated_replicas)
        && is_desired(status.replicas)
        && is_desired(status.available_replicas)
        && status.observed_generation >= deployment.metadata.generation
}

fn has_progressed(old: &DeploymentStatus, new: &DeploymentStatus) -> bool {
    let or_zero = |count: Option<i32>| count.unwrap_or(0);
    let outdated = |status: &DeploymentStatus| or_zero(status.replicas) - or_zero(status.updated_replicas);
    or_zero(new.updated_replicas) > or_zero(old.updated_replicas)
        || outdated(new) < outdated(old)
        || or_zero(new.ready_replicas) > or_zero(old.ready_replicas)
        || or_zero(new.available_replicas) > or_zero(old.available_replicas)
}

/// The full status during a rollout: the counts, and the Available, Progressing and ReplicaFailure conditions.
pub(super) fn rollout_status(
    deployment: &Deployment,
    all: &[&ReplicaSet],
    new: Option<&ReplicaSet>,
    now: Timestamp,
) -> DeploymentStatus {
    let old = deployment.status.clone().unwrap_or_default();
    let mut status = base_status(deployment, all, new, now);
    let or_zero = |count: Option<i32>| count.unwrap_or(0);
    let current = find(&old, PROGRESSING).cloned();
    let reason = current.as_ref().and_then(|c| c.reason.as_deref());
    let done = or_zero(status.replicas) == or_zero(status.updated_replicas) && reason == Some(NEW_SET_AVAILABLE);
    let name = new.and_then(|s| s.metadata.name.clone());
    let subject = match &name {
        Some(name) => format!("ReplicaSet {name:?}"),
        None => format!("Deployment {:?}", deployment.metadata.name.as_deref().unwrap_or_default()),
    };
    match progress_deadline(deployment) {
        None => remove(&mut status, PROGRESSING),
        Some(_) if done => {}
        Some(seconds) => {
            if is_complete(deployment, &status) {
                let message = format!("{subject} has successfully progressed.");
                set(&mut status, condition(PROGRESSING, "True", NEW_SET_AVAILABLE, message, now));
            } else if has_progressed(&old, &status) {
                let mut next =
                    condition(PROGRESSING, "True", "ReplicaSetUpdated", format!("{subject} is progressing."), now);
                if let Some(current) = current.filter(|c| c.status.as_deref() == Some("True")) {
                    next.last_transition_time = current.last_transition_time;
                }
                // Replace the condition even if its reason is the same, since the deadline restarts now.
                remove(&mut status, PROGRESSING);
                set(&mut status, next);
            } else if has_timed_out(&status, seconds, now) {
                let message = format!("{subject} has timed out progressing.");
                set(&mut status, condition(PROGRESSING, "False", TIMED_OUT, message, now));
            }
        }
    }
    let failure_of = |set: &ReplicaSet| {
        let conditions = set.status.as_ref().and_then(|s| s.conditions.as_ref());
        conditions.and_then(|c| c.iter().find(|c| c.type_.as_deref() == Some(REPLICA_FAILURE))).cloned()
    };
    match new.and_then(failure_of).or_else(|| all.iter().find_map(|s| failure_of(s))) {
        Some(failure) => set(
            &mut status,
            DeploymentCondition {
                type_: failure.type_,
                status: failure.status,
                reason: failure.reason,
                message: failure.message,
                last_update_time: failure.last_transition_time.clone(),
                last_transition_time: failure.last_transition_time,
            },
        ),
        None => remove(&mut status, REPLICA_FAILURE),
    }
    status
}

fn has_timed_out(status: &DeploymentStatus, seconds: i64, now: Timestamp) -> bool {
    let Some(condition) = find(status, PROGRESSING) else { return false };
    match condition.reason.as_deref() {
        Some(NEW_SET_AVAILABLE) => false,
        Some(TIMED_OUT) => true,
        _ => deadline_at(condition, seconds).is_some_and(|due| due < now),
    }
}

fn deadline_at(condition: &DeploymentCondition, seconds: i64) -> Option<Timestamp> {
    condition.last_update_time.as_ref()?.0.checked_add(SignedDuration::from_secs(seconds)).ok()
}

/// When to check the progress deadline.
pub(super) fn requeue_after(deployment: &Deployment, status: &DeploymentStatus, now: Timestamp) -> Option<Duration> {
    let seconds = progress_deadline(deployment)?;
    let condition = find(status, PROGRESSING)?;
    // A finished rollout has no deadline, even if a Pod has become unavailable since.
    if is_complete(deployment, status) || matches!(condition.reason.as_deref(), Some(TIMED_OUT | NEW_SET_AVAILABLE)) {
        return None;
    }
    let remaining = deadline_at(condition, seconds)?.duration_since(now);
    Some(Duration::try_from(remaining).unwrap_or_default() + Duration::from_secs(1))
}
