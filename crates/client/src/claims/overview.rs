//! The assignment of shards, for `/debug/shards`.

use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::Timestamp;
use serde::Serialize;
use tokio::time::Instant;

use super::record::GroupSnapshot;

/// The result of a worker's last read.
#[derive(Debug, Clone, Default)]
pub(super) struct Observation {
    pub(super) shards: u32,
    pub(super) snapshot: Arc<GroupSnapshot>,
    /// When each worker's Lease was first seen in its current version.
    pub(super) last_renewed: BTreeMap<Arc<str>, Instant>,
}

/// A group of shard leases, as one of its workers sees it.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Overview {
    /// The group's name.
    pub group: String,
    /// The observing worker.
    pub identity: Arc<str>,
    /// All shards.
    pub shards: Vec<ShardOverview>,
    /// The live workers.
    pub workers: Vec<WorkerOverview>,
}

/// A shard and its lease.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ShardOverview {
    /// Its number.
    pub shard: u32,
    /// Its holder, or `None` if it is free.
    pub holder: Option<Arc<str>>,
    /// When it moved last.
    pub since: Option<Timestamp>,
    /// The revision of its record, or 0 if it has none.
    pub epoch: i64,
    /// How many keys are in it.
    pub keys: u64,
}

/// A worker.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct WorkerOverview {
    /// Its identity.
    pub identity: Arc<str>,
    /// Seconds since its last renewal.
    pub silent_seconds: f64,
    /// How many shards it has.
    pub shards: usize,
    /// How many keys are in them.
    pub keys: u64,
}

impl Observation {
    pub(super) fn overview(&self, group: &str, identity: &Arc<str>) -> Overview {
        let shard = |shard: u32| {
            let record = self.snapshot.claims.get(&shard);
            ShardOverview {
                shard,
                holder: self.snapshot.holder(shard).cloned(),
                since: record.and_then(|record| record.since),
                epoch: record.map_or(0, |record| record.epoch),
                keys: self.snapshot.keys(shard),
            }
        };
        let shards: Vec<ShardOverview> = (0..self.shards).map(shard).collect();
        let worker = |worker: &Arc<str>| {
            let held_shards = || shards.iter().filter(|shard| shard.holder.as_ref() == Some(worker));
            WorkerOverview {
                identity: worker.clone(),
                silent_seconds: self
                    .last_renewed
                    .get(worker)
                    .map_or(0.0, |last_renewed| last_renewed.elapsed().as_secs_f64()),
                shards: held_shards().count(),
                keys: held_shards().map(|shard| shard.keys).sum(),
            }
        };
        let workers = self.snapshot.workers.keys().map(worker).collect();
        Overview { group: group.to_owned(), identity: identity.clone(), shards, workers }
    }
}
