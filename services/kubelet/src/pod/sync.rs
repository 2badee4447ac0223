//! The life of a Pod on this node: what is seen, planned, done and told, again and again.
//!
//! A [`Life`] belongs to one worker. [`Life::sync`] looks at the runtime, plans, acts and reports; it may be dropped at
//! any point where it waits, and the next one goes on from what the runtime then has.

use super::act::Executor;
use super::plan::{self, Plan};
use super::resizer::Resizer;
use super::tracker::{Circumstances, PodFailure, StatusTracker, observe};
use super::view;
use super::{deadline, gc, resize};
use crate::admission::resize::Pending;
use crate::cri::state::PodState;
use crate::error::Result;
use crate::host::Host;
use crate::probe::{self, Results, Watchers};
use k8s_openapi::api::core::v1::{Pod, PodStatus};
use k8s_openapi::jiff::Timestamp;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tracing::Instrument as _;
use trireme_telemetry::Cause;

/// What is wanted of a Pod, published by the manager.
#[derive(Debug, Clone)]
pub struct Desired {
    /// The Pod.
    pub pod: Arc<Pod>,
    /// What caused this version.
    pub cause: Cause,
    /// No source knows it any more: it is to be stopped and forgotten.
    pub gone: bool,
    /// It may not run here: reason and message of its failure.
    pub rejected: Option<(String, String)>,
    /// Of a static Pod: what shows it in the API.
    pub mirror: Option<Arc<Pod>>,
    /// Set while a resize is not granted; `pod` then has the resources from before it.
    pub resize_pending: Option<Pending>,
    /// Why the kubelet evicts the Pod.
    pub evicted: Option<String>,
}

impl Desired {
    /// It is to be stopped.
    pub fn must_stop(&self) -> bool {
        self.gone || self.pod.metadata.deletion_timestamp.is_some()
    }

    /// How long its containers have to stop, when it is to be stopped.
    pub(super) fn grace(&self) -> i64 {
        if self.evicted.is_some() { 1 } else { view::grace_seconds(&self.pod).max(1) }
    }
}

/// Where a Pod is in its life on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Course {
    Running,
    Stopping,
    Stopped,
}

/// What the worker is to do next.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Next {
    /// Look again after this time, whatever happens.
    pub after: Option<Duration>,
    /// Nothing of the Pod is left on the node.
    pub finished: bool,
}

impl Next {
    const AT_ONCE: Self = Self { after: Some(Duration::ZERO), finished: false };

    pub(super) fn sooner(&mut self, after: Duration) {
        self.after = Some(self.after.map_or(after, |known| known.min(after)));
    }
}

/// Without any news a Pod is looked at this often: volumes are renewed, and what was missed is found.
const RESYNC: Duration = Duration::from_secs(60);
const RESIZE_RETRY: Duration = Duration::from_secs(5);
/// While an init container runs that has just started, it is looked at after a part of the time that it runs already,
/// but not more and not less often than this.
const SOON: (Duration, Duration) = (Duration::from_millis(20), Duration::from_millis(250));
/// One that runs longer is found to have ended as everything else is.
const FRESH: Duration = Duration::from_secs(5);

/// One Pod's life.
pub struct Life {
    pub(super) host: Arc<Host>,
    pub(super) desired: watch::Receiver<Desired>,
    pub(super) course: Course,
    pub(super) executor: Executor,
    pub(super) tracker: StatusTracker,
    resizer: Resizer,
    stumbles: u32,
}

impl Life {
    /// The life of a Pod that this process has not seen before; the runtime may well have.
    pub fn new(host: Arc<Host>, desired: watch::Receiver<Desired>) -> Self {
        let tracker = StatusTracker::new(host.clone(), &desired.borrow());
        Self {
            executor: Executor::new(host.clone()),
            tracker,
            resizer: Resizer::default(),
            host,
            desired,
            course: Course::Running,
            stumbles: 0,
        }
    }

    /// Where the worker publishes probe results and wake-ups that arrive during a sync.
    pub(super) fn updates(&self) -> watch::Sender<Results> {
        self.tracker.probes.clone()
    }

