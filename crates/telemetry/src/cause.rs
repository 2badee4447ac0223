//! The trace context that is stored with a revision.

use serde::{Deserialize, Serialize};

use crate::{Hop, TraceParent};

/// The trace context of a write, stored with its revision and forwarded with its watch event.
///
/// The *cause* is the span that wrote this version. The *intent* is the span that last changed more than the status; a
/// write of the status or managed fields copies it from the previous version. A span that reacts to the write is a
/// child of the intent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Cause {
    /// The span of the write itself.
    pub cause: Option<TraceParent>,
    /// The span of the latest write that changed the desired state.
    pub intent: Option<TraceParent>,
    /// The time of the cause's write by the API server's clock, in nanoseconds since the epoch.
    pub cause_time: i64,
    /// The time of the intent's write by the API server's clock, in nanoseconds since the epoch.
    pub intent_time: i64,
    /// The writer sent no trace context, so the API server used the intent of the object or its owner.
    pub inferred: bool,
}

impl Cause {
    /// A write by `span` at `time` (nanoseconds since the epoch) that is its own intent.
    #[must_use]
    pub fn intent(span: TraceParent, time: i64) -> Self {
        Self { cause: Some(span), intent: Some(span), cause_time: time, intent_time: time, inferred: false }
    }

    /// Whether it holds no trace context.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.cause.is_none() && self.intent.is_none()
    }

    /// This cause as it arrives after `hop`: unchanged, or empty when a test has cut that hop.
    #[must_use]
    pub fn after_hop(self, hop: Hop) -> Self {
        if hop.is_cut() { Self::default() } else { self }
    }
}
