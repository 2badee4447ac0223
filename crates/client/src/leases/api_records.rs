//! Stores a group's records as Leases, on an API server that supports fences.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease;
use parking_lot::Mutex;

use super::encoding::{LeaseCodec, NAMESPACE, name, worker_lease_name};
use super::id::LeaseId;
use super::rate::Rate;
use super::record::{GroupSnapshot, KeyCounts, RecordStore, RecordUpdate};
use super::settings::Settings;
use super::watched::WatchedLeases;
use crate::api::Api;
use crate::client::Client;
use crate::clock::Clock;
use crate::context::{self, Fence};
use crate::error::Error;
use crate::object::Object;
use crate::params::{DeleteParams, ListParams, PostParams, Preconditions};

/// The records of one group.
pub(super) struct ApiRecords {
    api: Api<Lease>,
    encoding: LeaseCodec,
    clock: Clock,
    rate: Arc<Rate>,
    /// `None` if the next read must list. That is so after every write but a successful renewal, since the outcome or
    /// the revision of a write may be unknown.
    watched: Mutex<Option<WatchedLeases>>,
    /// A little more than the interval between two renewals.
    max_silence: Duration,
}

impl ApiRecords {
    pub(super) fn new(client: &Client, settings: &Settings, rate: Arc<Rate>) -> Self {
        Self {
            api: client.namespaced(NAMESPACE),
            encoding: LeaseCodec::new(settings),
            clock: settings.clock.clone(),
            rate,
            watched: Mutex::default(),
            max_silence: settings.duration / 4,
        }
    }

    /// Reads all records linearizably.
    pub(super) async fn list_without_watch(&self) -> Result<GroupSnapshot, Error> {
        Ok(self.encoding.decode(&self.api.list(&self.selection()).await?.items))
    }

    fn selection(&self) -> ListParams {
        ListParams::default().labels(self.encoding.selector())
    }

    async fn write(&self, lease: &Lease) -> Result<i64, Error> {
        self.watched.lock().take();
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
    async fn take_over(&self, lease: &Lease, already_exists: Error) -> Result<Lease, Error> {
        let found = self.api.get(name(lease)).await?;
        let [parsed, intended] = [&found, lease].map(|lease| self.encoding.decode(std::slice::from_ref(lease)));
        let is_recognized = parsed.shards.is_some() == intended.shards.is_some()
            && parsed.records.keys().eq(intended.records.keys())
            && parsed.workers.keys().eq(intended.workers.keys());
        if is_recognized {
            return Err(already_exists);
        }
        let mut lease = lease.clone();
        lease.metadata.resource_version = found.metadata.resource_version;
        self.api.update(&PostParams::default(), &lease).await
    }

    /// Restores the labels of a worker's Lease. If they were edited and the worker is dead, no other worker sees that
    /// Lease expire, and it would protect its shards forever.
    async fn relabel_worker(&self, worker: &str) -> Result<(), Error> {
        let found = self.api.get_opt(&worker_lease_name(worker)).await?;
        let is_unseen = |lease: &Lease| self.encoding.decode(std::slice::from_ref(lease)).workers.is_empty();
        let Some(mut lease) = found.filter(is_unseen) else { return Ok(()) };
        lease.metadata.labels = self.encoding.heartbeat(worker, 0, &KeyCounts::new(), self.clock.now()).metadata.labels;
        self.write(&lease).await.map(drop)
    }

    /// Deletes a Lease if it has this revision, or unconditionally for 0.
    async fn delete_lease(&self, name: &str, revision: i64) -> Result<(), Error> {
        self.watched.lock().take();
        let resource_version = (revision > 0).then(|| revision.to_string());
        let preconditions = Some(Preconditions { uid: None, resource_version });
        match self.api.delete(name, &DeleteParams { preconditions, ..DeleteParams::default() }).await {
            Err(error) if !error.is_not_found() => Err(error),
            _ => Ok(()),
        }
    }
}

impl RecordStore for ApiRecords {
    async fn list(&self) -> Result<GroupSnapshot, Error> {
        let watched = self.watched.lock().take();
        if let Some(mut watched) = watched
            && let Some(leases) = watched.read(self.max_silence)
        {
            let snapshot = self.encoding.decode(leases);
            *self.watched.lock() = Some(watched);
            return Ok(snapshot);
        }
        let list = self.api.list(&self.selection()).await?;
        let snapshot = self.encoding.decode(&list.items);
        // Without a watch, every read lists.
        let watch = self.api.watch(&self.selection(), list.revision).await.ok();
        *self.watched.lock() = watch.map(|watch| WatchedLeases::new(list, watch));
        Ok(snapshot)
    }

    async fn set_shard_count(&self, shards: u32) -> Result<(), Error> {
        self.write(&self.encoding.shard_count(shards)).await.map(drop)
    }

    async fn renew(&self, worker: &Arc<str>, revision: i64, keys: &Arc<KeyCounts>) -> Result<i64, Error> {
        let watched = self.watched.lock().take();
        let mut lease = self.encoding.heartbeat(worker, revision, keys, self.clock.now());
        self.rate.report(&mut lease);
        let written = self.write(&lease).await?;
        if let Some(mut watched) = watched {
            watched.record_write(written);
            *self.watched.lock() = Some(watched);
        }
        Ok(written)
    }

    async fn delete_worker(&self, worker: &Arc<str>, revision: i64) -> Result<(), Error> {
        self.delete_lease(&worker_lease_name(worker), revision).await
    }

    async fn assign(&self, update: &RecordUpdate) -> Result<i64, Error> {
        let lease = self.encoding.record(update, self.clock.now());
        // This worker's own Lease must not block the write, even if the record has an edited form of its identity.
        let is_other_worker =
            |holder: &str| !holder.is_empty() && worker_lease_name(holder) != worker_lease_name(&update.holder);
        match update.previous.as_ref().filter(|previous| update.holder_expired && is_other_worker(&previous.holder)) {
            None => self.write(&lease).await,
            Some(previous) => {
                // The same transaction checks that this Lease does not exist.
                let fence = Fence {
                    controller: "claims".to_owned(),
                    key: format!("{NAMESPACE}/{}", name(&lease)),
                    shard: update.id.shard,
                    epoch: 0,
                    claim: worker_lease_name(&previous.holder),
                };
                let written = context::fenced(fence, context::untraced(self.write(&lease))).await;
                if written.is_err() {
                    self.relabel_worker(&previous.holder).await?;
                }
                written
            }
        }
    }

    async fn delete(&self, id: LeaseId, epoch: i64) -> Result<(), Error> {
        self.delete_lease(&self.encoding.names.record(id), epoch).await
    }
}
