//! Chooses the parent span of a sync.
//!
//! Until a Pod is first Ready, its syncs and [waits](crate::waits) belong to the trace of the write that created it.
//! Later events on the node, such as an exit or a probe result, open a new trace with a link. A Job's Pod stays in its
//! trace, because the Job's next step follows from its end.

use crate::desired::Desired;
use crate::error::Error;
use crate::model::view;
use crate::waits::{Blocker, Reason, Waits, belongs_to_job};
use k8s_openapi::api::core::v1::{Pod, PodStatus};
use k8s_openapi::jiff::Timestamp;
use std::time::{Duration, SystemTime};
use trireme_telemetry::attributes::READY;
use trireme_telemetry::{Hop, Parent, SpanExt as _, TraceParent};

/// The trace state of a worker.
#[derive(Debug, Default)]
pub(super) struct Trace {
    /// A sync does not join the trace of a cause that is older than this.
    window: Duration,
    intent: Option<TraceParent>,
    intent_time: i64,
    is_unhandled: bool,
    /// The Pod has been ready, or has finished.
    has_arrived: bool,
    belongs_to_job: bool,
    open_span: Option<tracing::Span>,
    pub(super) waits: Waits,
}

impl Trace {
    pub(super) fn new(pod: &Pod, status: &PodStatus, window: Duration) -> Self {
        let has_arrived = arrival(pod, status).is_some();
        Self { window, has_arrived, belongs_to_job: belongs_to_job(pod), ..Self::default() }
    }

    /// Starts a sync, and records the cause of the Pod's newest revision.
    pub(super) fn start(&mut self, desired: &Desired) {
        let cause = desired.cause.after_hop(Hop::Informer);
        let (newest, at) = match (cause.intent, cause.cause) {
            (Some(intent), _) => (Some(intent), cause.intent_time),
            (None, write) => (write, cause.cause_time),
        };
        if newest.is_some() && newest != self.intent {
            (self.intent, self.intent_time, self.is_unhandled) = (newest, at, true);
            self.open_span = None;
        }
        let is_awaited = !self.has_arrived || desired.must_stop();
        let parent = self.intent.filter(|_| is_awaited && self.joins_trace());
        self.waits.start_sync(&desired.pod, parent, cause.cause);
        if desired.must_stop() {
            self.waits.unblock();
        }
    }

    fn joins_trace(&self) -> bool {
        let age = Timestamp::now().as_nanosecond() - i128::from(self.intent_time);
        let is_recent = u128::try_from(age).is_ok_and(|age| age < self.window.as_nanos()) || age < 0;
        is_recent && (self.is_unhandled || !self.has_arrived || self.belongs_to_job)
    }

    /// The span of the current sync, which is opened on first use.
    pub(super) fn span(&mut self, pod: &Pod) -> tracing::Span {
        if let Some(open_span) = &self.open_span {
            return open_span.clone();
        }
        let (parent, links): (Parent, &[TraceParent]) = match &self.intent {
            Some(intent) if self.joins_trace() => (Parent::Remote(*intent), &[]),
            Some(intent) => (Parent::Root, std::slice::from_ref(intent)),
            None => (Parent::Root, &[]),
        };
        let span = trireme_client::pod_span("sync pod", &pod.metadata).parent(parent).links(links).start();
        if !self.has_arrived {
            self.waits.set_sync_span(span.trace_parent());
        }
        self.open_span = Some(span.clone());
        span
    }

    /// Records the status that is about to be reported.
    pub(super) fn observe_status(&mut self, pod: &Pod, status: &PodStatus) {
        // The first report of readiness still belongs to the original trace, since its span is open by now.
        if !self.has_arrived
            && pod.metadata.deletion_timestamp.is_none()
            && let Some(arrival) = arrival(pod, status)
        {
            self.span(pod).attribute(READY, arrival);
            self.waits.unblock();
            self.has_arrived = true;
        }
    }

    /// Records what a Pod that should run waits for, at the end of a sync.
    pub(super) fn observe_wait(&self, pod: &Pod, status: &PodStatus, failure: Option<&Error>) {
        let blocker = match failure {
            _ if self.has_arrived => return,
            // The step that failed knows the reason best.
            Some(_) if self.waits.is_waiting() => return,
            Some(failure) => Some(Blocker::of_pod(Reason::SyncBackoff, failure.to_string())),
            None => Blocker::from_status(pod, status),
        };
        match blocker {
            Some(blocker) => self.waits.block(blocker, SystemTime::now()),
            None => self.waits.unblock(),
        }
    }

    /// Ends the sync. If it succeeded, the newest cause is fully handled.
    pub(super) fn finish(&mut self, failure: Option<&Error>) {
        if let (Some(span), Some(failure)) = (self.open_span.take(), failure) {
            span.fail(failure.to_string());
        }
        self.is_unhandled &= failure.is_some();
    }
}

/// The value of [`READY`], if the Pod has come as far as its owner waits for.
fn arrival(pod: &Pod, status: &PodStatus) -> Option<&'static str> {
    if view::is_terminal_phase(status.phase.as_deref().unwrap_or_default()) {
        return Some("exit");
    }
    let mut containers = view::spec(pod).containers.iter().chain(view::init_containers(pod));
    let has_probe = containers.any(|it| it.readiness_probe.is_some() || it.startup_probe.is_some());
    (is_ready(status) && !belongs_to_job(pod)).then_some(if has_probe { "probe" } else { "start" })
}

fn is_ready(status: &PodStatus) -> bool {
    status.conditions.iter().flatten().any(|condition| condition.type_ == "Ready" && condition.status == "True")
}
