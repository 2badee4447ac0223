//! The store's spans: `kv.Txn` → `raft.propose` → `raft.replicate` → `mvcc.apply` → `bus.publish`.
//!
//! Only writes in a sampled trace have spans. The context travels in the log with the command, so every member finds
//! the parent. An election is a trace of its own.
use std::ops::Range;
use std::sync::Arc;
use std::time::SystemTime;

use tracing::Span;
use trireme_telemetry::{Hop, Kind, Step, TraceParent, detail};

/// The span of a transaction that arrived on a stream, and so has none from the gRPC layer.
pub(crate) fn txn_span(parent: &str) -> Step {
    Step::below(Hop::Store.propagate(TraceParent::parse(parent)), "kv.Txn", Kind::Server)
}

/// The span of a proposal.
pub(crate) fn propose_span() -> Step {
    Step::below(trireme_telemetry::current(), "raft.propose", Kind::Internal)
}

/// The span for replicating entries to a member. The first proposal that is traced in detail is its parent, and the
/// others are links.
pub(crate) fn replicate_span<'a>(peer: &str, parents: impl Iterator<Item = &'a Arc<str>>) -> Span {
    let (compact, detailed): (Vec<_>, Vec<_>) =
        parents.filter_map(|p| TraceParent::parse(p)).partition(|p| detail::is_compact(p.span_id()));
    let Some(first) = detailed.first().or(compact.first()).copied() else { return Span::none() };
    let links = Vec::from_iter(detailed.into_iter().skip(1).take(16));
    let span = trireme_telemetry::span("raft.replicate").detail_of(first).kind(Kind::Client);
    span.links(&links).attribute("peer", peer.to_owned()).start()
}

/// The span for applying one command.
pub(crate) fn apply_span(parent: &str) -> Step {
    Step::below(TraceParent::parse(parent), "mvcc.apply", Kind::Internal)
}

/// Records an election that this member has won. It knows no old leader if it has seen none since it started.
pub(crate) fn record_election(time: Range<SystemTime>, term: u64, old_leader: Option<&str>, new_leader: &str) {
    let mut span = trireme_telemetry::span("raft.election")
        .attribute("raft.term", i64::try_from(term).unwrap_or(i64::MAX))
        .attribute("raft.leader.new", new_leader.to_owned());
    if let Some(old_leader) = old_leader {
        span = span.attribute("raft.leader.old", old_leader.to_owned());
    }
    span.record_root(time);
}

/// A span's traceparent; empty if it is not sampled.
pub(crate) fn traceparent_of(span: &Step) -> Arc<str> {
    span.trace_parent().map_or_else(Arc::default, |p| p.to_string().into())
}
