//! Informers: local caches of the objects of a selection.
//!
//! A supervised actor lists and watches. Readers get immutable snapshots, and subscribers get each change once and in
//! order, with its cause and revision. A late subscriber first gets the existing objects as additions, and one that
//! falls far behind gets only the net difference ([`Subscription`]).
//!
//! With a shard lease ([`Builder::sharded_by`]) it caches only the shards that are held, so a worker's memory is
//! proportional to its share. A shard is listed after its lease was written, so its objects are never older than the
//! lease.

mod actor;
mod event;
mod publisher;
mod reflector;
mod replica;
mod shard_revisions;
mod snapshot;
mod store;
mod subscription;
mod waiters;

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use tokio::sync::{Notify, oneshot, watch};
use trireme_service::actor::ActorError;

use self::actor::{InformerActor, Mailbox};
use self::publisher::Publisher;
use self::reflector::Reflector;
use self::waiters::Waiter;
use crate::client::Client;
use crate::key::ObjectKey;
use crate::leases::{Holdings, ShardLease};
use crate::object::{ApiResource, Cacheable, TypedResource};
use crate::params::ListParams;
use crate::scope::Scope;
use crate::tasks::Tasks;

pub use event::{Change, Event};
pub use snapshot::{Entry, IndexFn};
pub use store::Store;
pub use subscription::Subscription;

/// A handle to an informer, which stops when the last one is dropped.
#[derive(Debug)]
pub struct Informer<K> {
    actor: Arc<dyn Mailbox>,
    /// Dropped when the actor stops, which closes the subscriptions.
    publisher: Weak<Publisher<K>>,
    store: Store<K>,
    revision: watch::Receiver<i64>,
    scope: Scope,
    covered: watch::Receiver<Arc<Holdings>>,
    resource: Arc<ApiResource>,
}

impl<K> Clone for Informer<K> {
    fn clone(&self) -> Self {
        Self {
            actor: self.actor.clone(),
            publisher: self.publisher.clone(),
            store: self.store.clone(),
            revision: self.revision.clone(),
            scope: self.scope.clone(),
            covered: self.covered.clone(),
            resource: self.resource.clone(),
        }
    }
}

/// The configuration of an informer.
pub struct Builder<K> {
    reflector: Reflector<K>,
    indexes: Vec<(&'static str, IndexFn<K>)>,
    scope: Scope,
}

impl<K: TypedResource> Informer<K> {
    /// Watches a typed kind.
    #[must_use]
    pub fn builder(client: &Client) -> Builder<K> {
        Builder::new(client, K::resource())
    }
}

impl<K: Cacheable> Builder<K> {
    fn new(client: &Client, resource: ApiResource) -> Self {
        let reflector = Reflector {
            client: client.clone(),
            resource,
            namespace: String::new(),
            selection: ListParams::default(),
            metadata_only: false,
            tolerate_forbidden: false,
            transform: None,
        };
        Self { reflector, indexes: Vec::new(), scope: Scope::new(None) }
    }

    /// Only in this namespace.
    #[must_use]
    pub fn namespace(mut self, namespace: impl Into<String>) -> Self {
        self.reflector.namespace = namespace.into();
        self
    }

    /// Only with these labels.
    #[must_use]
    pub fn labels(mut self, selector: impl Into<String>) -> Self {
        self.reflector.selection = self.reflector.selection.labels(selector);
        self
    }

    /// Only with these fields.
    #[must_use]
    pub fn fields(mut self, selector: impl Into<String>) -> Self {
        self.reflector.selection = self.reflector.selection.fields(selector);
        self
    }

    /// Adds an index of the objects by `values`.
    #[must_use]
    pub fn index(mut self, name: &'static str, values: impl Fn(&K) -> Vec<String> + Send + Sync + 'static) -> Self {
        self.indexes.push((name, Arc::new(values)));
        self
    }

    /// Transforms each object before it is cached, for example to drop unused fields.
    #[must_use]
    pub fn transform(mut self, transform: impl Fn(&mut K) + Send + Sync + 'static) -> Self {
        self.reflector.transform = Some(Arc::new(transform));
        self
    }

    /// Requests only metadata, where the server supports that.
    #[must_use]
    pub fn metadata_only(mut self) -> Self {
        self.reflector.metadata_only = true;
        self
    }

    /// Marks access as revocable, so that a 403 after the first list is expected. For example, a node loses access to a
    /// Secret with the last Pod that uses it.
    #[must_use]
    pub fn tolerate_forbidden(mut self) -> Self {
        self.reflector.tolerate_forbidden = true;
        self
    }

    /// Only the shards that this lease holds.
    #[must_use]
    pub fn sharded_by(mut self, lease: &ShardLease) -> Self {
        self.scope = Scope::new(Some(lease));
        self
    }

