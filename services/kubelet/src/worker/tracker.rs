//! Keeps the reported status of one Pod current: after each step of a sync, and during long steps.

use super::trace::Trace;
use crate::blocking;
use crate::cri::state::{ContainerState, PodState, Stage};
use crate::desired::Desired;
use crate::device_health;
use crate::error::Result;
use crate::host::Host;
use crate::model::failure::StartFailure;
use crate::model::view;
use crate::pod::spec::termination;
use crate::pod::status::conditions;
use crate::pod::status::reporter::{Report, Target};
use crate::pod::status::write_tracker::WriteTracker;
use crate::pod::status::{self, Inputs};
use crate::probe::{self, Results, Watchers};
use k8s_openapi::api::core::v1::{ContainerStateTerminated, ContainerStatus, Pod, PodStatus};
use k8s_openapi::jiff::Timestamp;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// How long a step of a sync may take before the containers that it has started are reported. Faster steps write one
/// status.
const SLOW_STEP_THRESHOLD: Duration = Duration::from_secs(5);

/// Why containers could not be started, by name.
pub(super) type Failures = HashMap<String, StartFailure>;

/// What a status depends on besides the runtime and the probes.
#[derive(Clone, Copy)]
pub(super) struct SyncContext<'a> {
    pub(super) desired: &'a Desired,
    pub(super) failures: &'a Failures,
    /// The Pod will not run again.
    pub(super) stopping: bool,
    pub(super) on_probe: &'a probe::OutcomeCallback,
}

pub(super) struct StatusTracker {
    host: Arc<Host>,
    pub(super) previous: PodStatus,
    pub(super) trace: Trace,
    pub(super) probe_watchers: Watchers,
    /// The latest probe results. The worker also signals changes in the runtime through it.
    pub(super) probes: watch::Sender<Results>,
    /// Why the kubelet is stopping the Pod. It then ends as Failed, regardless of its containers' exit codes.
    pub(super) failure: Option<PodFailure>,
    /// Why the last attempt to resize the Pod failed.
    pub(super) resize_error: Option<String>,
    /// The object that the last status was sent to. A mirror Pod that was created again needs it too.
    reported_to: Option<Target>,
    /// The phase that is reported in place of a terminal one until the Pod's claims are unprepared, because a terminal
    /// phase frees their devices for other Pods.
    pub(super) interim_phase: Option<String>,
    write_tracker: WriteTracker,
    first_seen: std::time::Instant,
}

pub(super) struct PodFailure {
    pub(super) reason: &'static str,
    pub(super) message: String,
}

impl StatusTracker {
    pub(super) fn new(host: Arc<Host>, desired: &Desired) -> Self {
        let previous = desired.mirror.as_ref().unwrap_or(&desired.pod).status.clone().unwrap_or_default();
        Self {
            trace: Trace::new(&desired.pod, &previous, host.config.trace_window),
            probe_watchers: Watchers::with_observer(host.stats.probe_observer()),
            probes: watch::Sender::default(),
            failure: None,
            reported_to: Target::for_pod(desired),
            resize_error: None,
            interim_phase: None,
            write_tracker: WriteTracker::default(),
            first_seen: std::time::Instant::now(),
            previous,
            host,
        }
    }

    pub(super) fn status(&self, ctx: SyncContext<'_>, state: &PodState) -> PodStatus {
        // A Job replaces a Failed Pod at once, so the phase waits until the containers have stopped.
        let failed_status = self.failure.as_ref().filter(|_| state.alive().next().is_none()).map(|failure| PodStatus {
            phase: Some("Failed".into()),
            reason: Some(failure.reason.into()),
            message: Some(failure.message.clone()),
            ..self.previous.clone()
        });
        let probes = self.probes.borrow();
        let inputs = Inputs {
            pod: &ctx.desired.pod,
            state,
            previous: failed_status.as_ref().unwrap_or(&self.previous),
            failures: ctx.failures,
            probes: &probes,
            terminal: ctx.stopping,
            node_ips: &self.host.machine.ips,
            runtime_name: &self.host.cri.identity().name,
            now: Timestamp::now(),
        };
        let mut status = status::generate(&inputs);
        let pod = &ctx.desired.pod;
        device_health::report(pod, self.host.device_health.borrow().get(view::uid(pod)), &self.previous, &mut status);
        if let Some(eviction) = ctx.desired.evicted.as_ref().filter(|eviction| eviction.reason.is_disruption())
            && status.reason.as_deref() == Some(eviction.reason.as_str())
        {
            conditions::mark_disrupted(&inputs, &mut status, &eviction.message);
        }
        if !ctx.stopping {
            let resize = conditions::resize_conditions(
                &inputs,
                ctx.desired.resize_pending.as_ref(),
                self.resize_error.as_deref(),
            );
            if resize.iter().any(|condition| condition.type_ == crate::pod::plan::resize::IN_PROGRESS) {
                status.resources.clone_from(&self.previous.resources);
            }
            status.conditions.get_or_insert_default().extend(resize);
        }
        status
    }

