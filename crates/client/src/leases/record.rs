//! The records of a group of shard leases, and the trait that stores them.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;

use super::id::LeaseId;
use super::settings::EXCLUSIVE;
use crate::error::Error;

/// The number of keys in each shard.
pub(super) type KeyCounts = BTreeMap<u32, u64>;

/// All records of a group at one moment.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct GroupSnapshot {
    /// The shard count, or `None` if it is not fixed yet.
    pub(super) shards: Option<u32>,
    pub(super) records: BTreeMap<LeaseId, Record>,
    /// The live and recently expired workers, by identity.
    pub(super) workers: BTreeMap<Arc<str>, Heartbeat>,
}

impl GroupSnapshot {
    /// The lease's holder: the worker in its record, if that has a Lease.
    pub(super) fn holder(&self, id: LeaseId) -> Option<&Arc<str>> {
        let holder = &self.records.get(&id)?.holder;
        self.workers.get_key_value(holder).map(|(holder, _)| holder)
    }

    /// Whether the record assigns the lease to this worker in this epoch.
    pub(super) fn is_assigned_to(&self, id: LeaseId, worker: &str, epoch: i64) -> bool {
        self.records.get(&id).is_some_and(|record| *record.holder == *worker && record.epoch == epoch)
    }

    /// The shard's layout. If its record was deleted, any parts must be merged before it is whole again.
    pub(super) fn layout(&self, shard: u32) -> Layout {
        match self.records.get(&LeaseId::of_shard(shard)) {
            Some(record) => record.layout,
            None if self.parts(shard).next().is_some() => Layout::Merging,
            None => Layout::Whole,
        }
    }

    /// The shards that are split.
    pub(super) fn split_shards(&self) -> impl Iterator<Item = u32> {
        let is_split = |(id, record): &(&LeaseId, &Record)| id.part.is_none() && record.layout.is_split();
        self.records.iter().filter(is_split).map(|(id, _)| id.shard)
    }

    /// The leases that should have a holder.
    pub(super) fn lease_ids(&self, shards: u32) -> impl Iterator<Item = LeaseId> {
        (0..shards).map(LeaseId::of_shard).chain(self.split_shards().flat_map(LeaseId::of_parts))
    }

    /// The records of a shard's parts, including obsolete ones.
    pub(super) fn parts(&self, shard: u32) -> impl Iterator<Item = (&LeaseId, &Record)> {
        self.records.range(LeaseId { shard, part: Some(0) }..=LeaseId { shard, part: Some(u32::MAX) })
    }

    /// Clears the holders of parts that do not belong to their shard's current split.
    pub(super) fn clear_obsolete_parts(&mut self) {
        let splits: BTreeMap<u32, Layout> = self.split_shards().map(|shard| (shard, self.layout(shard))).collect();
        for (id, record) in &mut self.records {
            if id.part.is_some() && splits.get(&id.shard) != Some(&record.layout) {
                record.holder = Arc::default();
            }
        }
    }

    /// An incompatible worker that started before this one. `has_lease` is whether this one has a Lease.
    pub(super) fn older_incompatible_worker(
        &self,
        identity: &Arc<str>,
        controller_set: &str,
        has_lease: bool,
    ) -> Option<&Arc<str>> {
        let start_order =
            |worker: &Arc<str>| self.workers.get(worker).map(|heartbeat| (heartbeat.created_at, worker.clone()));
        let own_order = start_order(identity).filter(|_| has_lease);
        let is_compatible = |other: &Heartbeat| *other.controller_set == *controller_set && controller_set != EXCLUSIVE;
        let others = self.workers.iter().filter(|(worker, heartbeat)| *worker != identity && !is_compatible(heartbeat));
        others.map(|(worker, _)| worker).find(|worker| own_order.is_none() || start_order(worker) < own_order)
    }

    /// A shard's key count, from its holder or else from its last move.
    pub(super) fn keys(&self, shard: u32) -> u64 {
        let Some(record) = self.records.get(&LeaseId::of_shard(shard)) else { return 0 };
        let reported = self.workers.get(&record.holder).and_then(|worker| worker.keys.get(&shard));
        reported.copied().unwrap_or(record.keys)
    }
}

/// How a shard's keys are divided among leases.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Layout {
    /// The shard's lease covers all of them.
    #[default]
    Whole,
    /// Each part has a lease. The number identifies this split: it is the epoch of the record that it replaced.
    Split(i64),
    /// The parts' leases are being deleted, and nothing covers their keys.
    Merging,
}

