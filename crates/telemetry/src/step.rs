//! Spans that are created only when they end, and only if they took long enough to be of interest.

use std::sync::OnceLock;
use std::time::{Duration, Instant, SystemTime};

use opentelemetry::Context;
use opentelemetry::trace::{Span as _, TraceContextExt as _, Tracer as _};
use opentelemetry_sdk::trace::SdkTracer;

use crate::{TraceParent, detail, ids};

pub(crate) static TRACER: OnceLock<SdkTracer> = OnceLock::new();

/// Times a step until it is dropped. A fast one costs only two readings of the clock.
///
/// Its span has no ID while it runs, so spans that start meanwhile are its siblings, not its children.
#[derive(Debug)]
#[must_use = "the step ends when this is dropped"]
pub struct Step {
    name: &'static str,
    parent: TraceParent,
    min_duration: Duration,
    started: Instant,
}

impl Step {
    /// Starts a step, which becomes a span if it takes at least `min_duration`.
    pub fn start(name: &'static str, parent: TraceParent, min_duration: Duration) -> Self {
        Self { name, parent, min_duration, started: Instant::now() }
    }

    fn record(&self, tracer: &SdkTracer, duration: Duration) {
        if duration >= self.min_duration {
            let (end, parent) = (SystemTime::now(), Context::new().with_remote_span_context(self.parent.to_context()));
            let span = tracer.span_builder(self.name).with_start_time(end - duration);
            ids::with_span_id(detail::child_id(self.parent), || span.start_with_context(tracer, &parent))
                .end_with_timestamp(end);
        }
    }
}

impl Drop for Step {
    fn drop(&mut self) {
        if let Some(tracer) = TRACER.get() {
            self.record(tracer, self.started.elapsed());
        }
    }
}

#[cfg(test)]
mod tests {
    use opentelemetry::trace::TracerProvider as _;
    use opentelemetry_sdk::trace::SdkTracerProvider;

    use super::*;
    use crate::spans::Recent;

    #[test]
    fn only_slow_steps_of_sampled_traces_have_spans() {
        let recent = Recent::new(8);
        let provider = SdkTracerProvider::builder().with_span_processor(recent.clone()).build();
        for (name, is_sampled, micros) in [("fast", true, 999), ("slow", true, 1000), ("unsampled", false, 1000)] {
            let parent = TraceParent::new([1; 16], [2; 8], is_sampled).unwrap();
            let step = Step::start(name, parent, Duration::from_millis(1));
            step.record(&provider.tracer("test"), Duration::from_micros(micros));
        }
        let [span] = &recent.spans(None)[..] else { panic!("{:?}", recent.spans(None)) };
        assert_eq!((span.name.as_str(), span.duration_micros), ("slow", 1000));
        assert_eq!((&span.trace_id, &span.parent_span_id), (&"01".repeat(16), &Some("02".repeat(8))));
    }
}
