//! The store's spans: `kv.Txn` → `raft.propose` → `raft.replicate` → `mvcc.apply` → `bus.publish`.
//!
//! Only writes in a sampled trace have spans. The context travels in the log with the command, so every member finds
//! the parent.
use std::sync::Arc;

use tracing::Span;
use trireme_telemetry::{Hop, Kind, Parent, SpanExt as _, TraceParent};

/// The span of a transaction that arrived on a stream, and so has none from the gRPC layer.
pub(crate) fn txn_span(parent: &str) -> Span {
    let Some(parent) = Hop::Store.propagate(TraceParent::parse(parent)) else { return Span::none() };
    trireme_telemetry::span("kv.Txn").parent(Parent::Remote(parent)).kind(Kind::Server).start()
}

/// Returns a proposal's span and its traceparent. Both are empty if the caller's trace is not sampled.
pub(crate) fn propose_span() -> (Span, Arc<str>) {
    if !trireme_telemetry::current().is_some_and(|caller| caller.sampled()) {
        return (Span::none(), Arc::default());
    }
    let span = trireme_telemetry::start("raft.propose", Parent::Current, &[]);
    let traceparent = traceparent_of(&span);
    (span, traceparent)
}

/// The span for replicating entries to a member. The first traced proposal is its parent, and the others are links.
pub(crate) fn replicate_span<'a>(peer: &str, parents: impl Iterator<Item = &'a Arc<str>>) -> Span {
    let mut parents = parents.filter_map(|p| TraceParent::parse(p));
    let Some(first) = parents.next() else { return Span::none() };
    let links: Vec<_> = parents.take(16).collect();
    let span = trireme_telemetry::span("raft.replicate").parent(Parent::Remote(first)).kind(Kind::Client);
    span.links(&links).attribute("peer", peer.to_owned()).start()
}

/// The span for applying one command.
pub(crate) fn apply_span(parent: &str) -> Span {
    TraceParent::parse(parent)
        .map_or_else(Span::none, |parent| trireme_telemetry::start("mvcc.apply", Parent::Remote(parent), &[]))
}

/// A span's traceparent; empty if it is not sampled.
pub(crate) fn traceparent_of(span: &Span) -> Arc<str> {
    span.trace_parent().map_or_else(Arc::default, |p| p.to_string().into())
}
