//! Random span and trace IDs. The caller can choose those of one span.

use std::cell::Cell;

use opentelemetry::trace::{SpanId, TraceId};
use opentelemetry_sdk::trace::IdGenerator;

thread_local! {
    /// The trace id of the root span that this thread is building, if it was given one.
    static NEXT_TRACE_ID: Cell<Option<TraceId>> = const { Cell::new(None) };
    static NEXT_SPAN_ID: Cell<Option<SpanId>> = const { Cell::new(None) };
}

/// Generates random IDs, unless [`with_trace_id`] or [`with_span_id`] overrides one.
#[derive(Debug, Default)]
pub(crate) struct IdSource;

impl IdGenerator for IdSource {
    fn new_trace_id(&self) -> TraceId {
        NEXT_TRACE_ID.take().unwrap_or_else(|| TraceId::from(rand::random::<u128>().max(1)))
    }

    fn new_span_id(&self) -> SpanId {
        NEXT_SPAN_ID.take().unwrap_or_else(|| crate::detail::unmarked(rand::random()))
    }
}

/// Runs `build`, which builds one root span on this thread; that root gets `trace_id`.
pub(crate) fn with_trace_id<T>(trace_id: TraceId, build: impl FnOnce() -> T) -> T {
    NEXT_TRACE_ID.set((trace_id != TraceId::INVALID).then_some(trace_id));
    let result = build();
    NEXT_TRACE_ID.set(None);
    result
}

/// Runs `build`, which builds one span on this thread; that span gets `span_id`, if there is one.
pub(crate) fn with_span_id<T>(span_id: Option<SpanId>, build: impl FnOnce() -> T) -> T {
    NEXT_SPAN_ID.set(span_id);
    let result = build();
    NEXT_SPAN_ID.set(None);
    result
}
