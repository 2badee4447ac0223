//! Passes new versions of a running Pod to its worker, and holds back the resources of a resize that does not fit.

use super::Manager;
use crate::admission::resize;
use crate::model::view;
use k8s_openapi::api::core::v1::Pod;
use std::ops::RangeBounds;
use std::sync::Arc;
use trireme_telemetry::Cause;

impl Manager {
    /// Handles a new version of a Pod that has a worker. Any version may change the Pod's resources.
    pub(super) fn update_running(&mut self, pod: Arc<Pod>, cause: Cause) {
        let Some(entry) = self.entries.get_mut(view::uid(&pod)) else { return };
        let request = resize::Request::new(pod, entry.resized.take().as_ref());

        // The pending resizes that rank before this one get the first chance at the free resources.
        let rank = request.rank(&entry.desired.borrow().pod);
        self.retry_resizes(..rank);
        self.allocate(request, Some(cause));
    }

    /// Offers the free resources to the pending resizes with these ranks, in their order.
    pub(super) fn retry_resizes(&mut self, ranks: impl RangeBounds<resize::Rank>) {
        // What is free is known only once all Pods are.
        if !self.has_read_all_sources() {
            return;
        }

        let ranked = self.entries.values().filter_map(|entry| {
            let request = entry.resized.clone()?;
            Some((request.rank(&entry.desired.borrow().pod), request))
        });
        let mut pending = Vec::from_iter(ranked.filter(|(rank, _)| ranks.contains(rank)));
        pending.sort_by_key(|(rank, _)| *rank);

        for (_, request) in pending {
            self.allocate(request, None);
        }
    }

    /// Publishes a Pod's new version to its worker: with its new resources if they fit on the node, and otherwise with
    /// the old ones. `cause` is that of the version's write, and `None` for the retry of a resize.
    fn allocate(&mut self, request: resize::Request, cause: Option<Cause>) {
        let updated = request.pod.clone();
        let others = self.admitted_except(view::uid(&updated));
        let Some(entry) = self.entries.get_mut(view::uid(&updated)) else { return };
        let before = entry.desired.borrow().clone();

        // `pending` says why the new resources cannot be granted, if they cannot.
        let pending = resize::admit(&updated, &before.pod, &others, &self.host.machine.allocatable).err();
        if let Some(obstacle) = &pending {
            if pending != before.resize_pending {
                // The user is told of each new obstacle. A deferred resize may fit later, and an infeasible one never.
                let reason = if obstacle.reason == "Deferred" { "ResizeDeferred" } else { "ResizeInfeasible" };
                self.host.api.events.pod(&updated, None, true, reason, obstacle.message.clone());
            } else if cause.is_none() {
                return; // A retry has met the same obstacle, so there is nothing new for the worker.
            }
        }

        // A pending resize is kept for the next retry. The version's other changes take effect at once.
        let pod = if pending.is_some() {
            entry.resized = Some(request);
            Arc::new(resize::with_resources_of(&updated, &before.pod))
        } else {
            entry.resized = None;
            updated
        };

        entry.desired.send_modify(|desired| {
            desired.pod = pod;
            desired.resize_pending = pending;
            desired.cause = cause.unwrap_or(before.cause);
        });
        entry.trigger_sync();
    }
}
