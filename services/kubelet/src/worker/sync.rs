//! The sync loop of a Pod: observe, plan, execute, report.
//!
//! A [`PodSyncer`] belongs to one worker. [`PodSyncer::sync`] is cancellation safe, because the next sync continues
//! from the runtime's state.

use super::deadline;
use super::executor::Executor;
use super::tracker::{PodFailure, StatusTracker, SyncContext, read_pod_state};
use crate::containers::gc;
use crate::containers::resizer::Resizer;
use crate::cri::state::PodState;
use crate::desired::Desired;
use crate::error::{Error, Result};
use crate::host::Host;
use crate::model::rejection::{Reason, Rejection};
use crate::model::view;
use crate::pod::plan::resize;
use crate::pod::plan::{self, Plan};
use crate::probe::{self, Results};
use k8s_openapi::api::core::v1::{Pod, PodStatus};
use k8s_openapi::jiff::Timestamp;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tracing::Instrument as _;
use trireme_service::backoff::exponential;

/// The lifecycle stage of a Pod on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WorkerState {
    Running,
    Stopping,
    Stopped,
}

/// What the worker should do next.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Next {
    /// Sync again after this time at the latest.
    pub(crate) after: Option<Duration>,
    /// The Pod has been completely removed from the node.
    pub(crate) finished: bool,
}

impl Next {
    const IMMEDIATELY: Self = Self { after: Some(Duration::ZERO), finished: false };

    pub(super) fn requeue_within(&mut self, after: Duration) {
        self.after = Some(self.after.map_or(after, |current| current.min(after)));
    }
}

/// The first and the longest delay after a failed sync.
const MIN_RETRY_DELAY: Duration = Duration::from_millis(500);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(60);
const RESIZE_RETRY_DELAY: Duration = Duration::from_secs(5);
/// The bounds of the polling interval for an init container that has just started. The interval grows with its age.
const INIT_POLL_BOUNDS: (Duration, Duration) = (Duration::from_millis(20), Duration::from_millis(250));
/// Beyond this age, the exit of an init container is left to the PLEG.
const INIT_POLL_MAX_AGE: Duration = Duration::from_secs(5);

/// Syncs one Pod.
pub(crate) struct PodSyncer {
    pub(super) host: Arc<Host>,
    pub(super) desired: watch::Receiver<Desired>,
    pub(super) state: WorkerState,
    pub(super) executor: Executor,
    pub(super) tracker: StatusTracker,
    resizer: Resizer,
    failed_syncs: u32,
    has_synced: bool,
}

impl PodSyncer {
    /// The Pod is new to this process, but may already have containers in the runtime.
    pub(crate) fn new(host: Arc<Host>, desired: watch::Receiver<Desired>) -> Self {
        let tracker = StatusTracker::new(host.clone(), &desired.borrow());
        Self {
            executor: Executor::new(host.clone()),
            tracker,
            resizer: Resizer::default(),
            host,
            desired,
            state: WorkerState::Running,
            failed_syncs: 0,
            has_synced: false,
        }
    }

    /// Where the worker publishes probe results and sync requests that arrive during a sync.
    pub(super) fn probe_results_sender(&self) -> watch::Sender<Results> {
        self.tracker.probes.clone()
    }

