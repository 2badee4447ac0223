//! A hash over the data, for comparing members.
use std::sync::Arc;

use super::{State, Version};
use crate::error::{Error, Result};

impl State {
    /// Hashes all versions visible between the compaction and `revision` (0 for the latest). Returns the hash and that
    /// revision.
    pub(crate) fn hash(&self, revision: i64) -> Result<(u32, i64)> {
        let at = if revision == 0 { self.revision } else { revision };
        if revision > self.revision {
            return Err(Error::FutureRevision);
        }
        if revision > 0 && revision < self.compact_revision {
            return Err(Error::Compacted);
        }
        let mut hasher = crc32fast::Hasher::new();
        hasher.update(&self.compact_revision.to_be_bytes());
        for version in self.retained_versions().filter(|v| v.main <= at) {
            hasher.update(&version.key);
            for number in [version.main, version.sub_revision, version.create_revision, version.version, version.lease]
            {
                hasher.update(&number.to_be_bytes());
            }
            hasher.update(&version.value.to_bytes());
        }
        Ok((hasher.finalize(), at))
    }

    /// All versions in key order, except compacted ones that [`State::trim`] has not dropped yet.
    pub(super) fn retained_versions(&self) -> impl Iterator<Item = &Arc<Version>> {
        let mut versions = self.all_versions().peekable();
        std::iter::from_fn(move || {
            loop {
                let version = versions.next()?;
                let superseded = version.main <= self.compact_revision
                    && versions
                        .peek()
                        .is_some_and(|next| next.key == version.key && next.main <= self.compact_revision);
                let is_old_tombstone = version.is_deletion() && version.main < self.compact_revision;
                if !superseded && !is_old_tombstone {
                    return Some(version);
                }
            }
        })
    }
}
