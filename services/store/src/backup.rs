//! The store's part of `trireme backup` and `trireme restore`: prepares new members from a snapshot.
use std::io::Read;
use std::path::Path;

use trireme_proto::raft::v1::SnapshotMeta;

use crate::data_dir::{self, SEED_FILE};
pub use crate::error::Error;
use crate::error::Result;
use crate::mvcc::{SnapshotReader, State, write_snapshot};

/// The initial data of a restored cluster.
///
/// A seed does not depend on the new members' number or URLs: each member combines it with its flags at its first
/// start.
#[derive(Debug)]
pub struct Seed {
    state: State,
}

impl Seed {
    /// Loads and verifies a snapshot from the Maintenance service, and raises its revision by `bump`.
    ///
    /// The original cluster may have continued after the snapshot, so clients may know later revisions. If `bump`
    /// exceeds the number of those revisions, all of them are compacted in the restored cluster, and those clients list
    /// again.
    ///
    /// # Errors
    /// The snapshot is damaged, has a later format, or cannot be read.
    pub fn read(snapshot: &mut dyn Read, bump: i64) -> Result<Self> {
        let (state, _) = SnapshotReader::open(snapshot)?.read()?;
        let revision = state.revision.checked_add(bump.max(1)).ok_or(Error::FutureRevision)?;
        Ok(Self { state: state.rebased_at(revision, uuid::Uuid::new_v4().to_string()) })
    }

    /// The revision at which the restored cluster starts.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.state.revision
    }

    /// The number of keys.
    #[must_use]
    pub fn keys(&self) -> usize {
        self.state.key_count()
    }

    /// Writes the seed into a member's empty data directory, creating it if needed. Every member needs the same seed.
    ///
    /// # Errors
    /// The directory cannot be written.
    pub fn write(&self, data_dir: &Path) -> Result<()> {
        data_dir::create_dir_durably(data_dir).map_err(|e| Error::file(data_dir, e))?;
        data_dir::write_durably(data_dir, SEED_FILE, |out| {
            write_snapshot(&self.state, SnapshotMeta::default(), 0, out).map(drop)
        })
    }
}