    /// The probe tasks, for the worker to adjust.
    pub fn watchers(&mut self) -> &mut Watchers {
        &mut self.tracker.watchers
    }

    /// Looks, plans, acts and reports.
    pub async fn sync(&mut self, results: &Results, on_probe: &probe::Report) -> Next {
        self.tracker.probes.send_replace(results.clone());
        let desired = self.desired.borrow_and_update().clone();
        self.tracker.trace.see(&desired.cause);
        let outcome = if desired.must_stop() || self.course != Course::Running {
            self.stop(&desired, on_probe).await
        } else {
            let mut interrupt = self.desired.clone();
            let expiry = deadline::expiry(self.desired.clone(), self.start_time());
            tokio::select! {
                biased;
                outcome = self.run(&desired, on_probe) => outcome,
                _ = interrupt.wait_for(|newer| newer.must_stop() || newer.evicted.is_some()) => Ok(Next::AT_ONCE),
                () = expiry => Ok(Next::AT_ONCE),
            }
        };
        self.tracker.trace.settle(outcome.as_ref().err());
        match outcome {
            Ok(mut next) => {
                self.stumbles = 0;
                next.sooner(RESYNC);
                next
            }
            Err(error) => {
                let pause = Duration::from_millis(500).saturating_mul(1 << self.stumbles.min(6)).min(RESYNC);
                self.stumbles += 1;
                tracing::info!(pod = view::formatted(&desired.pod), %error, "sync failed, will try again");
                Next { after: Some(pause), finished: false }
            }
        }
    }

    /// A Pod that is to run.
    async fn run(&mut self, desired: &Desired, on_probe: &probe::Report) -> Result<Next> {
        let pod = &desired.pod;
        let failures = Default::default();
        let given = Circumstances { desired, failures: &failures, stopping: false, on_probe };
        if let Some((reason, message)) = &desired.rejected {
            self.reject(given, reason, message);
            return Ok(Next::AT_ONCE);
        }
        if view::is_terminal_phase(self.tracker.previous.phase.as_deref().unwrap_or_default()) {
            // It finished before this kubelet started.
            self.course = Course::Stopping;
            return Ok(Next::AT_ONCE);
        }
        if let Some(failure) = self.failure(desired) {
            self.host.api.events.pod(pod, None, desired.evicted.is_some(), failure.reason, failure.message.clone());
            (self.tracker.failure, self.course) = (Some(failure), Course::Stopping);
            return Ok(Next::AT_ONCE);
        }
        let mut state = observe(&self.host, pod).await?;
        let mut next = Next { after: deadline::remaining(pod, self.start_time()), finished: false };
        self.resize(pod, &mut state, &mut next).await?;
        let mut plan = plan::plan(pod, &state, &self.tracker.probes.borrow());
        self.executor.hold_back(pod, &state, &mut plan, &mut next);
        let failures = self.executor.failures.clone();
        let given = Circumstances { failures: &failures, ..given };
        let status = self.tracker.status(given, &state);
        if view::is_terminal_phase(status.phase.as_deref().unwrap_or_default()) {
            self.tracker.report(desired, status);
            self.course = Course::Stopping;
            return Ok(Next::AT_ONCE);
        }
        if has_work(&plan, &state) {
            self.tracker.report(desired, status);
            let (span, before) = (self.tracker.trace.span(pod), state.clone());
            let work = self.executor.act(desired, &plan, &mut state, &mut next).instrument(span);
            let acted = self.tracker.during(given, &before, work).await;
            state = observe(&self.host, pod).await?;
            self.tracker.update(Circumstances { failures: &self.executor.failures, ..given }, &state);
            gc::old_attempts(&self.host, pod, &state).await?;
            acted?;
        } else {
            self.executor.forget_failures(&state);
            self.tracker.update(Circumstances { failures: &self.executor.failures, ..given }, &state);
            self.host.volume_manager.refresh(pod).await?;
        }
        if let Some(age) = init_age(pod, &state) {
            next.sooner((age / 4).clamp(SOON.0, SOON.1));
        }
        Ok(next)
    }

