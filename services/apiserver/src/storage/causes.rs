//! The encoding of the trace context that is stored with a revision.

use trireme_proto::resources::v1 as resources;
use trireme_proto::store::v1 as store;
use trireme_telemetry::{Cause, TraceParent};

/// Converts a cause from the store's form. Returns `None` if the store has none.
pub(crate) fn from_store(cause: &store::Cause) -> Option<Cause> {
    let parsed = Cause {
        cause: TraceParent::parse(&cause.cause),
        intent: TraceParent::parse(&cause.intent),
        cause_time: cause.cause_unix_nanos,
        intent_time: cause.intent_unix_nanos,
        inferred: cause.inferred,
    };
    (!parsed.is_empty()).then_some(parsed)
}

/// Converts a cause to the store's form. An untraced write still carries its time, `now`, by which its writer
/// recognizes it.
pub(crate) fn to_store(cause: Option<Cause>, fence: Option<&resources::Fence>, now: i64) -> store::Cause {
    let text = |parent: Option<TraceParent>| parent.map(|p| p.to_string()).unwrap_or_default();
    let cause = cause.unwrap_or(Cause { cause_time: now, ..Cause::default() });
    store::Cause {
        cause: text(cause.cause),
        intent: text(cause.intent),
        cause_unix_nanos: cause.cause_time,
        intent_unix_nanos: cause.intent_time,
        inferred: cause.inferred,
        fence: fence.map(|fence| store::Fence {
            controller: fence.controller.clone(),
            key: fence.key.clone(),
            shard: fence.shard,
            epoch: fence.epoch,
            claim: fence.claim.clone(),
        }),
    }
}

/// Converts a cause to the gRPC endpoint's form.
pub(crate) fn to_grpc(cause: &Cause) -> resources::Cause {
    let text = |parent: Option<TraceParent>| parent.map(|p| p.to_string()).unwrap_or_default();
    resources::Cause {
        cause: text(cause.cause),
        intent: text(cause.intent),
        cause_unix_nanos: cause.cause_time,
        intent_unix_nanos: cause.intent_time,
        inferred: cause.inferred,
    }
}
