//! Compaction of old versions.
use std::collections::BTreeSet;
use std::ops::Bound;

use super::{Key, State, VersionKey, revision_of};
use crate::error::{Error, Result};

impl State {
    /// Makes `revision` the oldest readable revision. [`State::trim`] later drops the obsolete versions.
    pub(crate) fn compact(&mut self, revision: i64) -> Result<()> {
        if revision <= self.compact_revision {
            return Err(Error::Compacted);
        }
        if revision > self.revision {
            return Err(Error::FutureRevision);
        }
        self.compact_revision = revision;
        Ok(())
    }

    /// Whether [`State::trim`] has compacted versions left to drop.
    pub(crate) fn needs_trim(&self) -> bool {
        self.trimmed_revision < self.compact_revision
    }

    /// Drops versions that the last compaction made obsolete, at most `max_revisions` per call, so that a large
    /// compaction does not stall writes.
    pub(crate) fn trim(&mut self, max_revisions: usize) {
        if !self.needs_trim() {
            return;
        }
        let mut keys: BTreeSet<Key> = BTreeSet::new();
        let mut upto = self.compact_revision;
        let compacted =
            self.changes_from(self.trimmed_revision).take_while(|(revision, _)| *revision <= self.compact_revision);
        for (count, (revision, changes)) in compacted.enumerate() {
            if count == max_revisions {
                upto = revision;
                break;
            }
            keys.extend(changes.iter().map(|c| c.version.key.clone()));
        }
        for key in keys {
            self.trim_key(&key, upto);
        }
        // The changes of the compacted revision itself can still be watched.
        while self.log.front().is_some_and(|changes| revision_of(changes) < upto) {
            self.log.pop_front();
        }
        self.trimmed_revision = upto;
    }

    /// Drops the versions of a key that are not visible at `upto` or later.
    fn trim_key(&mut self, key: &Key, upto: i64) {
        let Some(last) = self.version_at(key, upto).cloned() else { return };
        let keep_last = !last.is_deletion() || last.main >= self.compact_revision;
        let from = (key.clone(), i64::MIN, i64::MIN);
        let last_key = (key.clone(), last.main, last.sub_revision);
        let end = if keep_last { Bound::Excluded(&last_key) } else { Bound::Included(&last_key) };
        let obsolete = self.history.range::<_, VersionKey>((Bound::Included(&from), end)).map(|(key, _)| key.clone());
        let obsolete: Vec<_> = obsolete.collect();
        for key in obsolete {
            if let Some(version) = self.history.remove(&key) {
                self.size -= version.size();
            }
        }
    }
}