impl Layout {
    pub(super) fn is_split(self) -> bool {
        matches!(self, Self::Split(_))
    }
}

/// The record of a lease.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Record {
    /// The last holder; empty if there is none.
    pub(super) holder: Arc<str>,
    /// Its revision.
    pub(super) epoch: i64,
    /// The layout of its shard when it was written.
    pub(super) layout: Layout,
    /// When it last changed holder.
    pub(super) acquired_at: Option<Timestamp>,
    /// The shard's key count at that time.
    pub(super) keys: u64,
    /// The number of holder changes.
    pub(super) transitions: i32,
}

/// A worker's Lease.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Heartbeat {
    /// The revision of the Lease.
    pub(super) revision: i64,
    /// Its lease duration.
    pub(super) duration: Duration,
    /// The worker's key counts for the shards that it holds.
    pub(super) keys: Arc<KeyCounts>,
    /// Its set of controllers ([`super::Settings::controller_set`]).
    pub(super) controller_set: Arc<str>,
    /// When its Lease was created.
    pub(super) created_at: Option<Timestamp>,
}

/// A new version of a record, with another holder or layout.
#[derive(Debug, Clone)]
pub(super) struct RecordUpdate {
    pub(super) id: LeaseId,
    pub(super) layout: Layout,
    /// The shard count.
    pub(super) shards: u32,
    /// The record as it was read, on which the write is conditional. `None` if there was none.
    pub(super) previous: Option<Record>,
    /// The new holder.
    pub(super) holder: Arc<str>,
    /// The shard's key count.
    pub(super) keys: u64,
    /// The previous holder has expired, so the write requires that it has no Lease.
    pub(super) holder_expired: bool,
}

/// Stores the records. After an error the outcome of a write is unknown until the next read.
pub(super) trait RecordStore: Send + Sync + 'static {
    /// Reads all records. The result includes this worker's writes, but may lack recent ones of other workers.
    fn list(&self) -> impl Future<Output = Result<GroupSnapshot, Error>> + Send;
    /// Fixes the group's shard count permanently.
    fn set_shard_count(&self, shards: u32) -> impl Future<Output = Result<(), Error>> + Send;
    /// Renews the Lease at `revision`, or creates it for 0. Returns the new revision.
    fn renew(
        &self,
        worker: &Arc<str>,
        revision: i64,
        keys: &Arc<KeyCounts>,
    ) -> impl Future<Output = Result<i64, Error>> + Send;
    /// Deletes a worker's Lease if it has this revision, or unconditionally for 0.
    fn delete_worker(&self, worker: &Arc<str>, revision: i64) -> impl Future<Output = Result<(), Error>> + Send;
    /// Writes a record, and returns the new epoch.
    fn assign(&self, update: &RecordUpdate) -> impl Future<Output = Result<i64, Error>> + Send;
    /// Deletes a record if it has this epoch.
    fn delete(&self, id: LeaseId, epoch: i64) -> impl Future<Output = Result<(), Error>> + Send;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_incompatible_worker_waits_for_older_ones() {
        let heartbeat = |controller_set: &str, second| {
            let since = Timestamp::from_second(second).ok();
            Heartbeat { controller_set: controller_set.into(), created_at: since, ..Heartbeat::default() }
        };
        let workers = [
            ("a", heartbeat("all", 1)),
            ("b", heartbeat("some", 2)),
            ("c", heartbeat("all", 2)),
            ("d", heartbeat("some", 3)),
        ];
        let snapshot = GroupSnapshot {
            workers: workers.map(|(worker, heartbeat)| (worker.into(), heartbeat)).into(),
            ..GroupSnapshot::default()
        };
        let older_incompatible = |worker: &str, controller_set, has_lease| {
            snapshot.older_incompatible_worker(&worker.into(), controller_set, has_lease).map(|worker| &**worker)
        };
        assert_eq!(older_incompatible("a", "all", true), None);
        assert_eq!(older_incompatible("b", "some", true), Some("a"));
        // It is as old as the incompatible worker, and both must agree on which one yields.
        assert_eq!(
            (older_incompatible("c", "all", true), older_incompatible("d", "some", true)),
            (Some("b"), Some("a"))
        );
        assert_eq!(
            (older_incompatible("new", "all", false), older_incompatible("new", "some", false)),
            (Some("b"), Some("a"))
        );
        assert_eq!(older_incompatible("new", EXCLUSIVE, false), Some("a"));
    }
}