    /// Reports the status, and starts and stops probes to match.
    pub(super) fn update(&mut self, ctx: SyncContext<'_>, state: &PodState) {
        self.report(ctx.desired, self.status(ctx, state));
        let (cri, events) = (&self.host.cri, &self.host.api.events);
        let results = self.probes.borrow();
        self.probe_watchers.adjust(&ctx.desired.pod, state, &results, ctx.stopping, cri, events, ctx.on_probe);
    }

    /// Like [`Self::update`], for use during a sync: a terminal phase is final, and the sync may be about to restart
    /// the containers that it stopped.
    pub(super) fn update_unless_terminal(&mut self, ctx: SyncContext<'_>, state: &PodState) {
        if !view::is_terminal_phase(self.status(ctx, state).phase.as_deref().unwrap_or_default()) {
            self.update(ctx, state);
        }
    }

    /// Runs `work`, and meanwhile reports probe results and exits of the containers in `before`.
    ///
    /// If `work` is slow, the containers that it has started are reported too. Those with a postStart hook are not,
    /// since they must not be ready before it has finished.
    pub(super) async fn report_during<T>(
        &mut self,
        ctx: SyncContext<'_>,
        before: &PodState,
        work: impl Future<Output = T>,
    ) -> T {
        let pod = &ctx.desired.pod;
        let was_alive = before.alive().next().is_some();
        let existed_before = |run: &ContainerState| before.containers.iter().any(|old| old.id == run.id);
        let has_started = |run: &ContainerState| {
            let hook =
                view::container(pod, &run.name).and_then(|(_, container)| container.lifecycle.clone()?.post_start);
            run.started_at > 0 && hook.is_none()
        };
        let report_changes = async {
            let mut changes = self.probes.subscribe();
            if was_alive {
                self.update_unless_terminal(ctx, before);
            }
            let mut is_slow = false;
            let mut slow_timer = std::pin::pin!(tokio::time::sleep(SLOW_STEP_THRESHOLD));
            loop {
                tokio::select! {
                    () = &mut slow_timer, if !is_slow => is_slow = true,
                    Ok(()) = changes.changed(), if was_alive || is_slow => {}
                    else => return std::future::pending().await,
                }
                let Ok(mut state) = read_pod_state(&self.host, pod).await else { continue };
                state.sandboxes.retain(|sandbox| before.sandboxes.iter().any(|old| old.id == sandbox.id));
                state.containers.retain(|run| existed_before(run) || is_slow && has_started(run));
                if was_alive || !state.containers.iter().all(existed_before) {
                    self.update_unless_terminal(ctx, &state);
                }
            }
        };
        tokio::select! {
            outcome = work => outcome,
            never = report_changes => never,
        }
    }

    /// Sends a Pod's status to the API server, unless that has it already.
    pub(super) fn report(&mut self, desired: &Desired, status: PodStatus) {
        let interim_phase = self.interim_phase_for(&desired.pod, &status);

        // An unchanged status is sent again only if another client has overwritten it, or if it is for another object
        // now, as when a static Pod's mirror Pod was created again.
        let is_unchanged = status == self.previous && interim_phase == self.interim_phase;
        if is_unchanged && !self.was_overwritten(desired) && self.reported_to == Target::for_pod(desired) {
            return;
        }
        self.interim_phase = interim_phase;

        // The span is opened first, so that the write which reports the Pod as ready is still in its rollout's trace.
        let span = self.trace.span(&desired.pod);
        self.trace.observe_status(&desired.pod, &status);

        // The metrics count transitions, so they compare the status with the previous one.
        let was_pending = self.previous.phase.as_deref().is_none_or(|phase| phase == "Pending");
        if was_pending && status.phase.as_deref() == Some("Running") {
            metrics::histogram!("kubelet_pod_start_duration_seconds").record(self.first_seen.elapsed());
        }
        count_terminations(&self.previous, &status);

        self.previous = status;
        self.send(desired, span, false);
    }

