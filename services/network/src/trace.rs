//! Continues the trace of the write that caused a sync.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tracing::Span;
use trireme_client::Wakes;
use trireme_client::wake::{Reacted, parent};

/// The writes that a sync loop has already reacted to.
#[derive(Debug)]
pub(crate) struct Reactions {
    /// A write older than this is linked to, rather than continued.
    window: Duration,
    reacted: Reacted,
}

impl Reactions {
    pub(crate) fn new(window: Duration) -> Self {
        Self { window, reacted: Reacted::default() }
    }

    /// Starts the span of a sync that `wakes` caused.
    pub(crate) fn span(&self, name: &'static str, wakes: &Wakes) -> Span {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let now = i64::try_from(now.as_nanos()).unwrap_or(i64::MAX);
        let (parent, links) = parent(wakes, &self.reacted, now, self.window);
        trireme_telemetry::span(name).parent(parent).links(&links).start()
    }

    /// Records that the sync succeeded.
    pub(crate) fn record(&mut self, wakes: &Wakes) {
        self.reacted.note(wakes);
    }
}