    /// Runs one sync.
    pub(crate) async fn sync(&mut self, results: &Results, on_probe: &probe::OutcomeCallback) -> Next {
        let started = Instant::now();

        // The sync works with the probe results and the desired state as they are now.
        self.tracker.probes.send_replace(results.clone());
        let has_changed = self.desired.borrow().has_changed();
        let desired = self.desired.borrow_and_update().clone();
        self.tracker.trace.start(&desired);

        // A Pod that was deleted, or that an earlier sync has found finished or failed, never runs again.
        let is_stopping = desired.must_stop() || self.state != WorkerState::Running;
        let operation = self.operation_type(is_stopping, has_changed);
        self.has_synced = true;

        let outcome = if is_stopping {
            let waits = self.tracker.trace.waits.clone();
            waits.scope(self.stop(&desired, on_probe)).await
        } else {
            self.run_until_interrupted(&desired, on_probe).await
        };
        metrics::histogram!("kubelet_pod_worker_duration_seconds", "operation_type" => operation)
            .record(started.elapsed());

        // The trace also shows what a Pod that should run still waits for between its syncs, such as a readiness probe.
        if !is_stopping {
            self.tracker.trace.observe_wait(&desired.pod, &self.tracker.previous, outcome.as_ref().err());
        }
        self.tracker.trace.finish(outcome.as_ref().err());

        match outcome {
            // Every Pod is synced periodically, even if nothing requests that.
            Ok(mut next) => {
                self.failed_syncs = 0;
                next.requeue_within(self.host.config.sync_period);
                next
            }
            Err(error) => {
                let delay = exponential(MIN_RETRY_DELAY, MAX_RETRY_DELAY, self.failed_syncs);
                self.failed_syncs += 1;
                tracing::info!(pod = view::formatted(&desired.pod), %error, "failed to sync Pod; retrying");
                Next { after: Some(delay), finished: false }
            }
        }
    }

