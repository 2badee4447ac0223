//! The state machine's data: every version of every key since the last compaction, leases and alarms.
//!
//! [`State`] consists of persistent maps, so clones are cheap and immutable. The apply task modifies its own copy and
//! publishes clones for readers and snapshots. Applying is deterministic.
//!
//! Invariants: `live` holds exactly the latest versions that are not deletions; `history` holds every other one that is
//! visible at or after `compact_revision`, and those that [`State::trim`] has not reached; `log` has an entry for every
//! revision after `trimmed_revision`.
mod cause;
mod compact;
mod hash;
mod history;
mod read;
mod snapshot;
mod txn;
mod write;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use bytes::Bytes;
use imbl::{OrdMap, OrdSet, Vector};
use trireme_compression::Packed;
use trireme_proto::mvccpb::{Event, KeyValue, event::EventType};

use cause::PackedCause;
pub(crate) use read::{Bounds, RangeQuery};
pub(crate) use snapshot::{SnapshotReader, padded_meta, write_snapshot};
pub(crate) use txn::{check_put, check_range, check_txn, has_put, is_read_only};

/// The revision of an empty store.
pub(crate) const FIRST_REVISION: i64 = 1;

/// A stored key, which all its versions and the maps share. It is half the size of `Bytes`, and cheaper to clone.
type Key = Arc<[u8]>;

/// One version of a key: a value, or its deletion.
#[derive(Debug, PartialEq)]
pub(crate) struct Version {
    /// The key.
    pub(crate) key: Key,
    /// The revision of its transaction.
    pub(crate) main: i64,
    /// Its index within the transaction.
    pub(crate) sub_revision: i64,
    /// The revision that created the key.
    pub(crate) create_revision: i64,
    /// The number of writes since the key was created; 0 marks a deletion.
    pub(crate) version: i64,
    /// The value. The log and the snapshots hold it uncompressed.
    pub(crate) value: Packed,
    /// The attached lease, or 0.
    pub(crate) lease: i64,
    /// The cause of the write.
    pub(crate) cause: Option<PackedCause>,
}

impl Version {
    /// Whether this is a deletion.
    pub(crate) fn is_deletion(&self) -> bool {
        self.version == 0
    }

    /// Converts to the API type.
    pub(crate) fn to_key_value(&self) -> KeyValue {
        KeyValue {
            key: Bytes::copy_from_slice(&self.key),
            create_revision: self.create_revision,
            mod_revision: self.main,
            version: self.version,
            value: self.value.to_bytes(),
            lease: self.lease,
            cause: self.cause.as_ref().map(PackedCause::unpack),
        }
    }

    /// The approximate size in bytes, without compression.
    pub(crate) fn size(&self) -> usize {
        128 + self.key.len() + self.value.len()
    }
}

/// One transaction's change to one key.
#[derive(Debug, Clone)]
pub(crate) struct Change {
    /// The new version.
    pub(crate) version: Arc<Version>,
    /// The key's version before the transaction.
    pub(crate) previous: Option<Arc<Version>>,
}

impl Change {
    /// Converts to a watch event.
    pub(crate) fn to_event(&self, with_prev_kv: bool) -> Event {
        let kind = if self.version.is_deletion() { EventType::Delete } else { EventType::Put };
        Event {
            r#type: kind as i32,
            kv: Some(self.version.to_key_value()),
            prev_kv: self.previous.as_ref().filter(|_| with_prev_kv).map(|p| p.to_key_value()),
        }
    }
}

/// A granted lease.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Lease {
    /// The TTL in seconds.
    pub(crate) ttl: i64,
    /// The Raft index of the grant, which distinguishes it from an earlier lease with the same ID.
    pub(crate) grant_index: u64,
    /// The attached keys.
    pub(crate) keys: OrdSet<Key>,
}

type VersionKey = (Key, i64, i64);

/// All data, at one point of the log.
#[derive(Debug, Clone)]
pub(crate) struct State {
    /// The latest revision.
    pub(crate) revision: i64,
    /// The oldest readable revision; -1 before the first compaction.
    pub(crate) compact_revision: i64,
    /// Identifies this history. Revisions of different incarnations are not comparable.
    pub(crate) incarnation: Arc<str>,
    /// Granted leases.
    pub(crate) leases: OrdMap<i64, Lease>,
    /// Raised alarms: member and kind.
    pub(crate) alarms: OrdSet<(u64, i32)>,
    live: OrdMap<Key, Arc<Version>>,
    history: OrdMap<VersionKey, Arc<Version>>,
    /// The changes of each revision, in order.
    log: Vector<Arc<[Change]>>,
    trimmed_revision: i64,
    size: usize,
    live_size: usize,
}

impl Default for State {
    fn default() -> Self {
        Self {
            revision: FIRST_REVISION,
            compact_revision: -1,
            incarnation: "".into(),
            leases: OrdMap::new(),
            alarms: OrdSet::new(),
            live: OrdMap::new(),
            history: OrdMap::new(),
            log: Vector::new(),
            trimmed_revision: FIRST_REVISION,
            size: 0,
            live_size: 0,
        }
    }
}

impl State {
    /// The approximate size of all versions, in bytes.
    pub(crate) fn size(&self) -> usize {
        self.size
    }

    /// The approximate size of the latest versions, in bytes.
    pub(crate) fn live_size(&self) -> usize {
        self.live_size
    }

    /// Number of keys.
    pub(crate) fn key_count(&self) -> usize {
        self.live.len()
    }

    /// Number of stored versions.
    pub(crate) fn version_count(&self) -> usize {
        self.live.len() + self.history.len()
    }

    /// The changes of each revision from `revision` on, in order. Those below [`State::oldest_logged_revision`] are no
    /// longer available.
    pub(crate) fn changes_from(&self, revision: i64) -> impl Iterator<Item = (i64, &Arc<[Change]>)> {
        let (Ok(first) | Err(first)) = self.log.binary_search_by_key(&revision, |changes| revision_of(changes));
        (first..self.log.len()).map(|index| &self.log[index]).map(|changes| (revision_of(changes), changes))
    }

    /// The lowest revision whose changes are all available.
    pub(crate) fn oldest_logged_revision(&self) -> i64 {
        self.trimmed_revision.max(self.compact_revision)
    }
}

/// The revision of a transaction's changes, of which there is at least one.
fn revision_of(changes: &[Change]) -> i64 {
    changes.first().map_or(0, |change| change.version.main)
}
