//! Chooses the parent span of a sync.
//!
//! Until a Pod is first Ready, its syncs belong to the trace of the write that created it. Later events on the node,
//! such as an exit or a probe result, open a new trace with a link.

use crate::error::Error;
use crate::model::view;
use k8s_openapi::api::core::v1::{Pod, PodStatus};
use k8s_openapi::jiff::Timestamp;
use std::time::Duration;
use trireme_telemetry::attributes::{NAMESPACE, OBJECT, POD_UID, READY};
use trireme_telemetry::{Cause, Hop, Parent, SpanExt as _, TraceParent};

/// The trace state of a worker.
#[derive(Debug, Default)]
pub(super) struct Trace {
    /// A sync does not join the trace of a cause that is older than this.
    window: Duration,
    intent: Option<TraceParent>,
    intent_time: i64,
    is_unhandled: bool,
    was_ready: bool,
    open_span: Option<tracing::Span>,
}

impl Trace {
    pub(super) fn new(status: &PodStatus, window: Duration) -> Self {
        Self { window, was_ready: is_ready(status), ..Self::default() }
    }

    /// Records the cause of the Pod's newest revision.
    pub(super) fn observe_cause(&mut self, cause: &Cause) {
        let cause = cause.after_hop(Hop::Informer);
        let (newest, at) = match (cause.intent, cause.cause) {
            (Some(intent), _) => (Some(intent), cause.intent_time),
            (None, write) => (write, cause.cause_time),
        };
        if newest.is_some() && newest != self.intent {
            (self.intent, self.intent_time, self.is_unhandled) = (newest, at, true);
            self.open_span = None;
        }
    }

    /// The span of the current sync, which is opened on first use.
    pub(super) fn span(&mut self, pod: &Pod) -> tracing::Span {
        if let Some(open_span) = &self.open_span {
            return open_span.clone();
        }
        let name = format!("sync pod {}/{}", view::namespace(pod), view::name(pod));
        let age = Timestamp::now().as_nanosecond() - i128::from(self.intent_time);
        let is_recent = u128::try_from(age).is_ok_and(|age| age < self.window.as_nanos()) || age < 0;
        let joins_trace = is_recent && (self.is_unhandled || !self.was_ready);
        let (parent, links): (Parent, &[TraceParent]) = match &self.intent {
            Some(intent) if joins_trace => (Parent::Remote(*intent), &[]),
            Some(intent) => (Parent::Root, std::slice::from_ref(intent)),
            None => (Parent::Root, &[]),
        };
        let span = trireme_telemetry::span(name)
            .parent(parent)
            .links(links)
            .attribute(NAMESPACE, view::namespace(pod).to_owned())
            .attribute(OBJECT, view::name(pod).to_owned())
            .attribute(POD_UID, view::uid(pod).to_owned())
            .start();
        self.open_span = Some(span.clone());
        span
    }

    /// Records the status that is about to be reported.
    pub(super) fn observe_status(&mut self, pod: &Pod, status: &PodStatus) {
        // The first report of readiness still belongs to the original trace, since its span is open by now.
        if !self.was_ready && is_ready(status) {
            let specs = pod.spec.iter();
            let mut containers =
                specs.flat_map(|spec| spec.containers.iter().chain(spec.init_containers.iter().flatten()));
            let has_probe = containers.any(|it| it.readiness_probe.is_some() || it.startup_probe.is_some());
            self.span(pod).attribute(READY, if has_probe { "probe" } else { "start" });
            self.was_ready = true;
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

fn is_ready(status: &PodStatus) -> bool {
    status.conditions.iter().flatten().any(|condition| condition.type_ == "Ready" && condition.status == "True")
}
