//! A request's trace context.

use std::sync::{OnceLock, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tracing::Span;
use trireme_telemetry::{Kind, SpanExt as _, Step, TraceParent, detail};

/// Spans for faster steps would double a write's spans, and explain nothing.
const SLOW_STEP: Duration = Duration::from_millis(1);

/// A request's trace context.
#[derive(Debug, Default)]
pub(crate) struct Trace {
    resolved: OnceLock<(TraceParent, Origin)>,
    deferred: Mutex<Option<Span>>,
    /// Whether fast steps have spans too.
    pub(crate) is_detailed: bool,
    /// Whether the inner spans are exported only if the request is slow or fails.
    pub(crate) is_compact: bool,
    /// The root span of the user's command that has sent the request.
    pub(crate) command: OnceLock<TraceParent>,
    /// The `traceparent` of a controller that may not choose its trace.
    pub(crate) untrusted_parent: OnceLock<TraceParent>,
}

/// What a request reveals of the kubectl or Helm command that has sent it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Command {
    /// As in `kubectl apply`. Helm does not name its subcommand.
    pub(crate) name: String,
    /// It dangles once the connection has closed.
    pub(crate) connection: Weak<()>,
}

impl Command {
    pub(crate) const HELM: &str = "helm";
}

/// How a request joined its trace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    /// The client supplied the trace, or starts one.
    Client,
    /// A write by a component that reacts to objects, whose trigger is not known yet.
    Unattributed,
    /// The trace was inferred from an intent with this timestamp.
    Inferred(i64),
}

// === impl Trace ===

impl Trace {
    /// Creates a trace within an existing span.
    pub(crate) fn within(span: Option<TraceParent>) -> Self {
        let resolved = span.map(|span| (span, Origin::Client)).map(OnceLock::from).unwrap_or_default();
        Self { resolved, ..Self::default() }
    }

    /// The request's own span, which is the cause of its writes. `None` if the request is not traced, or its span is
    /// still deferred.
    pub(crate) fn trace_parent(&self) -> Option<TraceParent> {
        self.resolved.get().map(|(parent, _)| *parent)
    }

    /// Whether the request's span exists and is exported to the collector.
    pub(crate) fn is_recorded(&self) -> bool {
        self.trace_parent().is_some_and(|parent| parent.sampled())
    }

    /// Starts a step of the request, such as authorization. `None` if the trace is not recorded.
    pub(crate) fn step(&self, name: &'static str) -> Option<Step> {
        let parent = self.trace_parent().filter(TraceParent::sampled)?;
        Some(Step::start(name, parent, self.min_step_duration()))
    }

    /// Like [`Self::step`], for a step that has children or attributes.
    pub(crate) fn detail(&self, name: &'static str) -> Step {
        Step::below(self.trace_parent(), name, Kind::Internal)
    }

    /// How long a step must take to get a span.
    pub(crate) fn min_step_duration(&self) -> Duration {
        if self.is_detailed { Duration::ZERO } else { SLOW_STEP }
    }

    /// How the request joined its trace.
    pub(crate) fn origin(&self) -> Option<Origin> {
        self.resolved.get().map(|(_, origin)| *origin)
    }

    /// Records that the span has its final parent.
    pub(crate) fn set_span(&self, span: &Span, origin: Origin) {
        let parent = if self.is_compact { detail::compact(|| span.trace_parent()) } else { span.trace_parent() };
        if let Some(parent) = parent {
            let _ = self.resolved.set((parent, origin));
        }
    }

    /// Defers opening the span until the request's object is known.
    pub(crate) fn defer(&self, span: Span) {
        *self.deferred.lock() = Some(span);
    }

    /// Takes the deferred span, if there is one.
    pub(crate) fn take_deferred(&self) -> Option<Span> {
        self.deferred.lock().take()
    }

    /// Ends the request. A span that is still deferred gets no parent.
    pub(crate) fn close(&self) {
        if let Some(span) = self.take_deferred() {
            self.set_span(&span, Origin::Client);
        }
    }
}
