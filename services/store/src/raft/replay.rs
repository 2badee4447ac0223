//! Rebuilds a stopped member's state from its files, without Raft and without changing them.
use std::path::Path;

use openraft::{EntryPayload, LogIdOptionExt as _};

use super::snapshot_store::SnapshotStore;
use super::wal::Wal;
use super::{execute, seed};
use crate::error::Result;
use crate::mvcc::State;

/// Returns the state after the last entry of the log, or `None` if the directory has no data.
///
/// Entries that the member does not know to be committed are applied too, since a leader may have acknowledged them.
pub(crate) fn replay(dir: &Path, cluster_id: u64) -> Result<Option<State>> {
    let wal_dir = dir.join("wal");
    if seed::exists(dir) {
        return seed::read(dir, &Wal::read(&wal_dir, None, &[])?).map(Some);
    }
    let (mut state, meta, damaged) = SnapshotStore::new(&dir.join("snap"), cluster_id).load_newest()?;
    let log = Wal::read(&wal_dir, meta.last_log_id, &damaged)?;
    let mut has_data = meta.last_log_id.is_some();
    for entry in log.entries.into_iter().filter(|entry| entry.log_id.index >= meta.last_log_id.next_index()) {
        let EntryPayload::Normal(batch) = entry.payload else { continue };
        has_data = true;
        for command in batch.0.iter().filter_map(|proposal| execute::decode(&proposal.command).ok()) {
            // As on a running member, a command that fails changes nothing.
            let _ = execute::execute(&mut state, command, entry.log_id.index);
        }
        state.trim(usize::MAX);
    }
    Ok(has_data.then_some(state))
}
