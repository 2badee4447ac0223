//! Names the actor in the spans that it starts, and records long waits in its mailbox.

use std::sync::Arc;
use std::time::Instant;

use opentelemetry::KeyValue;

use crate::{Kind, SpanExt as _, Step};

/// The span attribute with the kind of actor, which is also the `actor` label of its metrics.
pub const ATTRIBUTE: &str = "trireme.actor";

tokio::task_local! {
    static CURRENT: Arc<str>;
}

/// Runs an actor's future. The spans that start while it is polled have [`ATTRIBUTE`].
pub fn scope<F: Future>(kind: &str, actor: F) -> impl Future<Output = F::Output> + use<F> {
    CURRENT.scope(Arc::from(kind), actor)
}

/// Adds a span below the sender's, for a message that has waited in the current actor's mailbox until now.
pub fn record_mailbox_wait(sender: &tracing::Span, queued_at: Instant) {
    let mut wait = Step::below(sender.trace_parent(), "mailbox wait", Kind::Internal);
    wait.started = queued_at;
    if let Some(actor) = attribute() {
        wait.attribute(ATTRIBUTE, actor.value);
    }
}

/// The attribute of the current actor, if the caller runs in one.
pub(crate) fn attribute() -> Option<KeyValue> {
    CURRENT.try_with(|kind| KeyValue::new(ATTRIBUTE, Arc::clone(kind))).ok()
}
