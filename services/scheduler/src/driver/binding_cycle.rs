//! The binding cycle of a Pod that has a node: PreBind, Permit, Bind, and Unreserve if one of them fails.
//!
//! PreBind and Bind are writes, made by tasks that each hold a bind slot. Permit can take minutes, while a volume is
//! provisioned or a device attached, so the actor evaluates it on events and a waiting Pod holds no slot.

use std::time::{Duration, SystemTime};

use tokio::time::Instant;
use tracing::Instrument as _;
use trireme_client::{Client, EventType, Fence, ShardLease, Triggers, context};
use trireme_telemetry::SpanExt as _;

use super::attempt::record_attempt;
use super::bind::{Binder, Failure, LEASE_LOST, failed};
use super::devices::DeviceInformers;
use super::inputs::TaskResult;
use super::{Scheduler, SharedPod, report, waits};
use crate::framework::{Permit, Reservation};
use crate::hints::ClusterEvent;
use crate::plugins::dynamic_resources;
use crate::queue::QueuedPod;

/// Kubernetes' default `bindTimeoutSeconds`.
const PERMIT_TIMEOUT: Duration = Duration::from_secs(600);

/// A Pod that is assumed on a node, with what plugins have reserved for it.
pub(super) struct Placement {
    queued: QueuedPod,
    node: String,
    reservations: Vec<Box<dyn Reservation>>,
    /// The lease epoch under which the node was chosen. Under a later one, its resources may belong to another Pod.
    epoch: Option<i64>,
    span: tracing::Span,
    /// When the attempt began.
    started: Instant,
    pub(super) deadline: Instant,
}

impl Scheduler {
    /// Reserves the node's resources and the plugins' for the Pod, and starts its binding cycle.
    pub(super) fn reserve(
        &mut self,
        queued: QueuedPod,
        node: String,
        reservations: Vec<Box<dyn Reservation>>,
        started: Instant,
    ) {
        // The cache assumes that the binding will succeed, so that later Pods do not get the same resources.
        self.cache.assume(queued.pod.clone(), &node);
        for reservation in &reservations {
            reservation.reserve(&mut self.cache);
        }

        let placement = Box::new(Placement {
            queued,
            node,
            reservations,
            epoch: self.leader_epoch,
            span: tracing::Span::current(),
            started,
            deadline: Instant::now() + PERMIT_TIMEOUT,
        });

        // Most Pods need no volume to be bound and no device to be allocated first.
        if placement.reservations.is_empty() { self.bind(placement) } else { self.pre_bind(placement) }
    }

    /// Starts the plugins' writes that must precede the binding, such as the allocation of a ResourceClaim.
    fn pre_bind(&mut self, placement: Box<Placement>) {
        let Some(fence) = self.fence(&placement.queued.pod) else {
            return self.unreserve(*placement, failed(LEASE_LOST));
        };

        let span = placement.span.in_scope(|| trireme_telemetry::span("pre-bind").start());
        let client = self.deps.client.clone();
        let devices = self.informers.devices.clone();
        let lease = self.deps.lease.clone();
        self.write_in_slot(async move {
            let writes = write_reservations(&placement.reservations, &client, &devices);
            let result = while_leading(&lease, fence, writes).instrument(span).await;
            TaskResult::PreBound(placement, result)
        });
    }

    /// Starts a plugin's writes for an unschedulable Pod.
    pub(super) fn post_filter(&mut self, pod: &SharedPod, release: Box<dyn Reservation>) {
        let Some(fence) = self.fence(pod) else { return };
        release.reserve(&mut self.cache);

        let span = trireme_telemetry::span("post-filter").start();
        let client = self.deps.client.clone();
        let devices = self.informers.devices.clone();
        let lease = self.deps.lease.clone();
        self.write_in_slot(async move {
            let writes = write_reservations(std::slice::from_ref(&release), &client, &devices);
            let result = while_leading(&lease, fence, writes).instrument(span).await;
            TaskResult::PostFiltered(release, result)
        });
    }

    pub(super) fn on_post_filtered(&mut self, release: &dyn Reservation, result: Result<(), Failure>) {
        self.bindings_in_flight -= 1;
        release.unreserve(&mut self.cache);
        let (plugin, now) = (release.plugin(), Instant::now());
        match result {
            Ok(()) => self.queue.requeue_on_event(&Triggers::default(), now, |plugins, _| plugins.contains(plugin)),
            Err(failure) => {
                tracing::warn!("failed to release a ResourceClaim: {}", failure.reason);
                self.queue.retry_after_backoff(now, |pod| pod.devices.is_some());
            }
        }
        self.check_permits();
    }

