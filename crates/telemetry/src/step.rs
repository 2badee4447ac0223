//! Spans that are built only when they are exported, which most inner spans of a write never are.

use std::sync::OnceLock;
use std::time::{Duration, Instant, SystemTime};

use opentelemetry::trace::{Span as _, SpanId, Status, TraceContextExt as _, Tracer as _};
use opentelemetry::{Context, KeyValue, Value};
use opentelemetry_sdk::trace::SdkTracer;

use crate::{Kind, TraceParent, detail, ids};

pub(crate) static TRACER: OnceLock<SdkTracer> = OnceLock::new();

tokio::task_local! {
    static CURRENT: Option<TraceParent>;
}

/// Times a step until it is dropped. Unless it is exported, it costs little more than reading the clock.
#[derive(Debug)]
#[must_use = "the step ends when this is dropped"]
pub struct Step {
    /// `None` if the trace is not recorded.
    record: Option<Record>,
    min_duration: Duration,
    pub(crate) started: Instant,
}

/// What is needed to build a step's span.
#[derive(Debug)]
pub(crate) struct Record {
    name: &'static str,
    kind: Kind,
    parent: TraceParent,
    pub(crate) id: SpanId,
    attributes: Vec<KeyValue>,
    status: Status,
    end: SystemTime,
    duration: Duration,
}

/// The step in whose [`Step::scope`] the caller runs.
pub(crate) fn current() -> Option<TraceParent> {
    CURRENT.try_with(|step| *step).ok().flatten()
}

impl Step {
    /// Starts a step, which becomes a span if it takes at least `min_duration`. It must therefore have no children.
    pub fn start(name: &'static str, parent: TraceParent, min_duration: Duration) -> Self {
        let mut step = Self::below(Some(parent), name, Kind::Internal);
        step.min_duration = min_duration;
        step
    }

    /// Starts a step that becomes a span however short it is, if its parent is sampled. Below a compact write, it is
    /// one of that write's [`detail`]s.
    pub fn below(parent: Option<TraceParent>, name: &'static str, kind: Kind) -> Self {
        let record = parent.filter(TraceParent::sampled).map(|parent| Record {
            name,
            kind,
            parent,
            id: detail::child_id(parent).unwrap_or_else(|| detail::unmarked(rand::random())),
            attributes: Vec::new(),
            status: Status::Unset,
            end: SystemTime::UNIX_EPOCH,
            duration: Duration::ZERO,
        });
        Self { record, min_duration: Duration::ZERO, started: Instant::now() }
    }

    /// The step's context, for use as a parent.
    #[must_use]
    pub fn trace_parent(&self) -> Option<TraceParent> {
        let Record { parent, id, .. } = self.record.as_ref()?;
        TraceParent::new(parent.trace_id().to_bytes(), id.to_bytes(), true)
    }

    /// Runs a future with this step as the result of [`current`](crate::current), even inside that future's spans.
    pub fn scope<F: Future>(&self, future: F) -> impl Future<Output = F::Output> + use<F> {
        CURRENT.scope(self.trace_parent(), future)
    }

    /// Sets an attribute.
    pub fn attribute(&mut self, key: &'static str, value: impl Into<Value>) {
        if let Some(record) = &mut self.record {
            record.attributes.push(KeyValue::new(key, value));
        }
    }

    /// Marks the step as failed.
    pub fn fail(&mut self, reason: impl std::fmt::Display) {
        if let Some(record) = &mut self.record {
            record.status = Status::error(reason.to_string());
        }
    }

    fn finish(&mut self, tracer: &SdkTracer, duration: Duration) {
        if let Some(record) = self.record.take_if(|_| duration >= self.min_duration)
            && let Some(record) = detail::filter_step(Record { end: SystemTime::now(), duration, ..record })
        {
            record.export(tracer);
        }
    }
}

impl Drop for Step {
    fn drop(&mut self) {
        if let Some(tracer) = TRACER.get().filter(|_| self.record.is_some()) {
            self.finish(tracer, self.started.elapsed());
        }
    }
}

impl Record {
    pub(crate) fn export(self, tracer: &SdkTracer) {
        let parent = Context::new().with_remote_span_context(self.parent.to_context());
        let builder = tracer.span_builder(self.name).with_kind(self.kind.to_otel()).with_attributes(self.attributes);
        let builder = builder.with_start_time(self.end - self.duration);
        let mut span = ids::with_span_id(Some(self.id), || builder.start_with_context(tracer, &parent));
        span.set_status(self.status);
        span.end_with_timestamp(self.end);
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
            let mut step = Step::start(name, parent, Duration::from_millis(1));
            step.finish(&provider.tracer("test"), Duration::from_micros(micros));
        }
        let [span] = &recent.spans(None)[..] else { panic!("{:?}", recent.spans(None)) };
        assert_eq!((span.name.as_str(), span.duration_micros), ("slow", 1000));
        assert_eq!((&span.trace_id, &span.parent_span_id), (&"01".repeat(16), &Some("02".repeat(8))));
    }
}
