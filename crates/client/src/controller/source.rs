//! The informers that trigger a controller's keys or are read by its reconciler.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use futures::stream::{self, BoxStream, StreamExt as _};
use tokio::sync::Notify;
use trireme_telemetry::Hop;

use super::terms::{Granularity, KeyFilter};
use crate::context::{Effect, Write};
use crate::informer::{AnyChange, Cached, Change, Compressed, Downcast, Handle};
use crate::key::ObjectKey;
use crate::leases::Grant;
use crate::object::Cacheable;
use crate::queue::Work;
use crate::scope::Scope;
use crate::trigger::Triggers;

/// The maximum number of events whose keys go into one message to the dispatcher.
const EVENTS_PER_BATCH: usize = 256;

type KeyFn = Arc<dyn Fn(AnyChange) -> Vec<ObjectKey> + Send + Sync>;

/// All sources of a controller.
pub(super) struct Sources {
    pub(super) controller: &'static str,
    pub(super) all: Vec<Source>,
    pub(super) scope: Scope,
    pub(super) granularity: Granularity,
    pub(super) sync_timeout: Option<Duration>,
}

impl Sources {
    /// Waits until every source has reached the lease's epoch, or the sync timeout has passed.
    pub(super) async fn wait_for_sync(&self, grant: Grant) -> Grant {
        let synced = join_all(self.all.iter().map(|source| source.wait_for_sync(&self.scope, grant)));
        if !self.within_sync_timeout(synced).await {
            let controller = self.controller;
            tracing::warn!(controller, "some informers did not sync in time; continuing without them");
        }
        grant
    }

    /// Waits until every source has seen all earlier writes, or the sync timeout has passed.
    pub(super) async fn wait_for_refresh(&self) {
        self.within_sync_timeout(join_all(self.all.iter().map(|source| source.informer.refresh()))).await;
    }

    /// Waits until every source that watches the written objects has seen these writes.
    pub(super) async fn wait_for_writes(&self, writes: &[Write]) {
        for write in writes {
            join_all(self.all.iter().map(|source| source.observed(write))).await;
        }
    }

    /// Returns false if the timeout passed first.
    async fn within_sync_timeout(&self, wait: impl Future) -> bool {
        match self.sync_timeout {
            Some(timeout) => tokio::time::timeout(timeout, wait).await.is_ok(),
            None => {
                wait.await;
                true
            }
        }
    }
}

/// Keys for the dispatcher, in order and without duplicates, since many objects may queue the same key.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) work: Vec<Work<ObjectKey>>,
    positions: HashMap<ObjectKey, usize>,
}

impl Batch {
    pub(super) fn add(&mut self, key: ObjectKey, triggers: Triggers) {
        match self.positions.get(&key) {
            Some(position) => self.work[*position].triggers.merge(triggers),
            None => {
                self.positions.insert(key.clone(), self.work.len());
                self.work.push(Work { key, triggers });
            }
        }
    }
}

/// Which changes of an informer queue keys.
pub(super) enum TriggerOn {
    /// None: it is only read.
    None,
    /// Changes, and the existing objects when work begins.
    All(KeyFn),
    /// Only changes.
    Changes(KeyFn),
}

/// Erases the type of a key function.
pub(super) fn key_fn<K: Cacheable>(keys: impl Fn(&Change<K>) -> Vec<ObjectKey> + Send + Sync + 'static) -> KeyFn {
    Arc::new(move |change| keys(&Downcast::new().change(change)))
}

/// An informer, and the keys that it triggers.
pub(super) struct Source {
    pub(super) informer: Arc<Handle>,
    pub(super) trigger_on: TriggerOn,
}

impl Source {
    /// The keys of all changes from now on. `missed` is notified if some had to be dropped.
    pub(super) fn subscribe(&self, missed: &Arc<Notify>) -> BoxStream<'static, Batch> {
        let (TriggerOn::All(key_fn) | TriggerOn::Changes(key_fn)) = &self.trigger_on else {
            return stream::empty().boxed();
        };
        let key_fn = key_fn.clone();
        let batches = self.informer.subscribe(Some(missed.clone())).into_stream().ready_chunks(EVENTS_PER_BATCH).map(
            move |events| {
                let mut batch = Batch::default();
                for event in events {
                    key_fn(event.change).into_iter().for_each(|key| batch.add(key, event.cause.into()));
                }
                batch
            },
        );
        batches.boxed()
    }

    /// Adds the keys of all objects that pass the filter, with each object's cause.
    pub(super) fn collect_keys(&self, sources: &Sources, filter: Option<&KeyFilter>, batch: &mut Batch) {
        let TriggerOn::All(key_fn) = &self.trigger_on else { return };
        // An object in a shard queues keys of that shard.
        let is_sharded = self.informer.scope.is_same(&sources.scope);
        let held = KeyFilter::all(sources.granularity, sources.scope.holdings());
        self.informer.cache.for_each(&mut |object_key, entry| {
            if is_sharded && filter.is_some_and(|filter| !filter.covers_shard_of(object_key)) {
                return;
            }
            // Otherwise every controller would decode the whole shard for each part that it acquires.
            if let Some(compressed) = Compressed::cast(&*entry.object).filter(|_| is_sharded) {
                let filter = filter.unwrap_or(&held);
                if !filter.covers(object_key) && !filter.covers_part_of(object_key, compressed.part) {
                    return;
                }
            }
            let keys = key_fn(Change::Added(entry.object.clone()));
            let cause = entry.cause.after_hop(Hop::Informer);
            let keys = keys.into_iter().filter(|key| filter.is_none_or(|filter| filter.covers(key)));
            keys.for_each(|key| batch.add(key, cause.into()));
        });
    }

    /// Waits until it has seen everything written before a lease was acquired.
    pub(super) async fn wait_for_sync(&self, scope: &Scope, grant: Grant) {
        if self.informer.scope.is_same(scope) {
            self.informer.wait_for_shard(grant.id.shard, grant.cache_epoch).await;
            // The shard was listed after its cache epoch, so only a lease acquired since then needs more.
            if grant.epoch <= grant.cache_epoch {
                return;
            }
        } else {
            self.informer.synced().await;
        }
        self.informer.reached(grant.epoch).await;
    }

    /// Waits until it has seen a write, if it can see it.
    async fn observed(&self, write: &Write) {
        let watched = &self.informer.resource;
        let is_watched = watched.group == write.resource.group
            && watched.plural == write.resource.plural
            && self.informer.watches_partition(write.key.partition_key());
        if !is_watched {
            return;
        }
        match &write.effect {
            Effect::Revision(revision) | Effect::Deleted { revision, .. } if *revision > 0 => {
                self.informer.reached(*revision).await;
            }
            // The response had no revision, so wait for the deletion itself.
            Effect::Deleted { uid, .. } => {
                let is_gone =
                    |o: &dyn Cached| o.is_terminating() || uid.as_deref().is_some_and(|u| u != o.object_uid());
                self.informer.until(&write.key, |object| object.is_none_or(is_gone)).await;
            }
            Effect::Revision(_) => {}
        }
    }
}
