//! Traces, metrics and logs, and the propagation of trace context between services.
//!
//! - [`init`] exports `tracing` spans over OTLP, writes logs to standard error as text or JSON with the current span's
//!   IDs, and collects Prometheus metrics. Without a collector, spans still get IDs and propagate.
//! - [`TraceParent`] is W3C's `traceparent`, and [`Cause`] is the trace context stored with a revision.
//! - [`start`] and [`span`] open a span under an explicit parent: the current span, a remote one, none, or the root of
//!   a given trace.
//! - [`span_about`] names a span after the workload of its object.
//! - [`command`] gives all requests of one `kubectl` command a common root.
//! - [`detail`] holds back the inner spans of routine writes.
//! - A [`Step`] gets a span only if it is slow.
//! - A [`wait::Wait`] records why, and for how long, a component cannot proceed with an object.
//! - [`attributes`] has the attribute names.
//! - [`grpc`] and [`http`] are the middleware. Tests can disable each [`Hop`] with `TRIREME_TRACE_CUT` to show that it
//!   is needed.
//! - [`spans::Recent`] holds the latest spans for `/debug/spans`, and [`metrics_text`] renders `/metrics`.
//! - [`outbox`] holds those that wait for the recorder.
//!
//! Invariants:
//! - The sampling decision is made at a trace's root, and children follow it.
//! - Spans are exported from a separate thread through a bounded queue that drops when full, so callers never wait.
//! - Correctness does not depend on this crate: a process that never calls [`init`] behaves the same.

pub mod actor;
pub mod attributes;
mod cause;
pub mod command;
pub mod detail;
mod environment;
mod export;
pub mod grpc;
mod hop;
pub mod http;
mod ids;
mod init;
mod logs;
mod names;
pub mod outbox;
mod parent;
mod processor;
mod prometheus;
mod sampling;
mod span;
pub mod spans;
mod step;
pub mod wait;

pub use cause::Cause;
pub use hop::Hop;
pub use init::{Error, Guard, LogFormat, Settings, init};
pub use names::span_about;
pub use opentelemetry::trace::{SpanId, TraceId};
pub use parent::{InvalidTraceParent, TraceParent};
pub use processor::discard_if_idle;
pub use prometheus::metrics_text;
pub use span::{Builder, Kind, Parent, SpanExt, current, span, start};
pub use step::Step;
