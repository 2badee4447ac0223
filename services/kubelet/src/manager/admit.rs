//! Admits new Pods to the node, and preempts others to make room for a critical one.

use super::Manager;
use crate::admission::{self, preemption, resize};
use crate::desired::{Desired, Eviction, EvictionReason};
use crate::mirror::key;
use crate::model::rejection::{Reason, Rejection};
use crate::model::view;
use k8s_openapi::api::core::v1::Pod;
use std::sync::Arc;
use trireme_telemetry::Cause;

impl Manager {
    /// Decides whether a Pod that is new to this kubelet may run. A rejected one gets a worker too, which reports that.
    pub(super) fn admit(&mut self, mut pod: Arc<Pod>, cause: Cause) {
        // The status of a static Pod is reported to its mirror Pod, which may exist from before this kubelet started.
        let mirror = if view::is_static(&pod) { self.mirrors.get(&key(&pod)).cloned() } else { None };

        // If the Pod's status shows other resources than its spec, a resize is left over from before this kubelet
        // started. The Pod is admitted with what it has, and the resize is decided once all Pods are known.
        let mut resized = None;
        if let Some(as_running) = resize::with_status_resources(&pod) {
            resized = Some(resize::Request::new(pod, None));
            pod = Arc::new(as_running);
        }

        // A node under pressure, such as low memory, rejects some Pods even if they fit.
        let others = self.admitted_except(view::uid(&pod));
        let pressure = *self.host.pressure.borrow();
        let mut rejected = pressure.rejection(&pod).or_else(|| self.check(&pod, &others));

        // A critical Pod that lacks only resources can take them from others.
        let lacks_resources = matches!(rejected, Some(Rejection { reason: Reason::OutOf(_), .. }));
        if lacks_resources && self.preempt_for(&pod) {
            rejected = None;
        }

        let entry = self.start_worker(Desired { rejected, mirror, ..Desired::new(pod, cause) });
        entry.resized = resized;
    }

    /// Why a Pod cannot run on this node beside `others`, if it cannot.
    fn check(&self, pod: &Pod, others: &[Arc<Pod>]) -> Option<Rejection> {
        let rejection = admission::check_pod(pod, others, self.host.capabilities());
        rejection.or_else(|| admission::node::check(pod, others, self.node.as_ref()?))
    }

    /// Evicts the Pods that must make room for this one. Returns false if it may not preempt, or if that would not help.
    fn preempt_for(&self, pod: &Pod) -> bool {
        // Those that are being evicted make room already.
        let staying = Vec::from_iter(self.all_desired().filter(Desired::is_active).map(|desired| desired.pod));
        let Some(victims) = preemption::victims(pod, &staying, |others| self.check(pod, others).is_none()) else {
            return false;
        };

        let eviction = Eviction {
            reason: EvictionReason::Preemption,
            message: preemption::MESSAGE.into(),
            grace_seconds: i64::MAX,
        };
        for victim in &victims {
            self.evict(view::uid(victim), eviction.clone());
        }
        true
    }

    /// The Pods that hold resources, with what is allocated to them. The scheduler has given away those of a Pod that was
    /// deleted by force, although it is still stopping.
    pub(super) fn admitted_except(&self, uid: &str) -> Vec<Arc<Pod>> {
        self.entries
            .iter()
            .filter(|(other, entry)| *other != uid && entry.finished.is_none())
            .map(|(_, entry)| entry.desired.borrow())
            .filter(|desired| desired.rejected.is_none() && !desired.gone)
            .map(|desired| desired.pod.clone())
            .collect()
    }
}
