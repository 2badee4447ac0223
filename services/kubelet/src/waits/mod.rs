//! Records in a Pod's trace what the Pod waits for. A Pod has at most one wait at a time, and one that starts without
//! delay has none.
//!
//! The free functions apply to the Pod whose sync runs in the current task.

mod blocker;

use crate::model::view;
use k8s_openapi::api::core::v1::Pod;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use trireme_telemetry::TraceParent;
use trireme_telemetry::wait::{Subject, Wait};

pub(crate) use blocker::{Blocker, belongs_to_job};

/// A step that takes longer is a wait. Faster ones would only add spans to every Pod.
const SLOW_STEP: Duration = Duration::from_millis(500);

tokio::task_local! {
    static CURRENT: Waits;
}

/// Why a Pod waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reason {
    Volume,
    Sandbox,
    ImagePull,
    ContainerConfig,
    ContainerStart,
    InitContainer,
    PostStartHook,
    StartupProbe,
    ReadinessProbe,
    ReadinessGate,
    CrashBackoff,
    Completion,
    Termination,
    SyncBackoff,
}

impl Reason {
    fn as_str(self) -> &'static str {
        match self {
            Self::Volume => "volume",
            Self::Sandbox => "sandbox",
            Self::ImagePull => "image pull",
            Self::ContainerConfig => "container config",
            Self::ContainerStart => "container start",
            Self::InitContainer => "init container",
            Self::PostStartHook => "postStart hook",
            Self::StartupProbe => "startup probe",
            Self::ReadinessProbe => "readiness probe",
            Self::ReadinessGate => "readiness gate",
            Self::CrashBackoff => "crash backoff",
            Self::Completion => "completion",
            Self::Termination => "termination",
            Self::SyncBackoff => "sync backoff",
        }
    }
}

/// The waits of one Pod. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Waits(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// The Pod and the parent of its new waits, while its syncs belong to the trace of a write.
    origin: Option<(Subject, TraceParent)>,
    /// The write of the Pod's newest revision.
    last_write: Option<TraceParent>,
    /// The span of the current sync.
    sync: Option<TraceParent>,
    open: Option<Open>,
}

#[derive(Debug)]
struct Open {
    reason: Reason,
    container: String,
    parent: TraceParent,
    wait: Wait,
}

impl Waits {
    /// Starts a sync. Without a `parent`, no new wait is recorded.
    pub(crate) fn start_sync(&self, pod: &Pod, parent: Option<TraceParent>, last_write: Option<TraceParent>) {
        let mut state = self.0.lock();
        state.origin = parent.map(|parent| (Subject::new("pods", view::namespace(pod), view::name(pod)), parent));
        state.last_write = last_write;
        state.sync = None;
    }

    pub(crate) fn set_sync_span(&self, span: Option<TraceParent>) {
        self.0.lock().sync = span;
    }

    /// Runs a sync, so that its steps can report waits.
    pub(crate) fn scope<F: Future>(&self, sync: F) -> impl Future<Output = F::Output> + use<F> {
        CURRENT.scope(self.clone(), sync)
    }

    pub(crate) fn is_waiting(&self) -> bool {
        self.0.lock().open.is_some()
    }

    /// Replaces the current wait, or updates its message if the reason and the container are the same.
    pub(crate) fn block(&self, blocker: Blocker, since: SystemTime) {
        let mut state = self.0.lock();
        if let Some(open) = state.open.as_mut().filter(|open| open.continues_as(&blocker)) {
            return open.wait.set_message(blocker.message);
        }
        state.end(since);
        let Blocker { reason, container, message } = blocker;
        state.open = state.origin.clone().map(|(subject, parent)| {
            let wait = Wait::new(subject, reason.as_str(), message, parent, since).announce();
            Open { reason, container, parent, wait }
        });
    }

    /// Ends the current wait.
    pub(crate) fn unblock(&self) {
        self.0.lock().end(SystemTime::now());
    }
}

impl State {
    fn end(&mut self, at: SystemTime) {
        let Some(Open { reason, parent, wait, .. }) = self.open.take() else { return };
        let moved_sync = self.sync.filter(|sync| sync.trace_id() != parent.trace_id());
        let gate_write = self.last_write.filter(|_| reason == Reason::ReadinessGate && self.sync.is_some());
        wait.end(at, moved_sync.or(gate_write));
    }
}

impl Open {
    fn continues_as(&self, blocker: &Blocker) -> bool {
        self.reason == blocker.reason && self.container == blocker.container
    }
}

/// Reports that the Pod has been blocked since a time.
pub(crate) fn block(blocker: Blocker, since: SystemTime) {
    let _ = CURRENT.try_with(|waits| waits.block(blocker, since));
}

/// Ends the Pod's wait, whatever its reason.
pub(crate) fn unblock() {
    let _ = CURRENT.try_with(Waits::unblock);
}

/// Adds to the message of the Pod's wait, if that has this reason.
pub(crate) fn explain(reason: Reason, detail: &str) {
    let _ = CURRENT.try_with(|waits| {
        if let Some(Open { wait, .. }) = waits.0.lock().open.as_mut().filter(|open| open.reason == reason) {
            wait.set_message(format!("{}; {detail}", wait.message()));
        }
    });
}

/// Ends the Pod's wait at a time, if it has this reason.
pub(crate) fn resolve(reason: Reason, at: SystemTime) {
    let _ = CURRENT.try_with(|waits| {
        let mut state = waits.0.lock();
        if state.open.as_ref().is_some_and(|open| open.reason == reason) {
            state.end(at);
        }
    });
}

/// Runs a step, which becomes a wait if it is slow. A wait for the same reason goes on, and keeps its message.
pub(crate) async fn during<F: Future>(blocker: Blocker, step: F) -> F::Output {
    let started = SystemTime::now();
    let mut step = Box::pin(step);
    if let Ok(output) = tokio::time::timeout(SLOW_STEP, &mut step).await {
        return output;
    }
    let is_retry = CURRENT.try_with(|waits| waits.0.lock().open.as_ref().is_some_and(|it| it.continues_as(&blocker)));
    if matches!(is_retry, Ok(false)) {
        block(blocker, started);
    }
    step.await
}
