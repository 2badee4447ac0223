//! Stores the records as Leases in kube-system, all with the group's label:
//!
//! - `GROUP` has the number of shards in an annotation;
//! - `GROUP-N` is the record of shard N, with its keys as a selector (`GROUP` itself, if there is one shard);
//! - `trireme-worker-ID` is a worker's heartbeat, with its key counts.
//!
//! A record that cannot be parsed is rewritten.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use trireme_machinery::shard::{Range, SELECTOR};

use super::record::{GroupSnapshot, Heartbeat, Keys, Move, Record, Records};
use super::settings::{MAX_SHARDS, Names, Settings};
use crate::api::Api;
use crate::client::Client;
use crate::clock::Clock;
use crate::context::{self, Fence};
use crate::error::Error;
use crate::object::Object;
use crate::params::{DeleteParams, ListParams, PostParams, Preconditions};

/// The namespace of the Leases.
pub(super) const NAMESPACE: &str = "kube-system";
/// The label that names the group.
const GROUP: &str = "trireme.dev/claims";
/// The label with a Lease's role.
const ROLE: &str = "trireme.dev/lease";
/// The annotation with a group's shard count.
const SHARDS: &str = "trireme.dev/shards";
/// The annotation with key counts: a number on a shard's record, and `shard=number` pairs on a worker's Lease.
const KEYS: &str = "trireme.dev/keys";
/// The annotation that identifies a worker's set of controllers.
const CONTROLLER_SET: &str = "trireme.dev/doing";
/// The name prefix of workers' Leases.
const WORKER: &str = "trireme-worker-";

/// The records of one group, on an API server that supports fences.
pub(super) struct Leases {
    api: Api<Lease>,
    names: Arc<Names>,
    /// The group's name as a label value.
    group: String,
    /// Identifies this worker's set of controllers.
    controller_set: Arc<str>,
    /// Written into each Lease, and honored by the other workers.
    duration: Duration,
    clock: Clock,
}

impl Leases {
    pub(super) fn new(client: &Client, names: &Arc<Names>, settings: &Settings) -> Self {
        Self {
            api: client.namespaced(NAMESPACE),
            group: label(names.group()),
            names: names.clone(),
            controller_set: settings.controller_set.clone(),
            duration: settings.duration,
            clock: settings.clock.clone(),
        }
    }

    /// A Lease that replaces revision `before`, or a new one for 0.
    fn lease(
        &self,
        name: String,
        role: &str,
        before: i64,
        annotations: BTreeMap<String, String>,
        spec: LeaseSpec,
    ) -> Lease {
        let label = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        let metadata = ObjectMeta {
            name: Some(name),
            namespace: Some(NAMESPACE.to_owned()),
            labels: Some(BTreeMap::from([label(GROUP, &self.group), label(ROLE, role)])),
            annotations: Some(annotations),
            resource_version: (before > 0).then(|| before.to_string()),
            ..ObjectMeta::default()
        };
        Lease { metadata, spec: Some(spec) }
    }

    async fn write(&self, lease: &Lease) -> Result<i64, Error> {
        let params = PostParams::default();
        let written = match lease.metadata.resource_version {
            Some(_) => self.api.update(&params, lease).await,
            None => match self.api.create(&params, lease).await {
                Err(error) if error.is_already_exists() => self.take_over(lease, error).await,
                written => written,
            },
        };
        written.map(|lease| lease.revision())
    }

    /// Overwrites an existing Lease that no read would recognize, because a leader election created it or it was
    /// edited. Its holder is fenced off.
    async fn take_over(&self, lease: &Lease, exists: Error) -> Result<Lease, Error> {
        let found = self.api.get(name(lease)).await?;
        let (parsed, intended) = (self.parsed(&found), self.parsed(lease));
        let is_same = parsed.shards.is_some() == intended.shards.is_some()
            && parsed.claims.keys().eq(intended.claims.keys())
            && parsed.workers.keys().eq(intended.workers.keys());
        if is_same {
            return Err(exists);
        }
        let mut lease = lease.clone();
        lease.metadata.resource_version = found.metadata.resource_version;
        self.api.update(&PostParams::default(), &lease).await
    }

