//! The last finished spans of this process, for `/debug/spans`.

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use opentelemetry::Context;
use opentelemetry::trace::{SpanId, SpanKind, Status};
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{Span, SpanData, SpanProcessor};
use parking_lot::Mutex;
use serde::Serialize;

use crate::TraceParent;

/// The number of root spans to retain, and the number of other spans.
const CAPACITY: usize = 512;

/// A finished span.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Finished {
    /// The trace ID.
    pub trace_id: String,
    /// The span ID.
    pub span_id: String,
    /// The parent's span ID; absent for a root.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parent_span_id: Option<String>,
    /// The span's name.
    pub name: String,
    /// `internal`, `server`, `client`, `producer` or `consumer`.
    pub kind: &'static str,
    /// Start, in nanoseconds since the epoch.
    pub start_unix_nanos: u64,
    /// Duration in microseconds.
    pub duration_micros: u64,
    /// The error message, if the span failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The span's attributes.
    #[serde(skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    pub attributes: std::collections::BTreeMap<String, String>,
    /// The spans it links to.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub links: Vec<TraceParent>,
}

/// The most recent finished spans. Clones share them. Spans that start a trace have their own buffer: in a large trace
/// they would be evicted first, although they give the others their context.
#[derive(Clone, Debug)]
pub struct Recent {
    rings: Arc<Mutex<Rings>>,
    capacity: usize,
}

#[derive(Debug, Default)]
struct Rings {
    roots: VecDeque<SpanData>,
    others: VecDeque<SpanData>,
}

impl Recent {
    /// Holds up to `capacity` spans that start a trace, and as many others.
    #[must_use]
    pub fn new(capacity: usize) -> Self {
        Self { rings: Arc::default(), capacity }
    }

    /// This process's instance.
    pub fn global() -> &'static Self {
        static RECENT: OnceLock<Recent> = OnceLock::new();
        RECENT.get_or_init(|| Self::new(CAPACITY))
    }

    /// The spans in start order, optionally only those of `trace_id` (hexadecimal).
    #[must_use]
    pub fn spans(&self, trace_id: Option<&str>) -> Vec<Finished> {
        let mut finished: Vec<SpanData> = {
            let rings = self.rings.lock();
            rings.roots.iter().chain(&rings.others).cloned().collect()
        };
        finished.sort_by_key(|span| span.start_time);
        finished.into_iter().map(Finished::from).filter(|span| trace_id.is_none_or(|id| span.trace_id == id)).collect()
    }

    fn push(&self, span: SpanData) {
        let mut rings = self.rings.lock();
        let is_root = span.parent_span_id == SpanId::INVALID
            || span.attributes.iter().any(|it| it.key.as_str() == crate::attributes::PART_OF);
        let ring = if is_root { &mut rings.roots } else { &mut rings.others };
        if ring.len() >= self.capacity {
            ring.pop_front();
        }
        ring.push_back(span);
    }
}

// === impl SpanProcessor ===

impl SpanProcessor for Recent {
    fn on_start(&self, _span: &mut Span, _context: &Context) {}

    fn on_end(&self, span: SpanData) {
        self.push(span);
    }

    fn force_flush(&self) -> OTelSdkResult {
        Ok(())
    }

    fn shutdown_with_timeout(&self, _timeout: Duration) -> OTelSdkResult {
        Ok(())
    }
}

// === impl Finished ===

impl From<SpanData> for Finished {
    fn from(span: SpanData) -> Self {
        let since_epoch = |time: SystemTime| time.duration_since(UNIX_EPOCH).unwrap_or_default();
        Self {
            trace_id: span.span_context.trace_id().to_string(),
            span_id: span.span_context.span_id().to_string(),
            parent_span_id: (span.parent_span_id != SpanId::INVALID).then(|| span.parent_span_id.to_string()),
            name: span.name.into_owned(),
            kind: match span.span_kind {
                SpanKind::Server => "server",
                SpanKind::Client => "client",
                SpanKind::Producer => "producer",
                SpanKind::Consumer => "consumer",
                SpanKind::Internal => "internal",
            },
            start_unix_nanos: u64::try_from(since_epoch(span.start_time).as_nanos()).unwrap_or(u64::MAX),
            duration_micros: u64::try_from(
                span.end_time.duration_since(span.start_time).unwrap_or_default().as_micros(),
            )
            .unwrap_or(u64::MAX),
            error: match span.status {
                Status::Error { description } => Some(description.into_owned()),
                _ => None,
            },
            attributes: span.attributes.into_iter().map(|a| (a.key.to_string(), a.value.to_string())).collect(),
            links: span.links.links.iter().filter_map(|link| TraceParent::from_context(&link.span_context)).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use opentelemetry::trace::{Span as _, TraceContextExt as _, Tracer as _, TracerProvider as _};
    use opentelemetry_sdk::trace::SdkTracerProvider;

    use super::*;

    #[test]
    fn the_root_of_a_large_trace_is_retained() {
        let recent = Recent::new(4);
        let provider = SdkTracerProvider::builder().with_span_processor(recent.clone()).build();
        let tracer = provider.tracer("test");
        let context = Context::current_with_span(tracer.start("request"));
        for _ in 0..10 {
            tracer.start_with_context("sync", &context).end();
        }
        context.span().end();
        for _ in 0..10 {
            tracer.start_with_context("sync", &context).end();
        }
        let names: Vec<String> = recent.spans(None).into_iter().map(|span| span.name).collect();
        assert_eq!(names, ["request", "sync", "sync", "sync", "sync"]);
    }
}
