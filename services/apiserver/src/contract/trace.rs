//! A request's trace context.

use std::sync::OnceLock;

use parking_lot::Mutex;
use tracing::Span;
use trireme_telemetry::{SpanExt as _, TraceParent};

/// A request's place in its trace.
#[derive(Debug, Default)]
pub(crate) struct Trace {
    own: OnceLock<(TraceParent, Origin)>,
    waiting: Mutex<Option<Span>>,
}

/// How a request joined its trace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    /// The client supplied the trace, or starts one.
    Client,
    /// A write by a component that reacts to objects, whose trigger is not known yet.
    Silent,
    /// The trace was inferred from an intent with this timestamp.
    Inferred(i64),
}

// === impl Trace ===

impl Trace {
    /// Creates a trace within an existing span.
    pub(crate) fn within(span: Option<TraceParent>) -> Self {
        let own = span.map(|span| (span, Origin::Client)).map(OnceLock::from).unwrap_or_default();
        Self { own, waiting: Mutex::default() }
    }

    /// The request's own span, which is the cause of its writes. `None` if the request is not traced, or its span is
    /// still deferred.
    pub(crate) fn own(&self) -> Option<TraceParent> {
        self.own.get().map(|(own, _)| *own)
    }

    /// Whether the request's span exists and is exported to the collector.
    pub(crate) fn is_recorded(&self) -> bool {
        self.own().is_some_and(|own| own.sampled())
    }

    /// How the request joined its trace.
    pub(crate) fn origin(&self) -> Option<Origin> {
        self.own.get().map(|(_, origin)| *origin)
    }

    /// Records that the span has its final parent.
    pub(crate) fn settle(&self, span: &Span, origin: Origin) {
        if let Some(own) = span.trace_parent() {
            let _ = self.own.set((own, origin));
        }
    }

    /// Defers opening the span until the request's object is known.
    pub(crate) fn wait(&self, span: Span) {
        *self.waiting.lock() = Some(span);
    }

    /// Takes the deferred span, if there is one.
    pub(crate) fn waited(&self) -> Option<Span> {
        self.waiting.lock().take()
    }

    /// Ends the request. A span that is still deferred gets no parent.
    pub(crate) fn close(&self) {
        if let Some(span) = self.waited() {
            self.settle(&span, Origin::Client);
        }
    }
}