    /// The label of the next sync in upstream's metric.
    fn operation_type(&self, is_stopping: bool, has_changed: bool) -> &'static str {
        if is_stopping {
            "kill"
        } else if !self.has_synced {
            "create"
        } else if has_changed {
            "update"
        } else {
            "sync"
        }
    }

    /// Syncs a Pod that should be running, but cancels the sync if the Pod has to stop meanwhile. Otherwise a step that
    /// hangs, such as an image pull or a hook, would keep it from stopping.
    async fn run_until_interrupted(&mut self, desired: &Desired, on_probe: &probe::OutcomeCallback) -> Result<Next> {
        let mut changes = self.desired.clone();
        let start_lock = self.executor.start_lock.clone();
        let deadline_exceeded = deadline::wait_until_exceeded(self.desired.clone(), self.start_time());

        let interrupt = async move {
            // The Pod is deleted or evicted, or exceeds its `activeDeadlineSeconds`.
            tokio::select! {
                _ = changes.wait_for(|newer| newer.must_stop() || newer.evicted.is_some()) => {}
                () = deadline_exceeded => {}
            }

            // A `StartContainer` call in progress may finish, because the runtime records a cancelled one as a failure.
            drop(start_lock.lock().await);
        };

        // Within the scope of `waits`, each step can record in the Pod's trace what it waits for.
        let waits = self.tracker.trace.waits.clone();
        tokio::select! {
            // The sync is polled first, so that it can begin to stop a Pod that is evicted or expired already.
            biased;
            outcome = waits.scope(self.run(desired, on_probe)) => outcome,
            // The next sync stops the Pod. It continues from whatever this one has left in the runtime.
            () = interrupt => Ok(Next::IMMEDIATELY),
        }
    }

    /// Syncs a Pod that should be running: observes its containers, plans what to start and kill, does that, and reports
    /// the Pod's status.
    async fn run(&mut self, desired: &Desired, on_probe: &probe::OutcomeCallback) -> Result<Next> {
        let pod = &desired.pod;
        let no_failures = Default::default();
        let ctx = SyncContext { desired, failures: &no_failures, stopping: false, on_probe };

        // Wherever this function returns `IMMEDIATELY`, the worker is `Stopping`, and the next sync cleans up.
        if self.stop_if_not_runnable(ctx) {
            return Ok(Next::IMMEDIATELY);
        }

        // Observe. The runtime is the source of truth. The Pod is synced again at its deadline, if it has one.
        let mut state = read_pod_state(&self.host, pod).await?;
        let mut next = Next { after: deadline::remaining(pod, self.start_time()), finished: false };
        self.resize(pod, &mut state, &mut next).await?;

        // Plan, without the containers that must still wait after a crash or a failed pull.
        let mut plan = plan::plan(pod, &state, &self.tracker.probes.borrow());
        self.executor.apply_backoff(pod, &state, &mut plan, &mut next);

        // The status says why containers cannot start. That is a copy, because the executor changes its own below.
        let failures = self.executor.failures.clone();
        let ctx = SyncContext { failures: &failures, ..ctx };
        let status = self.tracker.status(ctx, &state);

        // The Pod has succeeded or failed: its containers have exited, and none is to be restarted.
        if view::is_terminal_phase(status.phase.as_deref().unwrap_or_default()) {
            self.tracker.report(desired, status);
            self.state = WorkerState::Stopping;
            return Ok(Next::IMMEDIATELY);
        }

        if has_work(&plan, &state) {
            // The work may take long, so the status from before it is reported first.
            self.tracker.report(desired, status);
            let executed = self.execute(ctx, plan, state, &mut next).await;

            // The node cannot attach another volume. The Pod is rejected, so that its controller can replace it.
            if let Err(error @ Error::AttachLimit) = &executed {
                self.reject(ctx, &Rejection::new(Reason::AttachLimit, error.to_string()));
                return Ok(Next::IMMEDIATELY);
            }

            // Even a plan that has failed may have changed containers, so its error is returned only after the report.
            state = read_pod_state(&self.host, pod).await?;
            self.tracker.update(SyncContext { failures: &self.executor.failures, ..ctx }, &state);
            gc::remove_old_attempts(&self.host, pod, &state).await?;
            executed?;
        } else {
            // Nothing is to be started or killed. The status and the volumes, such as a ConfigMap's, are kept current.
            self.executor.forget_failures(&state);
            self.tracker.update(SyncContext { failures: &self.executor.failures, ..ctx }, &state);
            self.host.volume_manager.refresh(pod).await?;
        }

        // Init containers often exit quickly, and polling notices that sooner than the runtime's periodic list would.
        if let Some(age) = init_age(pod, &state) {
            next.requeue_within((age / 4).clamp(INIT_POLL_BOUNDS.0, INIT_POLL_BOUNDS.1));
        }
        Ok(next)
    }

    /// Begins to stop a Pod that was not deleted but must not run. Returns whether it has.
    fn stop_if_not_runnable(&mut self, ctx: SyncContext<'_>) -> bool {
        let desired = ctx.desired;

        // The manager has not admitted it.
        if let Some(rejection) = &desired.rejected {
            self.reject(ctx, rejection);
            return true;
        }

        // It finished before this kubelet started.
        if view::is_terminal_phase(self.tracker.previous.phase.as_deref().unwrap_or_default()) {
            self.state = WorkerState::Stopping;
            return true;
        }

        // It was evicted, or has exceeded its deadline.
        if let Some(failure) = self.failure(desired) {
            let is_warning = desired.evicted.is_some();
            self.host.api.events.pod(&desired.pod, None, is_warning, failure.reason, failure.message.clone());
            self.tracker.failure = Some(failure);
            self.state = WorkerState::Stopping;
            return true;
        }
        false
    }

    /// Executes a plan, and keeps the status current meanwhile.
    async fn execute(
        &mut self,
        ctx: SyncContext<'_>,
        mut plan: Plan,
        mut state: PodState,
        next: &mut Next,
    ) -> Result<()> {
        let pod = &ctx.desired.pod;
        let span = self.tracker.trace.span(pod);

        let before = state.clone();
        let prepare = self.executor.prepare(pod, &mut plan, &mut state, next).instrument(span.clone());
        let Some(prepared) = self.tracker.report_during(ctx, &before, prepare).await? else {
            return Ok(()); // There is no container to start.
        };

        // Network policies apply only once the Pod's address is reported, so that must not wait for pulls or hooks.
        self.tracker.update_unless_terminal(ctx, &state);

        let start = self.executor.start_containers(pod, &plan, prepared, &state, next).instrument(span);
        self.tracker.report_during(ctx, &state, start).await;
        Ok(())
    }

    /// Applies a granted resize. A failure is reported and retried, and does not block the rest of the sync.
    async fn resize(&mut self, pod: &Arc<Pod>, state: &mut PodState, next: &mut Next) -> Result<()> {
        let error = self.resizer.apply(&self.host, pod, state).await.err().map(|error| error.to_string());
        if let Some(error) = &error {
            next.requeue_within(RESIZE_RETRY_DELAY);
            if self.tracker.resize_error.is_none() {
                self.host.api.events.pod(pod, None, true, "ResizeError", format!("Pod resize error: {error}"));
            }
        }
        self.tracker.resize_error = error;
        if !resize::outdated_containers(pod, state).is_empty() {
            *state = read_pod_state(&self.host, pod).await?;
        }
        Ok(())
    }

    /// Why the Pod must be stopped although its containers could keep running.
    fn failure(&self, desired: &Desired) -> Option<PodFailure> {
        if let Some(eviction) = &desired.evicted {
            return Some(PodFailure { reason: eviction.reason.as_str(), message: eviction.message.clone() });
        }
        let message = "Pod was active on the node longer than the specified deadline".to_owned();
        let is_expired = deadline::remaining(&desired.pod, self.start_time())?.is_zero();
        is_expired.then_some(PodFailure { reason: "DeadlineExceeded", message })
    }

    fn start_time(&self) -> Timestamp {
        self.tracker.previous.start_time.as_ref().map_or_else(Timestamp::now, |time| time.0)
    }

    /// Fails a Pod that was not admitted. It never ran here, so it has no container statuses.
    fn reject(&mut self, ctx: SyncContext<'_>, rejection: &Rejection) {
        let reason = rejection.reason.to_string();
        let message = &rejection.message;
        let PodStatus { start_time, qos_class, observed_generation, .. } =
            self.tracker.status(ctx, &PodState::default());
        self.host.api.events.pod(&ctx.desired.pod, None, true, intern(&reason), message.clone());
        let status = PodStatus {
            phase: Some("Failed".into()),
            reason: Some(reason),
            message: Some(format!("Pod was rejected: {message}")),
            start_time,
            qos_class,
            observed_generation,
            ..PodStatus::default()
        };
        self.tracker.report(ctx.desired, status);
        self.state = WorkerState::Stopping;
    }
}

