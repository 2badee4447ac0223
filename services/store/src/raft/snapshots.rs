//! Decides when to take a snapshot, and how much of the log to purge or evict from memory.
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;

use super::{Inner, Node};

/// The minimum size in bytes of the log entries between snapshots.
const MIN_SNAPSHOT_LOG_BYTES: usize = 4 << 20;
/// The bytes and number of entries retained after a snapshot, for slightly lagging members.
const RETAINED_BYTES: usize = 1 << 20;
const RETAINED_ENTRIES: usize = 1000;
/// The bytes of applied entries that stay in memory. A member that lags further is served from the log's files.
const MAX_CACHED_BYTES: usize = 8 << 20;

impl Node {
    /// Triggers snapshots, and purges entries that a snapshot covers.
    pub(super) async fn compact_log(self) {
        let mut ticks = tokio::time::interval(Duration::from_secs(1));
        let Inner { log, raft, settings, .. } = &*self.0;
        loop {
            ticks.tick().await;
            log.evict(self.view().applied_index, MAX_CACHED_BYTES);
            let (snapshot_index, purged) = {
                let metrics = raft.metrics();
                let m = metrics.borrow_watched();
                (m.snapshot.map_or(0, |id| id.index), m.purged.map_or(0, |id| id.index))
            };
            let (bytes, entries) = log.size_after(snapshot_index);
            if is_due(bytes, entries > settings.snapshot_entries, self.view().state.size())
                && let Err(error) = raft.trigger().snapshot().await
            {
                tracing::warn!(%error, "failed to create a snapshot");
            }
            // Under heavy writes a snapshot is due at every tick, and the log must still be purged.
            if let Some(upto) =
                log.last_purgeable_index(RETAINED_BYTES, RETAINED_ENTRIES).map(|upto| upto.min(snapshot_index))
                && upto > purged
                && let Err(error) = raft.trigger().purge_log(upto).await
            {
                tracing::warn!(%error, "failed to purge the log");
            }
        }
    }
}

/// Whether the log since the last snapshot justifies a new one. A snapshot writes the whole state, so it is never due
/// before the log has half of that size, which keeps the work proportional to the writes.
fn is_due(log_bytes: usize, has_many_entries: bool, state_bytes: usize) -> bool {
    log_bytes > if has_many_entries { state_bytes / 2 } else { state_bytes.max(MIN_SNAPSHOT_LOG_BYTES) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_small_entries_do_not_rewrite_a_large_state() {
        assert!(!is_due(20 << 20, true, 1 << 30));
        assert!(is_due(600 << 20, true, 1 << 30) && !is_due(600 << 20, false, 1 << 30));
        assert!(is_due(1000, true, 1000) && !is_due(MIN_SNAPSHOT_LOG_BYTES, false, 1000));
    }
}