    /// Starts the informer.
    #[must_use]
    pub fn start(self, tasks: &Tasks) -> Informer<K> {
        let Self { reflector, indexes, scope } = self;
        let resource = Arc::new(reflector.resource.clone());
        let publisher = Arc::new(Publisher::new(Store::new(indexes)));
        let (revision, covered) = (publisher.revision.subscribe(), publisher.synced_shards.subscribe());
        let (store, weak) = (publisher.store.clone(), Arc::downgrade(&publisher));
        let actor = InformerActor::spawn(reflector, publisher, scope.clone(), tasks.token().clone());
        Informer { actor: Arc::new(actor), publisher: weak, store, revision, scope, covered, resource }
    }
}

impl<K: Cacheable> Informer<K> {
    /// Watches a resource known at run time (`DynObject` or `MetaObject`).
    #[must_use]
    pub fn dynamic(client: &Client, resource: &ApiResource) -> Builder<K> {
        Builder::new(client, resource.clone())
    }

    /// The watched resource.
    #[must_use]
    pub fn resource(&self) -> &ApiResource {
        &self.resource
    }

    /// The objects.
    #[must_use]
    pub fn store(&self) -> Store<K> {
        self.store.clone()
    }

    /// Subscribes to changes, starting with an addition for every existing object.
    #[must_use]
    pub fn subscribe(&self) -> Subscription<K> {
        self.subscription(None)
    }

    /// Subscribes to the changes after this call returns. It omits existing objects, and those added or removed by
    /// acquiring or losing their shard. If the subscriber falls far behind, events are dropped and `missed` is
    /// notified.
    pub(crate) fn subscribe_to_changes(&self, missed: &Arc<Notify>) -> Subscription<K> {
        self.subscription(Some(missed.clone()))
    }

    fn subscription(&self, missed: Option<Arc<Notify>>) -> Subscription<K> {
        let (subscriber, subscription) = subscription::pair(missed);
        if let Some(publisher) = self.publisher.upgrade() {
            publisher.subscribe(subscriber);
        }
        subscription
    }

    /// Whether the first list is in the store.
    #[must_use]
    pub fn has_synced(&self) -> bool {
        *self.revision.borrow() > shard_revisions::UNSYNCED
    }

    /// The revision up to which everything is in the store.
    #[must_use]
    pub fn revision(&self) -> i64 {
        *self.revision.borrow()
    }

    /// Waits until the first list is in the store.
    pub async fn synced(&self) {
        self.wait_for_revision(shard_revisions::UNSYNCED + 1).await;
    }

    /// Waits until everything up to this revision is in the store.
    pub async fn reached(&self, revision: i64) {
        if *self.revision.borrow() < revision {
            self.wait(|reply| Waiter::Revision(revision, reply)).await;
        }
    }

    /// Waits until everything that was written before this call is in the store.
    pub async fn refresh(&self) -> i64 {
        self.wait(Waiter::Refresh).await
    }

    /// Registers a waiter with the actor, and again after each restart, until it gets a reply.
    async fn wait<T>(&self, waiter: impl Fn(oneshot::Sender<T>) -> Waiter) -> T {
        loop {
            let (reply, response) = oneshot::channel();
            if self.actor.register(waiter(reply)).await == Err(ActorError::Stopped) {
                // The component is shutting down.
                return std::future::pending().await;
            }
            if let Ok(response) = response.await {
                return response;
            }
        }
    }

    /// Makes the informer's actor panic, and waits until it has been restarted. Tests of recovery use this.
    pub async fn inject_panic(&self) {
        self.actor.inject_panic().await;
    }

    /// Whether it watches exactly the shards of this scope.
    pub(crate) fn has_scope(&self, scope: &Scope) -> bool {
        self.scope.is_same(scope)
    }

    /// The number of objects in each watched shard.
    #[must_use]
    pub fn counts(&self) -> BTreeMap<u32, u64> {
        let covered = self.covered.borrow().clone();
        let mut counts: BTreeMap<u32, u64> = covered.iter().map(|(shard, _)| (shard, 0)).collect();
        self.store.for_each(|key, _| {
            if let Some(count) = counts.get_mut(&covered.shard_of(key.partition_key())) {
                *count += 1;
            }
        });
        counts
    }

    /// Whether the shard of this partition key is watched.
    #[must_use]
    pub fn watches_partition(&self, partition_key: &str) -> bool {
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
    pub async fn until(&self, key: &ObjectKey, mut predicate: impl FnMut(Option<&K>) -> bool) {
        let mut revision = self.revision.clone();
        loop {
            revision.mark_unchanged();
            if predicate(self.store.get(key).as_deref()) {
                return;
            }
            if revision.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    async fn wait_for_revision(&self, revision: i64) {
        let mut receiver = self.revision.clone();
        if receiver.wait_for(|current| *current >= revision).await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}
