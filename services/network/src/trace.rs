//! Continues the trace of the write that caused a sync.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tracing::Span;
use trireme_client::Triggers;
use trireme_client::trigger::{HandledIntents, parent};

/// Traces the syncs of one loop, and remembers the intents that it has already handled.
#[derive(Debug)]
pub(crate) struct SyncTracer {
    /// A write older than this is linked to, rather than continued.
    window: Duration,
    handled: HandledIntents,
}

impl SyncTracer {
    pub(crate) fn new(window: Duration) -> Self {
        Self { window, handled: HandledIntents::default() }
    }

    /// Starts the span of a sync that `triggers` caused.
    pub(crate) fn span(&self, name: &'static str, triggers: &Triggers) -> Span {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let now = i64::try_from(now.as_nanos()).unwrap_or(i64::MAX);
        let (parent, links) = parent(triggers, &self.handled, now, self.window);
        trireme_telemetry::span(name).parent(parent).links(&links).start()
    }

    /// Records that the sync succeeded.
    pub(crate) fn record_success(&mut self, triggers: &Triggers) {
        self.handled.record(triggers);
    }
}
