//! Predicates on Pods.

use std::time::Duration;

use jiff::Timestamp;
use trireme_client::{Object, ObjectKey};

use super::conditions;
use crate::slim::{Pod, Volume};

/// The pod's phase.
pub(crate) fn phase(pod: &Pod) -> &str {
    pod.status.as_ref().and_then(|s| s.phase.as_deref()).unwrap_or_default()
}

/// Whether the Pod has succeeded or failed.
pub(crate) fn is_finished(pod: &Pod) -> bool {
    matches!(phase(pod), "Succeeded" | "Failed")
}

/// Whether the Pod is neither finished nor being deleted.
pub(crate) fn is_active(pod: &Pod) -> bool {
    !is_finished(pod) && !pod.is_deleting()
}

/// Whether the Pod is being deleted and has not finished.
pub(crate) fn is_terminating(pod: &Pod) -> bool {
    !is_finished(pod) && pod.is_deleting()
}

/// A claim that a Pod's volume references.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ClaimRef {
    /// Its namespace and name.
    pub(crate) key: ObjectKey,
    /// Whether it belongs to an ephemeral volume, and so is controlled by the Pod.
    pub(crate) ephemeral: bool,
}

/// The claims that the Pod's volumes reference.
pub(crate) fn claims(pod: &Pod) -> impl Iterator<Item = ClaimRef> + '_ {
    claims_of(pod.key(), pod.spec.as_ref().and_then(|spec| spec.volumes.as_deref()).unwrap_or_default())
}

/// The claims that these volumes of the Pod `pod_key` reference.
pub(crate) fn claims_of(pod_key: ObjectKey, volumes: &[Volume]) -> impl Iterator<Item = ClaimRef> + '_ {
    volumes.iter().filter_map(move |volume| {
        let (name, ephemeral) = match (&volume.persistent_volume_claim, &volume.ephemeral) {
            (Some(source), _) => (source.claim_name.clone(), false),
            (None, Some(_)) => (format!("{}-{}", pod_key.name, volume.name), true),
            (None, None) => return None,
        };
        Some(ClaimRef { key: ObjectKey::new(pod_key.namespace.clone(), name), ephemeral })
    })
}

/// Whether the Pod is ready.
pub(crate) fn is_ready(pod: &Pod) -> bool {
    conditions::of_pod(pod, "Ready").is_some_and(|c| c.status == "True")
}

/// When the Pod became ready.
pub(crate) fn ready_since(pod: &Pod) -> Option<Timestamp> {
    let ready = conditions::of_pod(pod, "Ready").filter(|c| c.status == "True")?;
    ready.last_transition_time.as_ref().map(|t| t.0)
}

/// Whether the Pod has been ready for `min_ready_seconds`.
pub(crate) fn is_available(pod: &Pod, min_ready_seconds: i32, now: Timestamp) -> bool {
    if !is_ready(pod) {
        return false;
    }
    if min_ready_seconds == 0 {
        return true;
    }
    let Some(since) = ready_since(pod) else { return false };
    now.as_nanosecond() - since.as_nanosecond() >= i128::from(min_ready_seconds) * 1_000_000_000
}

/// When the next of the ready pods becomes available.
pub(crate) fn next_available_time<'a>(
    pods: impl IntoIterator<Item = &'a Pod>,
    min_ready_seconds: i32,
    now: Timestamp,
) -> Option<Duration> {
    if min_ready_seconds <= 0 {
        return None;
    }
    let min_ready = jiff::SignedDuration::from_secs(i64::from(min_ready_seconds));
    pods.into_iter()
        .filter(|pod| !is_available(pod, min_ready_seconds, now))
        .filter_map(|pod| ready_since(pod)?.checked_add(min_ready).ok())
        .map(|at| Duration::try_from(at.duration_since(now)).unwrap_or_default())
        .min()
}
