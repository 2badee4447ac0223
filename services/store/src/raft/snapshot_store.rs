//! The snapshot directory. Only complete, durable files end in `.snap`, and the latest one is used.
//!
//! A damaged snapshot is skipped if the log still holds its entries (see [`super::wal`]). It stays in place until a new
//! one replaces it, so that every restart behaves alike, and is then renamed to `.snap.broken`.
use std::fs::File;
use std::io::{BufReader, BufWriter};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::watch;
use trireme_proto::raft::v1 as pb;

use super::paced_file::PacedFile;
use super::types::{LogId, Snapshot, SnapshotMeta, meta_from_proto, meta_to_proto, snapshot_name};
use crate::data_dir::{create_dir_durably, create_private, list_dir};
use crate::error::{Error, Result};
use crate::mvcc::{SnapshotReader, State, write_snapshot};

/// A snapshot that cannot be read.
#[derive(Debug, Clone)]
pub(crate) struct DamagedSnapshot {
    /// The file.
    pub(crate) path: PathBuf,
    /// The index and term of its last entry, from the file name.
    pub(crate) last: (u64, u64),
    /// The error from reading it.
    pub(crate) error: Error,
}

impl DamagedSnapshot {
    /// The error for when the log cannot replace this snapshot.
    pub(super) fn unrecoverable(&self, reason: impl std::fmt::Display) -> Error {
        let problem = "and cannot be rebuilt from the log";
        Error::invalid_data(
            &self.path,
            format!("{}, {problem}: {reason}; restore the data directory from a copy", self.error),
        )
    }
}

/// The last log index that a snapshot on disk covers. The channel closes when the state machine exits.
pub(super) type DurableIndex = watch::Receiver<Option<u64>>;

/// The snapshot directory. Clones share it.
#[derive(Clone)]
pub(crate) struct SnapshotStore {
    dir: PathBuf,
    cluster_id: u64,
    temp_counter: Arc<AtomicU64>,
    damaged: Arc<Mutex<Vec<PathBuf>>>,
    durable: watch::Sender<Option<u64>>,
}

impl SnapshotStore {
    /// Creates the directory if needed, and removes incomplete files.
    pub(super) fn open(dir: &Path, cluster_id: u64) -> Result<Self> {
        create_dir_durably(dir).map_err(|e| Error::file(dir, e))?;
        for entry in std::fs::read_dir(dir)? {
            let path = entry?.path();
            if path.extension().is_some_and(|e| e == "tmp") {
                std::fs::remove_file(path)?;
            }
        }
        Ok(Self::new(dir, cluster_id))
    }

    /// Uses the directory as it is.
    pub(super) fn new(dir: &Path, cluster_id: u64) -> Self {
        Self {
            dir: dir.into(),
            cluster_id,
            temp_counter: Arc::default(),
            damaged: Arc::default(),
            durable: watch::Sender::new(None),
        }
    }

    pub(super) fn durable_index(&self) -> DurableIndex {
        self.durable.subscribe()
    }

    fn mark_durable(&self, last: Option<LogId>) {
        self.durable.send_modify(|index| *index = (*index).max(last.map(|id| id.index)));
    }

    pub(super) fn temp_path(&self) -> PathBuf {
        self.dir.join(format!("{}.tmp", self.temp_counter.fetch_add(1, Ordering::Relaxed)))
    }

    /// Lists the snapshots, newest first.
    fn list(&self) -> Result<Vec<PathBuf>> {
        let mut paths = Vec::new();
        for path in list_dir(&self.dir)? {
            if path.extension().is_some_and(|e| e == "snap") {
                paths.push(path);
            }
        }
        paths.sort_unstable_by(|a, b| b.cmp(a));
        Ok(paths)
    }

    /// The latest usable snapshot.
    pub(super) fn newest(&self) -> Result<Option<PathBuf>> {
        let paths = self.list()?;
        let damaged = self.damaged.lock();
        Ok(paths.into_iter().find(|path| !damaged.contains(path)))
    }

