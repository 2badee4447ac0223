//! The root span of a command that sends no trace context, such as `kubectl apply`.
//!
//! Its IDs follow from a digest, so that every API server gives the command's requests the same parent. One of them records
//! the span afterwards.

use std::ops::Range;
use std::time::SystemTime;

use opentelemetry::trace::{Span as _, Status, TraceId, Tracer as _};
use opentelemetry::{Context, KeyValue};

use crate::step::TRACER;
use crate::{TraceParent, detail, ids, sampling};

/// The root of the command that a digest identifies.
#[must_use]
pub fn root(digest: &[u8; 32]) -> Option<TraceParent> {
    let trace = *digest.first_chunk()?;
    let span = detail::unmarked(u64::from_be_bytes(*digest.last_chunk()?));
    TraceParent::new(trace, span.to_bytes(), sampling::samples(TraceId::from_bytes(trace)))
}

/// Records the span of a [`root`]. Empty attributes are left out.
pub fn record(
    root: TraceParent,
    name: String,
    time: Range<SystemTime>,
    attributes: impl IntoIterator<Item = (&'static str, String)>,
    error: Option<String>,
) {
    let Some(tracer) = TRACER.get() else { return };
    let attributes = attributes.into_iter().filter(|(_, value)| !value.is_empty());
    let builder = tracer.span_builder(name).with_start_time(time.start);
    let builder = builder.with_attributes(attributes.map(|(key, value)| KeyValue::new(key, value)));
    let start = || ids::with_span_id(Some(root.span_id()), || builder.start_with_context(tracer, &Context::new()));
    let mut span = ids::with_trace_id(root.trace_id(), start);
    span.set_status(error.map_or(Status::Unset, Status::error));
    span.end_with_timestamp(time.end);
}
