//! The sampling decision: by trace id for a root, the parent's for a child.

use std::sync::OnceLock;

use opentelemetry::trace::{SpanKind, TraceId};
use opentelemetry_sdk::trace::{Sampler, SamplingDecision, ShouldSample as _};

/// The sampler of this process.
pub(crate) static SAMPLER: OnceLock<Sampler> = OnceLock::new();

/// Whether this process would record a root with this trace ID.
pub(crate) fn samples(trace: TraceId) -> bool {
    let decide = |sampler: &Sampler| sampler.should_sample(None, trace, "", &SpanKind::Internal, &[], &[]).decision;
    SAMPLER.get().map(decide) == Some(SamplingDecision::RecordAndSample)
}

/// Samples `ratio` of all traces by their ID, so that all processes make the same decision for a trace.
pub(crate) fn sampler(ratio: f64) -> Sampler {
    let root = if ratio >= 1.0 {
        Sampler::AlwaysOn
    } else if ratio > 0.0 {
        Sampler::TraceIdRatioBased(ratio)
    } else {
        Sampler::AlwaysOff
    };
    Sampler::ParentBased(Box::new(root))
}