    /// Returns the state of the latest valid snapshot, or an empty state, and any newer damaged snapshots. An I/O
    /// error, or a file from another cluster or a later version, is an error rather than damage.
    pub(super) fn load_newest(&self) -> Result<(State, SnapshotMeta, Vec<DamagedSnapshot>)> {
        let mut damaged = Vec::new();
        for path in self.list()? {
            match self.load(&path) {
                Ok((state, head)) => {
                    let meta = head.meta.map(meta_from_proto).unwrap_or_default();
                    // The previous process may have died between the rename and its sync.
                    File::open(&self.dir)?.sync_all()?;
                    self.mark_durable(meta.last_log_id);
                    return Ok((state, meta, damaged));
                }
                Err(error @ (Error::Corrupt(_) | Error::Decode { .. })) => {
                    let last = parse_file_name(&path).ok_or_else(|| error.clone().with_path(&path))?;
                    self.damaged.lock().push(path.clone());
                    damaged.push(DamagedSnapshot { path, last, error });
                }
                Err(error) => return Err(error.with_path(&path)),
            }
        }
        Ok((State::default(), SnapshotMeta::default(), damaged))
    }

    /// Writes a state as the latest snapshot.
    pub(super) fn save(&self, state: &State, meta: &SnapshotMeta) -> Result<PathBuf> {
        let started = std::time::Instant::now();
        let temp = self.temp_path();
        let file = create_private(&temp)?;
        let out = BufWriter::with_capacity(1 << 18, PacedFile::new(&file));
        let bytes = write_snapshot(state, meta_to_proto(meta), self.cluster_id, out)?;
        file.sync_all()?;
        let path = self.commit(&temp, meta.last_log_id)?;
        metrics::histogram!("etcd_debugging_snap_save_total_duration_seconds").record(started.elapsed().as_secs_f64());
        tracing::info!(bytes, revision = state.revision, "wrote a snapshot");
        Ok(path)
    }

    /// Renames a synced temporary file to be the latest snapshot, and removes older ones.
    pub(super) fn commit(&self, temp: &Path, last: Option<LogId>) -> Result<PathBuf> {
        let path = self.dir.join(format!("{}.snap", snapshot_name(last)));
        for damaged in self.damaged.lock().iter() {
            // Use a hard link, since the new snapshot may replace the original name.
            let broken = damaged.with_extension("snap.broken");
            if let Err(error) = std::fs::hard_link(damaged, &broken) {
                tracing::warn!(file = %damaged.display(), %error, "discarding a corrupt snapshot");
            }
        }
        std::fs::rename(temp, &path)?;
        File::open(&self.dir)?.sync_all()?;
        self.mark_durable(last);
        self.damaged.lock().clear();
        for old in self.list()? {
            if old < path {
                std::fs::remove_file(old)?;
            }
        }
        Ok(path)
    }

    /// Reads a snapshot file.
    pub(super) fn load(&self, path: &Path) -> Result<(State, pb::SnapshotHead)> {
        let reader = SnapshotReader::open(BufReader::with_capacity(1 << 20, File::open(path)?))?;
        if reader.head().cluster_id != self.cluster_id {
            return Err(Error::ClusterMismatch);
        }
        reader.read()
    }

    pub(super) fn open_stored(&self, path: &Path) -> Result<Snapshot> {
        let open = || {
            let reader = SnapshotReader::open(BufReader::new(File::open(path)?))?;
            let meta = reader.head().meta.clone().map(meta_from_proto).unwrap_or_default();
            Ok(Snapshot { meta, snapshot: tokio::fs::File::from_std(File::open(path)?) })
        };
        open().map_err(|e: Error| e.with_path(path))
    }
}

/// Parses a snapshot's last entry from its file name.
fn parse_file_name(path: &Path) -> Option<(u64, u64)> {
    let (index, term) = path.file_stem()?.to_str()?.split_once('-')?;
    Some((u64::from_str_radix(index, 16).ok()?, u64::from_str_radix(term, 16).ok()?))
}