    /// How a read would interpret this Lease.
    fn parsed(&self, lease: &Lease) -> GroupSnapshot {
        let mut snapshot = GroupSnapshot::default();
        self.read(lease, &mut snapshot);
        snapshot
    }

    fn claim(&self, to: &Move) -> Lease {
        let now = Some(MicroTime(self.clock.now()));
        let keys = Range::of(to.shard, to.shards).unwrap_or(Range::EVERYTHING);
        let annotations =
            BTreeMap::from([(SELECTOR.to_owned(), keys.to_string()), (KEYS.to_owned(), to.keys.to_string())]);
        let spec = LeaseSpec {
            holder_identity: Some(to.to.to_string()),
            lease_duration_seconds: Some(seconds(self.duration)),
            acquire_time: now.clone(),
            renew_time: now,
            lease_transitions: Some(to.before.as_ref().map_or(0, |before| before.moves.saturating_add(1))),
            ..LeaseSpec::default()
        };
        let before = to.before.as_ref().map_or(0, |before| before.epoch);
        self.lease(self.names.record(to.shard), "claim", before, annotations, spec)
    }

    /// Adds one Lease to the snapshot. Shard records must come after the one with the shard count.
    fn read(&self, lease: &Lease, snapshot: &mut GroupSnapshot) {
        let labels = lease.metadata.labels.as_ref();
        if labels.and_then(|labels| labels.get(GROUP)) != Some(&self.group) {
            return;
        }
        let annotation = |name: &str| lease.metadata.annotations.as_ref().and_then(|annotations| annotations.get(name));
        let name = name(lease);
        let spec = lease.spec.clone().unwrap_or_default();
        let holder: Arc<str> = spec.holder_identity.unwrap_or_default().into();
        match labels.and_then(|labels| labels.get(ROLE)).map(String::as_str) {
            Some("worker") => {
                let Some(id) = name.strip_prefix(WORKER) else { return };
                // Whichever holder it names, it is looked up and deleted by its own name.
                let worker = if worker_lease(&holder) == name { holder } else { id.into() };
                let keys = annotation(KEYS).map(String::as_str).map(read_keys).unwrap_or_default();
                let heartbeat = Heartbeat {
                    revision: lease.revision(),
                    duration: duration(spec.lease_duration_seconds),
                    keys: Arc::new(keys),
                    controller_set: annotation(CONTROLLER_SET).map(String::as_str).unwrap_or_default().into(),
                    since: lease.metadata.creation_timestamp.as_ref().map(|time| time.0),
                };
                snapshot.workers.insert(worker, heartbeat);
            }
            Some("claim") => {
                let Some(shard) = self.names.shard(name) else { return };
                let shards = if matches!(*self.names, Names::Single(_)) { Some(1) } else { snapshot.shards };
                let keys = annotation(SELECTOR).and_then(|keys| keys.parse::<Range>().ok());
                let fits = shards.is_none_or(|shards| keys == Range::of(shard, shards));
                let record = Record {
                    // No write would pass a lease that covers other keys than its shard's, so the shard is free.
                    holder: if fits { holder } else { Arc::default() },
                    epoch: lease.revision(),
                    since: spec.acquire_time.map(|time| time.0),
                    keys: annotation(KEYS).and_then(|keys| keys.parse().ok()).unwrap_or_default(),
                    moves: spec.lease_transitions.unwrap_or_default(),
                };
                snapshot.claims.insert(shard, record);
            }
            Some("shards") if name == self.names.group() => {
                let shards = annotation(SHARDS).and_then(|shards| shards.parse::<u32>().ok());
                snapshot.shards = shards.filter(|shards| (1..=MAX_SHARDS).contains(shards));
            }
            _ => {}
        }
    }
}