fn has_work(plan: &Plan, state: &PodState) -> bool {
    plan.create_sandbox.is_some()
        || !(plan.kill.is_empty()
            && plan.remove.is_empty()
            && plan.start_ephemeral.is_empty()
            && plan.start_init.is_empty()
            && plan.start.is_empty())
        || (plan.kill_pod && state.alive().next().is_some())
}

/// The time since an init container last started or exited, while that is short. Polling then starts the next container
/// sooner than the PLEG would.
fn init_age(pod: &Pod, state: &PodState) -> Option<Duration> {
    if crate::pod::plan::restart::is_initialized(pod, state) {
        return None;
    }
    let now = Timestamp::now().as_nanosecond();
    let runs = view::init_containers(pod).iter().filter_map(|c| state.active(&c.name));
    let ages = runs.map(|run| now - i128::from(run.started_at.max(run.finished_at)));
    let youngest = ages.map(|age| Duration::from_nanos(u64::try_from(age).unwrap_or_default())).min()?;
    (youngest < INIT_POLL_MAX_AGE).then_some(youngest)
}

/// Events need static reasons. Those of rejections are few, but may contain the name of one of the Node's resources.
fn intern(reason: &str) -> &'static str {
    static REASONS: Mutex<BTreeSet<&'static str>> = Mutex::new(BTreeSet::new());
    let mut reasons = REASONS.lock();
    let interned = reasons.get(reason).copied().unwrap_or_else(|| String::leak(reason.to_owned()));
    reasons.insert(interned);
    interned
}

impl std::fmt::Debug for PodSyncer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PodSyncer")
            .field("state", &self.state)
            .field("failed_syncs", &self.failed_syncs)
            .finish_non_exhaustive()
    }
}