    pub(super) fn on_pre_bound(&mut self, placement: Box<Placement>, result: Result<(), Failure>) {
        self.bindings_in_flight -= 1;
        match result {
            Ok(()) => {
                placement.reservations.iter().for_each(|reservation| reservation.pre_bound(&mut self.cache));
                self.report_binding_conditions(&placement);
                self.record_permit_wait(&placement);
                self.awaiting_permit.push_back(placement);
                self.check_permits();
            }
            Err(failure) => self.unreserve(*placement, failure),
        }
    }

    fn report_binding_conditions(&self, Placement { queued, node, reservations, .. }: &Placement) {
        let Some(info) = self.cache.node(node) else { return };
        let mut devices = reservations.iter().filter(|reservation| reservation.plugin() == dynamic_resources::NAME);
        if devices.any(|reservation| reservation.permit(&self.cache, info) == Permit::Wait) {
            let note = format!("waiting for binding conditions for device on node {node}");
            let reason_and_action = ("BindingConditionsPending", "Scheduling");
            self.recorder.event(queued.pod.pod.as_ref(), None, EventType::Normal, reason_and_action, note);
        }
    }

    fn record_permit_wait(&mut self, Placement { queued, node, reservations, .. }: &Placement) {
        let Some(info) = self.cache.node(node) else { return };
        if let Some(waiting) = reservations.iter().find(|it| it.permit(&self.cache, info) == Permit::Wait) {
            let message = format!("a claim of the Pod is being provisioned or bound for node {node}");
            self.waits.block(&queued.pod, &queued.triggers, waits::reason_for([waiting.plugin()]), message);
        }
    }

    /// Binds the waiting Pods that are permitted, as far as there are free slots, and unreserves those that are denied.
    pub(super) fn check_permits(&mut self) {
        for placement in std::mem::take(&mut self.awaiting_permit) {
            match self.permit(&placement) {
                Permit::Allow if self.has_bind_slot() => self.bind(placement),
                Permit::Allow | Permit::Wait => self.awaiting_permit.push_back(placement),
                Permit::Deny(reason) => self.unreserve(*placement, failed(reason)),
            }
        }
    }

    /// Decides whether a Pod that has a node can be bound now, must keep waiting for its volumes or devices, or must
    /// give the node up.
    fn permit(&self, placement: &Placement) -> Permit {
        // The wait can take minutes, in which the placement itself may have become invalid.
        if placement.epoch != self.leader_epoch {
            return Permit::Deny(LEASE_LOST.to_owned());
        }
        if !self.cache.is_assumed(placement.queued.pod.uid()) {
            return Permit::Deny("the pod was deleted or bound elsewhere".to_owned());
        }
        let Some(node) = self.cache.node(&placement.node) else {
            return Permit::Deny(format!("node {:?} not found", placement.node));
        };

        // Every plugin must allow it. A later plugin's denial ends the wait for an earlier one, so all are checked.
        let mut permit = Permit::Allow;
        for reservation in &placement.reservations {
            let plugin = reservation.plugin();
            match reservation.permit(&self.cache, node) {
                Permit::Allow => {}
                Permit::Wait if Instant::now() < placement.deadline => permit = Permit::Wait,
                // The wait has timed out. The messages are upstream's, for a device and for a volume.
                Permit::Wait if plugin == dynamic_resources::NAME => {
                    return Permit::Deny(plugin_failure(plugin, "device binding timeout"));
                }
                Permit::Wait => {
                    return Permit::Deny(plugin_failure(plugin, "binding volumes: context deadline exceeded"));
                }
                Permit::Deny(reason) => return Permit::Deny(plugin_failure(plugin, &reason)),
            }
        }
        permit
    }

    /// Starts the task that writes the Pod's binding. Its result arrives in [`Self::on_bound`].
    fn bind(&mut self, placement: Box<Placement>) {
        let Some(fence) = self.fence(&placement.queued.pod) else {
            return self.unreserve(*placement, failed(LEASE_LOST));
        };
        self.waits.unblock(&placement.queued.pod, &Triggers::default(), SystemTime::now());

        let binder = Binder {
            client: self.deps.client.clone(),
            lease: self.deps.lease.clone(),
            fence,
            events: self.recorder.clone(),
        };
        let pod = placement.queued.pod.clone();
        let node = placement.node.clone();
        let span = placement.span.clone();
        self.write_in_slot(async move {
            let result = binder.bind(&pod, &node).instrument(span).await;
            TaskResult::Bound(placement, result)
        });
    }

