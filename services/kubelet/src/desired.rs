//! The desired state of a Pod, as the manager publishes it to the Pod's worker.

use crate::admission::resize::PendingResize;
use crate::model::rejection::Rejection;
use crate::model::view;
use k8s_openapi::api::core::v1::Pod;
use std::sync::Arc;
use trireme_telemetry::Cause;

/// A Pod, with the manager's decisions about it.
#[derive(Debug, Clone)]
pub(crate) struct Desired {
    /// The Pod.
    pub(crate) pod: Arc<Pod>,
    /// The trace context of this revision.
    pub(crate) cause: Cause,
    /// The Pod was deleted from its source (the API or a manifest), so there is no object left to report status to.
    pub(crate) gone: bool,
    /// Why admission rejected the Pod.
    pub(crate) rejected: Option<Rejection>,
    /// The mirror Pod of a static Pod.
    pub(crate) mirror: Option<Arc<Pod>>,
    /// Set while a resize is not granted; `pod` then has the resources from before it.
    pub(crate) resize_pending: Option<PendingResize>,
    /// Why the kubelet evicts the Pod.
    pub(crate) evicted: Option<Eviction>,
}

/// The kubelet's decision to evict a Pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Eviction {
    pub(crate) reason: EvictionReason,
    /// The message of the Pod's status and event.
    pub(crate) message: String,
    /// The maximum grace period for its containers.
    pub(crate) grace_seconds: i64,
}

/// Why the kubelet evicts a Pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EvictionReason {
    /// The node is short of memory, disk space or process IDs.
    NodePressure,
    /// The Pod uses more local storage than its own limits allow.
    StorageLimit,
    /// A critical Pod needs its resources.
    Preemption,
}

impl Eviction {
    /// The grace period of an eviction that cannot wait.
    pub(crate) const IMMEDIATE_GRACE_SECONDS: i64 = 1;
}

impl EvictionReason {
    /// The reason of the Pod's status.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::NodePressure | Self::StorageLimit => "Evicted",
            Self::Preemption => "Preempting",
        }
    }

    /// Whether the Pod gets the `DisruptionTarget` condition, which it does unless it is at fault itself.
    pub(crate) fn is_disruption(self) -> bool {
        self != Self::StorageLimit
    }
}

impl Desired {
    /// An admitted Pod that should run.
    pub(crate) fn new(pod: Arc<Pod>, cause: Cause) -> Self {
        Self { pod, cause, gone: false, rejected: None, mirror: None, resize_pending: None, evicted: None }
    }

    /// Whether the Pod may be running, and is not being evicted already.
    pub(crate) fn is_active(&self) -> bool {
        let has_finished = view::is_terminal_phase(view::phase(&self.pod));
        !self.gone && !has_finished && self.rejected.is_none() && self.evicted.is_none()
    }

    /// Whether the Pod was deleted.
    pub(crate) fn must_stop(&self) -> bool {
        self.gone || self.pod.metadata.deletion_timestamp.is_some()
    }

    /// The grace period of its containers, in seconds.
    pub(crate) fn grace_seconds(&self) -> i64 {
        let limit = self.evicted.as_ref().map_or(i64::MAX, |eviction| eviction.grace_seconds);
        view::grace_seconds(&self.pod).min(limit).max(1)
    }
}
