//! The connection to a running informer, without the type of its objects.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use tokio::sync::{Notify, oneshot, watch};
use trireme_service::actor::{ActorError, Address};

use super::actor::InformerActor;
use super::compression::decompress;
use super::erased::Cached;
use super::publisher::Publisher;
use super::reflector::Reflector;
use super::shard_revisions::UNSYNCED;
use super::snapshot::Index;
use super::store::Cache;
use super::subscription::{self, Receiver};
use super::waiters::Waiter;
use crate::key::ObjectKey;
use crate::leases::Holdings;
use crate::object::ApiResource;
use crate::scope::Scope;
use crate::tasks::Tasks;

/// The informer stops when this is dropped.
#[derive(Debug)]
pub(crate) struct Handle {
    pub(crate) resource: ApiResource,
    pub(crate) cache: Arc<Cache>,
    pub(crate) scope: Scope,
    actor: Address<InformerActor>,
    /// Dropped when the actor stops, which closes the subscriptions.
    publisher: Weak<Publisher>,
    revision: watch::Receiver<i64>,
    covered: watch::Receiver<Arc<Holdings>>,
}

impl Handle {
    pub(super) fn start(reflector: Reflector, indexes: Vec<Index>, scope: Scope, tasks: &Tasks) -> Arc<Self> {
        let (resource, cache) = (reflector.resource.clone(), Cache::new(indexes, Vec::new()));
        let publisher = Arc::new(Publisher::new(cache.clone()));
        let (revision, covered) = (publisher.revision.subscribe(), publisher.synced_shards.subscribe());
        let weak = Arc::downgrade(&publisher);
        let actor = InformerActor::spawn(reflector, publisher, scope.clone(), tasks.token().clone());
        Arc::new(Self { resource, cache, scope, actor, publisher: weak, revision, covered })
    }

    /// Subscribes to changes, starting with an addition for every existing object.
    ///
    /// With `missed`, it omits existing objects, and those added or removed by acquiring or losing their shard. If the
    /// subscriber falls far behind, events are dropped and `missed` is notified.
    pub(crate) fn subscribe(&self, missed: Option<Arc<Notify>>) -> Receiver {
        let (subscriber, receiver) = subscription::pair(missed);
        if let Some(publisher) = self.publisher.upgrade() {
            publisher.subscribe(subscriber);
        }
        receiver
    }

    pub(super) fn revision(&self) -> i64 {
        *self.revision.borrow()
    }

    pub(crate) async fn synced(&self) {
        if self.revision.clone().wait_for(|current| *current > UNSYNCED).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    pub(crate) async fn reached(&self, revision: i64) {
        if self.revision() < revision {
            self.wait(|reply| Waiter::Revision(revision, reply)).await;
        }
    }

    pub(crate) async fn refresh(&self) -> i64 {
        self.wait(Waiter::Refresh).await
    }

    /// Registers a waiter with the actor, and again after each restart, until it gets a reply.
    async fn wait<T>(&self, waiter: impl Fn(oneshot::Sender<T>) -> Waiter) -> T {
        loop {
            let (reply, response) = oneshot::channel();
            if self.actor.send(waiter(reply)).await == Err(ActorError::Stopped) {
                // The component is shutting down.
                return std::future::pending().await;
            }
            if let Ok(response) = response.await {
                return response;
            }
        }
    }

    pub(super) async fn inject_panic(&self) {
        self.actor.inject_panic().await;
    }

    pub(super) fn counts(&self) -> BTreeMap<u32, u64> {
        let covered = self.covered.borrow().clone();
        let mut counts: BTreeMap<u32, u64> = covered.iter().map(|(shard, _)| (shard, 0)).collect();
        self.cache.for_each(&mut |key, _| {
            if let Some(count) = counts.get_mut(&covered.shard_of(key.partition_key())) {
                *count += 1;
            }
        });
        counts
    }

    pub(crate) fn watches_partition(&self, partition_key: &str) -> bool {
        let covered = self.covered.borrow();
        covered.epoch(covered.shard_of(partition_key)).is_some()
    }

    /// Waits until a shard has been listed in this epoch.
    pub(crate) async fn wait_for_shard(&self, shard: u32, epoch: i64) {
        let mut covered = self.covered.clone();
        if covered.wait_for(|covered| covered.epoch(shard) == Some(epoch)).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Waits until `predicate` accepts the object at `key`, which is `None` if it does not exist.
    pub(crate) async fn until(&self, key: &ObjectKey, mut predicate: impl FnMut(Option<&dyn Cached>) -> bool) {
        let mut revision = self.revision.clone();
        loop {
            revision.mark_unchanged();
            if predicate(self.cache.entry(key).map(|entry| decompress(entry.object)).as_deref()) {
                return;
            }
            if revision.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }
}