    /// The phase to report in place of a terminal one while the Pod still has prepared claims: the one that it had before.
    fn interim_phase_for(&self, pod: &Pod, status: &PodStatus) -> Option<String> {
        let is_terminal = view::is_terminal_phase(status.phase.as_deref().unwrap_or_default());
        if !is_terminal || !self.host.has_prepared_claims(pod) {
            return None;
        }

        let before = self.interim_phase.as_deref().or(self.previous.phase.as_deref());
        Some(before.unwrap_or("Pending").to_owned())
    }

    /// Whether the API's object has another status than this kubelet's last, although it is newer than that write.
    fn was_overwritten(&self, desired: &Desired) -> bool {
        let stored = desired.mirror.as_ref().unwrap_or(&desired.pod);
        self.write_tracker.is_included_in(revision(stored))
            && stored.status.as_ref().is_some_and(|stored| differs(&self.previous, stored))
    }

    /// Writes the last status once more, and then deletes the Pod from the API.
    pub(super) fn report_and_delete(&mut self, desired: &Desired) {
        let span = self.trace.span(&desired.pod);
        self.send(desired, span, true);
    }

    fn send(&mut self, desired: &Desired, span: tracing::Span, delete: bool) {
        self.reported_to = Target::for_pod(desired);
        let Some(target) = self.reported_to.clone() else { return };
        let (written, number) = (self.write_tracker.clone(), self.write_tracker.next());
        let mut status = self.previous.clone();
        status.phase = self.interim_phase.clone().or(status.phase);
        self.host.reporter.send(Report { target, status, span, delete, written, number });
    }
}

/// The Pod's state in the runtime, with the termination messages of its containers.
pub(super) async fn read_pod_state(host: &Host, pod: &Pod) -> Result<PodState> {
    let mut state = host.cri.pod_state(view::uid(pod)).await?;
    if !state.containers.iter().any(|run| run.stage == Stage::Exited) {
        return Ok(state);
    }
    let dir = host.volumes.pod_dir(view::uid(pod));
    blocking::run(move || {
        termination::add_messages(&mut state, &dir);
        Ok(state)
    })
    .await
}

fn revision(pod: &Pod) -> i64 {
    pod.metadata.resource_version.as_deref().and_then(|version| version.parse().ok()).unwrap_or_default()
}

/// Whether another client has overwritten a part of the status that the kubelet owns.
fn differs(local: &PodStatus, stored: &PodStatus) -> bool {
    let owned = |status: &PodStatus| -> Vec<(String, String)> {
        let conditions = status.conditions.iter().flatten();
        let mut owned: Vec<_> = conditions
            .filter(|condition| conditions::OWNED.contains(&condition.type_.as_str()))
            .map(|condition| (condition.type_.clone(), condition.status.clone()))
            .collect();
        owned.sort();
        owned
    };
    local.phase != stored.phase || local.pod_ip != stored.pod_ip || owned(local) != owned(stored)
}

/// Counts the runs of containers that have ended since the previous status.
fn count_terminations(previous: &PodStatus, status: &PodStatus) {
    // A restarted container may show its exit only as its last state.
    let runs = |containers: &Option<Vec<ContainerStatus>>| -> Vec<ContainerStateTerminated> {
        let states = containers.iter().flatten().flat_map(|container| [&container.state, &container.last_state]);
        states.filter_map(|state| state.as_ref()?.terminated.clone()).collect()
    };
    for (kind, old, new) in [
        ("init_container", &previous.init_container_statuses, &status.init_container_statuses),
        ("container", &previous.container_statuses, &status.container_statuses),
        ("ephemeral_container", &previous.ephemeral_container_statuses, &status.ephemeral_container_statuses),
    ] {
        let counted = runs(old);
        for run in runs(new).into_iter().filter(|run| counted.iter().all(|old| old.container_id != run.container_id)) {
            let (code, reason) = (run.exit_code.to_string(), run.reason.unwrap_or_default());
            let labels = [("container_type", kind.to_owned()), ("exit_code", code), ("reason", reason)];
            metrics::counter!("kubelet_terminated_containers_total", &labels).increment(1);
        }
    }
}