    pub(super) fn on_bound(&mut self, placement: Placement, result: Result<(), Failure>) {
        self.bindings_in_flight -= 1;
        match result {
            Ok(()) => {
                let QueuedPod { pod, since, .. } = &placement.queued;
                metrics::histogram!("scheduler_pod_scheduling_sli_duration_seconds")
                    .record(since.elapsed().as_secs_f64());
                self.record_attempt_duration("scheduled", placement.started);
                self.queue.done(pod.uid());
            }
            Err(failure) => self.unreserve(placement, failure),
        }
        self.check_permits();
    }

    /// Runs a write in a task that takes one of the bind slots. The handler of its result frees the slot.
    pub(super) fn write_in_slot(&mut self, write: impl Future<Output = TaskResult> + Send + 'static) {
        self.bindings_in_flight += 1;

        let write = self.writes.track_future(write);
        let results_tx = self.results_tx.clone();
        self.spawn("bind", async move {
            let _ = results_tx.send(write.await).await;
        });
    }

    /// Undoes the placement of a Pod whose binding cycle has failed, and queues the Pod again if it still needs a node.
    fn unreserve(&mut self, placement: Placement, Failure { pod_deleted, reason }: Failure) {
        let Placement { queued, node, reservations, span, started, .. } = placement;
        let pod = queued.pod.clone();

        record_attempt("error");
        self.record_attempt_duration("error", started);
        span.fail(reason.clone());

        for reservation in reservations.iter().rev() {
            reservation.unreserve(&mut self.cache);
        }

        // A Pod that is in the cache and no longer only assumed has been bound after all, here or by another scheduler.
        let is_bound = self.cache.pod(pod.uid()).is_some() && !self.cache.is_assumed(pod.uid());
        self.cache.forget(pod.uid());

        // Unschedulable Pods may fit into what this one has released, as if it had been deleted from the node.
        let released = ClusterEvent::PodGone { pod: pod.clone(), node: self.cache.node(&node).cloned() };
        self.requeue_on(&released, &Triggers::default());

        if pod_deleted || is_bound {
            self.queue.done(pod.uid());
            return;
        }

        // The queue returns the Pod's latest version, unless the Pod has been deleted from it meanwhile.
        let triggers = queued.triggers.clone();
        let Some(pod) = self.queue.requeue_after_error(queued, Instant::now()) else { return };

        // The failure is reported in the Pod's trace, in the log, and on the Pod itself.
        self.waits.block(&pod, &triggers, waits::SCHEDULING, reason.clone());
        self.update_nomination(&pod);
        tracing::warn!(pod = %pod.key(), "failed to bind: {reason}");
        span.in_scope(|| self.report_failure(&pod, report::Reason::SchedulerError, reason, None));
    }
}

/// Runs the plugins' writes, and waits until the claims that they have changed are on their way to the cache.
async fn write_reservations(
    reservations: &[Box<dyn Reservation>],
    client: &Client,
    devices: &DeviceInformers,
) -> Result<(), Failure> {
    for reservation in reservations {
        let result = reservation.pre_bind(client).await;
        if reservation.claims_revision() > 0 {
            devices.claims_reached(reservation.claims_revision()).await;
        }
        result.map_err(|error| failed(plugin_failure(reservation.plugin(), &error.to_string())))?;
    }
    Ok(())
}

/// Fences the writes, and abandons them when the lease is lost: not every API server enforces the fence.
async fn while_leading(
    lease: &ShardLease,
    fence: Fence,
    writes: impl Future<Output = Result<(), Failure>>,
) -> Result<(), Failure> {
    let (mut holdings, epoch) = (lease.watch(), fence.epoch);
    let lost = async { drop(holdings.wait_for(|holdings| holdings.epoch(0) != Some(epoch)).await) };
    tokio::select! {
        biased;
        () = lost => Err(failed(LEASE_LOST)),
        result = context::fenced(fence, writes) => result,
    }
}

/// Kubernetes waits for volumes within PreBind, so its messages name that phase for Permit too.
fn plugin_failure(plugin: &str, reason: &str) -> String {
    format!("running PreBind plugin {plugin:?}: {reason}")
}