impl Records for Leases {
    async fn list(&self) -> Result<GroupSnapshot, Error> {
        let selection = ListParams::default().labels(format!("{GROUP}={}", self.group));
        let leases = self.api.list(&selection).await?;
        let mut snapshot = GroupSnapshot::default();
        let is_claim = |lease: &&Lease| self.names.shard(name(lease)).is_some();
        let (claims, others): (Vec<&Lease>, Vec<&Lease>) = leases.items.iter().partition(is_claim);
        others.into_iter().chain(claims).for_each(|lease| self.read(lease, &mut snapshot));
        Ok(snapshot)
    }

    async fn set_shard_count(&self, shards: u32) -> Result<(), Error> {
        let annotations = BTreeMap::from([(SHARDS.to_owned(), shards.to_string())]);
        let lease = self.lease(self.names.group().to_owned(), "shards", 0, annotations, LeaseSpec::default());
        self.write(&lease).await.map(drop)
    }

    async fn renew(&self, worker: &Arc<str>, before: i64, keys: &Arc<Keys>) -> Result<i64, Error> {
        let annotations = BTreeMap::from([
            (KEYS.to_owned(), write_keys(keys)),
            (CONTROLLER_SET.to_owned(), self.controller_set.to_string()),
        ]);
        let spec = LeaseSpec {
            holder_identity: Some(worker.to_string()),
            lease_duration_seconds: Some(seconds(self.duration)),
            renew_time: Some(MicroTime(self.clock.now())),
            ..LeaseSpec::default()
        };
        self.write(&self.lease(worker_lease(worker), "worker", before, annotations, spec)).await
    }

    async fn delete_worker(&self, worker: &Arc<str>, revision: i64) -> Result<(), Error> {
        let resource_version = (revision > 0).then(|| revision.to_string());
        let preconditions = Some(Preconditions { uid: None, resource_version });
        let params = DeleteParams { preconditions, ..DeleteParams::default() };
        match self.api.delete(&worker_lease(worker), &params).await {
            Err(error) if !error.is_not_found() => Err(error),
            _ => Ok(()),
        }
    }

    async fn assign(&self, to: &Move) -> Result<i64, Error> {
        let lease = self.claim(to);
        // This worker's own Lease does not block it, however the record spells its identity.
        let other = |holder: &str| !holder.is_empty() && worker_lease(holder) != worker_lease(&to.to);
        match to.before.as_ref().filter(|before| to.vacant && other(&before.holder)) {
            None => self.write(&lease).await,
            Some(before) => {
                // The same transaction checks that this Lease does not exist.
                let fence = Fence {
                    controller: "claims".to_owned(),
                    key: format!("{NAMESPACE}/{}", self.names.record(to.shard)),
                    shard: to.shard,
                    epoch: 0,
                    claim: worker_lease(&before.holder),
                };
                context::fenced(fence, context::untraced(self.write(&lease))).await
            }
        }
    }
}

/// A worker's Lease is named by the random part of its identity.
pub(super) fn worker_lease(worker: &str) -> String {
    let id = worker.rsplit_once('_').map_or(worker, |(_, id)| id);
    format!("{WORKER}{id}")
}

fn name(lease: &Lease) -> &str {
    lease.metadata.name.as_deref().unwrap_or_default()
}

pub(super) fn seconds(duration: Duration) -> i32 {
    i32::try_from(duration.as_secs().max(1)).unwrap_or(i32::MAX)
}

/// A Lease's duration.
pub(super) fn duration(seconds: Option<i32>) -> Duration {
    Duration::from_secs(seconds.and_then(|seconds| u64::try_from(seconds).ok()).unwrap_or(0))
}

/// Shortens a name to a valid label value.
fn label(name: &str) -> String {
    let short: String = name.chars().take(63).collect();
    short.trim_end_matches(['-', '.', '_']).to_owned()
}

fn write_keys(keys: &Keys) -> String {
    let each: Vec<String> = keys.iter().map(|(shard, keys)| format!("{shard}={keys}")).collect();
    each.join(" ")
}

fn read_keys(text: &str) -> Keys {
    let pair = |pair: &str| {
        let (shard, keys) = pair.split_once('=')?;
        Some((shard.parse().ok()?, keys.parse().ok()?))
    };
    text.split(' ').filter_map(pair).collect()
}
