//! Turns the seed that `trireme restore` left in a data directory into the member's first Raft snapshot.
use std::collections::BTreeMap;
use std::fs::File;
use std::io::BufReader;
use std::path::Path;

use super::snapshot_store::SnapshotStore;
use super::types::{self, LogId, Member, SnapshotMeta, StoredMembership, new_membership};
use super::wal::{Contents, Wal};
use crate::data_dir::{self, SEED_FILE};
use crate::error::{Error, Result};
use crate::mvcc::{SnapshotReader, State};

/// The log position of a seed. No leader has term 0, so it is distinct from every real entry.
pub(super) fn log_id() -> LogId {
    types::log_id(0, 0, 1)
}

/// Whether a data directory has a seed.
pub(super) fn exists(dir: &Path) -> bool {
    dir.join(SEED_FILE).exists()
}

/// Reads the seed of a member whose log is `log`, which must be empty.
pub(super) fn read(dir: &Path, log: &Contents) -> Result<State> {
    let path = dir.join(SEED_FILE);
    if log.vote.is_some() || log.last().is_some() {
        return Err(Error::invalid_data(&path, "cannot be restored, because this member already has data"));
    }
    let read = || SnapshotReader::open(BufReader::new(File::open(&path)?))?.read();
    let (state, _) = read().map_err(|error| error.with_path(&path))?;
    Ok(state)
}

/// Installs the seed, if there is one. It is removed last, so an interrupted installation is repeated.
pub(super) fn install(dir: &Path, cluster_id: u64, members: &BTreeMap<u64, Member>) -> Result<()> {
    if !exists(dir) {
        return Ok(());
    }
    // This also creates the log, without which a snapshot counts as a damaged directory.
    let (_, log) = Wal::open(&dir.join("wal"), None, &[])?;
    let state = read(dir, &log)?;

    let store = SnapshotStore::open(&dir.join("snap"), cluster_id)?;
    let last_log_id = Some(log_id());
    let membership = new_membership(vec![members.keys().copied().collect()], members.clone());
    let last_membership = StoredMembership::new(last_log_id, membership);
    store.save(&state, &SnapshotMeta { last_log_id, last_membership })?;
    data_dir::remove_durably(dir, SEED_FILE)?;
    tracing::info!(revision = state.revision, keys = state.key_count(), "restored from a backup");
    Ok(())
}
