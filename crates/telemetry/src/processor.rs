//! Passes each finished span to the cache, the outbox and the collector, unless it did nothing.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use opentelemetry::Context;
use opentelemetry::trace::{SpanId, Status, TraceContextExt as _};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{BatchSpanProcessor, Span, SpanData, SpanProcessor};
use parking_lot::Mutex;
use tracing_opentelemetry::OpenTelemetrySpanExt as _;

use crate::spans::Recent;
use crate::{detail, outbox};

/// The open spans that were passed to [`discard_if_idle`], and have no child yet.
static IDLE: Mutex<BTreeSet<[u8; 8]>> = Mutex::new(BTreeSet::new());
/// Spares the lock in a process that discards no spans.
static IS_DISCARDING: AtomicBool = AtomicBool::new(false);

/// Discards a new span when it ends, unless it has failed, has a child, or has given its context to a future child.
pub fn discard_if_idle(span: &tracing::Span) {
    let context = span.context();
    if context.span().is_recording() {
        IS_DISCARDING.store(true, Ordering::Relaxed);
        IDLE.lock().insert(context.span().span_context().span_id().to_bytes());
    }
}

/// Returns whether the span was idle until now.
pub(crate) fn clear_idle(id: SpanId) -> bool {
    IS_DISCARDING.load(Ordering::Relaxed) && IDLE.lock().remove(&id.to_bytes())
}

/// The processor of this process, for the spans that are exported later than they end.
pub(crate) static GLOBAL: OnceLock<Processor> = OnceLock::new();

pub(crate) fn export(span: SpanData) {
    if let Some(processor) = GLOBAL.get() {
        processor.export(span);
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Processor {
    pub(crate) recent: Recent,
    pub(crate) collector: Option<Arc<BatchSpanProcessor>>,
}

impl Processor {
    fn export(&self, span: SpanData) {
        outbox::push(&span);
        if let Some(collector) = &self.collector {
            collector.on_end(span.clone());
        }
        self.recent.on_end(span);
    }
}

impl SpanProcessor for Processor {
    fn on_start(&self, _span: &mut Span, parent: &Context) {
        clear_idle(parent.span().span_context().span_id());
    }

    fn on_end(&self, mut span: SpanData) {
        if clear_idle(span.span_context.span_id()) && !matches!(span.status, Status::Error { .. }) {
            return;
        }
        // Jaeger reports an empty span as one of negative duration.
        span.end_time = span.end_time.max(span.start_time + Duration::from_micros(1));
        if let Some(span) = detail::filter(span) {
            self.export(span);
        }
    }

    fn force_flush(&self) -> OTelSdkResult {
        self.collector.as_deref().map_or(Ok(()), BatchSpanProcessor::force_flush)
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        let Some(collector) = &self.collector else { return Ok(()) };
        crate::export::stop_retrying();
        collector.shutdown_with_timeout(timeout)
    }

    fn set_resource(&mut self, resource: &Resource) {
        outbox::set_resource(resource);
    }
}

#[cfg(test)]
mod tests {
    use opentelemetry::trace::TracerProvider as _;
    use opentelemetry_sdk::trace::SdkTracerProvider;
    use tracing_subscriber::layer::SubscriberExt as _;

    use super::*;
    use crate::{SpanExt as _, span};

    #[test]
    fn only_a_span_that_did_nothing_is_discarded() {
        let recent = Recent::new(8);
        let processor = Processor { recent: recent.clone(), collector: None };
        let provider = SdkTracerProvider::builder().with_span_processor(processor).build();
        let layer = tracing_opentelemetry::layer().with_tracer(provider.tracer("test"));
        let _subscriber = tracing::subscriber::set_default(tracing_subscriber::registry().with(layer));
        let reconcile = |name: &'static str, work: fn(&tracing::Span)| {
            let span = span(name).start();
            discard_if_idle(&span);
            span.in_scope(|| work(&span));
        };
        reconcile("idle", |_| {});
        reconcile("failed", |span| span.fail("conflict"));
        reconcile("parent", |_| drop(span("child").start()));
        reconcile("cause", |_| assert!(crate::current().is_some()));
        let names = BTreeSet::from_iter(recent.spans(None).into_iter().map(|span| span.name));
        assert_eq!(Vec::from_iter(names), ["cause", "child", "failed", "parent"]);
        assert!(IDLE.lock().is_empty());
    }
}