    /// Applies a granted resize. A failure is reported and retried, and holds up nothing else.
    async fn resize(&mut self, pod: &Arc<Pod>, state: &mut PodState, next: &mut Next) -> Result<()> {
        let error = self.resizer.apply(&self.host, pod, state).await.err().map(|error| error.to_string());
        if let Some(error) = &error {
            next.sooner(RESIZE_RETRY);
            if self.tracker.resize_error.is_none() {
                self.host.api.events.pod(pod, None, true, "ResizeError", format!("Pod resize error: {error}"));
            }
        }
        self.tracker.resize_error = error;
        if !resize::outdated_containers(pod, state).is_empty() {
            *state = observe(&self.host, pod).await?;
        }
        Ok(())
    }

    /// Why the Pod must be stopped although its containers could keep running.
    fn failure(&self, desired: &Desired) -> Option<PodFailure> {
        if let Some(message) = desired.evicted.clone() {
            return Some(PodFailure { reason: "Evicted", message });
        }
        let message = "Pod was active on the node longer than the specified deadline".to_owned();
        let is_over = deadline::remaining(&desired.pod, self.start_time())?.is_zero();
        is_over.then_some(PodFailure { reason: "DeadlineExceeded", message })
    }

    fn start_time(&self) -> Timestamp {
        self.tracker.previous.start_time.as_ref().map_or_else(Timestamp::now, |time| time.0)
    }

    /// Fails a Pod that was not admitted. It never ran here, so it has no container statuses.
    fn reject(&mut self, given: Circumstances<'_>, reason: &str, message: &str) {
        let PodStatus { start_time, qos_class, observed_generation, .. } =
            self.tracker.status(given, &PodState::default());
        self.host.api.events.pod(&given.desired.pod, None, true, leak(reason), message.to_owned());
        let status = PodStatus {
            phase: Some("Failed".into()),
            reason: Some(reason.to_owned()),
            message: Some(format!("Pod was rejected: {message}")),
            start_time,
            qos_class,
            observed_generation,
            ..PodStatus::default()
        };
        self.tracker.report(given.desired, status);
        self.course = Course::Stopping;
    }
}

fn has_work(plan: &Plan, state: &PodState) -> bool {
    plan.create_sandbox.is_some()
        || !(plan.kill.is_empty()
            && plan.start_ephemeral.is_empty()
            && plan.start_init.is_empty()
            && plan.start.is_empty())
        || (plan.kill_pod && state.alive().next().is_some())
}

/// How long the init container that is waited for has been running, or is over, while that is short: the next one need
/// not wait for the next look at the whole runtime.
fn init_age(pod: &Pod, state: &PodState) -> Option<Duration> {
    if super::restart::is_initialized(pod, state) {
        return None;
    }
    let now = Timestamp::now().as_nanosecond();
    let runs = view::init_containers(pod).iter().filter_map(|one| state.active(&one.name));
    let ages = runs.map(|run| now - i128::from(run.started_at.max(run.finished_at)));
    let youngest = ages.map(|age| Duration::from_nanos(u64::try_from(age).unwrap_or_default())).min()?;
    (youngest < FRESH).then_some(youngest)
}

/// Reasons of rejections are few, and events want them static.
fn leak(reason: &str) -> &'static str {
    match reason {
        "OutOfcpu" => "OutOfcpu",
        "OutOfmemory" => "OutOfmemory",
        "OutOfpods" => "OutOfpods",
        "NodeAffinity" => "NodeAffinity",
        "Evicted" => "Evicted",
        "SysctlForbidden" => "SysctlForbidden",
        "AppArmor" => "AppArmor",
        "SupplementalGroupsPolicyNotSupported" => "SupplementalGroupsPolicyNotSupported",
        _ => "UnexpectedAdmissionError",
    }
}

impl std::fmt::Debug for Life {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Life").field("course", &self.course).field("stumbles", &self.stumbles).finish_non_exhaustive()
    }
}
