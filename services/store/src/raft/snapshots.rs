//! Decides when to take a snapshot, and how much of the log to purge.
use std::time::Duration;

use super::{Inner, Node};

/// The minimum size in bytes of the log entries between snapshots.
const SNAPSHOT_BYTES: usize = 4 << 20;
/// The bytes and number of entries retained after a snapshot, for slightly lagging members.
const RETAINED_BYTES: usize = 1 << 20;
const RETAINED_ENTRIES: usize = 1000;

impl Node {
    /// Triggers a snapshot when the log since the last one outgrows the state, and purges entries that a snapshot
    /// covers.
    pub(super) async fn keep_log_short(self) {
        let mut ticks = tokio::time::interval(Duration::from_secs(1));
        let Inner { log, raft, settings, .. } = &*self.0;
        loop {
            ticks.tick().await;
            let (saved, purged) = {
                let metrics = raft.metrics();
                let m = metrics.borrow();
                (m.snapshot.map_or(0, |id| id.index), m.purged.map_or(0, |id| id.index))
            };
            let (bytes, entries) = log.size_after(saved);
            if bytes > SNAPSHOT_BYTES.max(self.view().state.size()) || entries > settings.snapshot_entries {
                if let Err(error) = raft.trigger().snapshot().await {
                    tracing::warn!(%error, "failed to create a snapshot");
                }
            } else if let Some(upto) = log.purgeable(RETAINED_BYTES, RETAINED_ENTRIES).map(|upto| upto.min(saved))
                && upto > purged
                && let Err(error) = raft.trigger().purge_log(upto).await
            {
                tracing::warn!(%error, "failed to truncate the log");
            }
        }
    }
}
