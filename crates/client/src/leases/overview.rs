//! The assignment of shards, for `/debug/shards` and `trireme status`.

use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use serde::Serialize;
use tokio::time::Instant;
use trireme_machinery::shard::PARTS_PER_SHARD;

use super::encoding::{LeaseCodec, name, worker_lease_name};
use super::id::LeaseId;
use super::rate::Rate;
use super::record::GroupSnapshot;
use super::settings::Settings;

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
    /// When it last changed holder.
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
    #[serde(rename = "silentSeconds")]
    pub seconds_since_renewal: f64,
    /// How many shards it has.
    pub shards: usize,
    /// How many keys are in them and in its parts of split shards.
    pub keys: u64,
}

/// A shard whose keys are divided among the workers.
#[derive(Debug, Clone, Serialize)]
pub struct SplitOverview {
    /// Its number.
    pub shard: u32,
    /// The holder of each part, or `None` for a free one.
    pub holders: Vec<Option<Arc<str>>>,
}

/// A worker's share of its group's work.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct WorkerLoad {
    /// The worker's identity.
    pub identity: Arc<str>,
    /// How many shards it holds.
    pub shards: usize,
    /// How many parts of split shards it holds.
    pub parts: usize,
    /// How many keys it reconciles. The parts of a shard count as equal.
    pub keys: u64,
    /// Its reconciliations per second between its last two heartbeats. `None` until it has reported them.
    pub rate: Option<u64>,
}

/// The share of each worker in a group, from the Leases of kube-system.
#[must_use]
pub fn worker_loads(group: &str, leases: &[Lease]) -> Vec<WorkerLoad> {
    let mut snapshot = LeaseCodec::new(&Settings::sharded(group, 1, "")).decode(leases);
    snapshot.clear_obsolete_parts();
    let rate =
        |worker: &str| leases.iter().find(|lease| name(lease) == worker_lease_name(worker)).and_then(Rate::reported);
    snapshot
        .workers
        .keys()
        .map(|worker| WorkerLoad { rate: rate(worker), ..WorkerLoad::new(worker, &snapshot) })
        .collect()
}

impl WorkerLoad {
    fn new(worker: &Arc<str>, snapshot: &GroupSnapshot) -> Self {
        let held = || snapshot.records.iter().filter(|(_, record)| record.holder == *worker);
        let parts = held().filter(|(id, _)| id.part.is_some());
        let unsplit = held().filter(|(id, record)| id.part.is_none() && !record.layout.is_split());
        let part_keys: u64 = parts.clone().map(|(id, _)| snapshot.keys(id.shard)).sum();
        let shard_keys: u64 = unsplit.map(|(id, _)| snapshot.keys(id.shard)).sum();
        let parts = parts.count();
        let keys = shard_keys + part_keys / u64::from(PARTS_PER_SHARD);
        Self { identity: worker.clone(), shards: held().count() - parts, parts, keys, rate: None }
    }
}

impl Observation {
    pub(super) fn overview(&self, group: &str, identity: &Arc<str>) -> Overview {
        let shard = |shard: u32| {
            let id = LeaseId::of_shard(shard);
            let record = self.snapshot.records.get(&id);
            ShardOverview {
                shard,
                holder: self.snapshot.holder(id).cloned(),
                since: record.and_then(|record| record.acquired_at),
                epoch: record.map_or(0, |record| record.epoch),
                keys: self.snapshot.keys(shard),
            }
        };
        let worker = |worker: &Arc<str>| {
            let WorkerLoad { identity, shards, keys, .. } = WorkerLoad::new(worker, &self.snapshot);
            let seconds_since_renewal = self.last_renewed.get(worker).map_or(0.0, |at| at.elapsed().as_secs_f64());
            WorkerOverview { identity, seconds_since_renewal, shards, keys }
        };
        Overview {
            group: group.to_owned(),
            identity: identity.clone(),
            shards: (0..self.shards).map(shard).collect(),
            workers: self.snapshot.workers.keys().map(worker).collect(),
        }
    }

    pub(super) fn splits(&self) -> Vec<SplitOverview> {
        let holders = |shard| LeaseId::of_parts(shard).map(|id| self.snapshot.holder(id).cloned()).collect();
        self.snapshot.split_shards().map(|shard| SplitOverview { shard, holders: holders(shard) }).collect()
    }
}
