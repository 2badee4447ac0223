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

/// How a request came into its trace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    /// The client brought the trace, or begins one.
    Client,
    /// It is a write by somebody who reacts to objects, and nothing is known yet of what to.
    Silent,
    /// It was inferred, from an intent of this time.
    Inferred(i64),
}

// === impl Trace ===

impl Trace {
    /// Within a span that is there already.
    pub(crate) fn within(span: Option<TraceParent>) -> Self {
        let own = span.map(|span| (span, Origin::Client)).map(OnceLock::from).unwrap_or_default();
        Self { own, waiting: Mutex::default() }
    }

    /// The request's own span, the cause of what it writes. None where the request is not traced, and as long as its span
    /// waits.
    pub(crate) fn own(&self) -> Option<TraceParent> {
        self.own.get().map(|(own, _)| *own)
    }

    /// Whether the request's span is there and goes to the collector.
    pub(crate) fn is_recorded(&self) -> bool {
        self.own().is_some_and(|own| own.sampled())
    }

    /// How it came into its trace.
    pub(crate) fn origin(&self) -> Option<Origin> {
        self.own.get().map(|(_, origin)| *origin)
    }

    /// The span has the parent it will have.
    pub(crate) fn settle(&self, span: &Span, origin: Origin) {
        if let Some(own) = span.trace_parent() {
            let _ = self.own.set((own, origin));
        }
    }

    /// The span is opened once the request's object is known.
    pub(crate) fn wait(&self, span: Span) {
        *self.waiting.lock() = Some(span);
    }

    /// The span that waits, if one does. It does no longer.
    pub(crate) fn waited(&self) -> Option<Span> {
        self.waiting.lock().take()
    }

    /// The request is over: a span that still waits has no parent.
    pub(crate) fn close(&self) {
        if let Some(span) = self.waited() {
            self.settle(&span, Origin::Client);
        }
    }
}
