//! Informers: local caches of the objects of a selection.
//!
//! A supervised actor lists and watches. Readers get immutable snapshots, and subscribers get each change once and in
//! order, with its cause and revision. A late subscriber first gets the existing objects as additions, and one that
//! falls far behind gets only the net difference ([`Subscription`]).
//!
//! With a shard lease ([`Builder::sharded_by`]) it caches only the shards that are held, so a worker's memory is
//! proportional to its share. A shard is listed after its lease was written, so its objects are never older than the
//! lease. In a split shard, it can compress the objects that other workers reconcile ([`Builder::compress_by_owner`]).

mod actor;
mod compression;
mod erased;
mod event;
mod handle;
mod publisher;
mod reflector;
mod replica;
mod shard_revisions;
mod snapshot;
mod store;
mod subscription;
mod waiters;

use std::collections::BTreeMap;
use std::sync::Arc;

use self::compression::Compressor;
use self::erased::downcast_ref;
use self::reflector::Reflector;
use self::snapshot::Index;
use crate::client::Client;
use crate::key::ObjectKey;
use crate::leases::ShardLease;
use crate::object::{ApiResource, Cacheable, TypedResource};
use crate::params::ListParams;
use crate::scope::Scope;
use crate::tasks::Tasks;

pub(crate) use compression::Compressed;
pub(crate) use erased::{AnyChange, Cached, Downcast};
pub use event::{Change, Event};
pub(crate) use handle::Handle;
pub use snapshot::{Entry, IndexFn};
pub use store::Store;
pub use subscription::Subscription;

/// A handle to an informer, which stops when the last one is dropped.
pub struct Informer<K> {
    pub(crate) handle: Arc<Handle>,
    downcast: Downcast<K>,
}

impl<K> Clone for Informer<K> {
    fn clone(&self) -> Self {
        Self { handle: self.handle.clone(), downcast: self.downcast }
    }
}

impl<K> std::fmt::Debug for Informer<K> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Informer").field(&self.handle).finish()
    }
}

/// The configuration of an informer.
pub struct Builder<K> {
    reflector: Reflector,
    indexes: Vec<Index>,
    scope: Scope,
    downcast: Downcast<K>,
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
            decoder: reflector::decoder::<K>(None),
            filter: None,
            compressor: None,
        };
        Self { reflector, indexes: Vec::new(), scope: Scope::new(None), downcast: Downcast::new() }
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
        self.indexes.push(Index::new::<K>(name, Arc::new(values)));
        self
    }

    /// Transforms each object before it is cached, for example to drop unused fields.
    #[must_use]
    pub fn transform(mut self, transform: impl Fn(&mut K) + Send + Sync + 'static) -> Self {
        self.reflector.decoder = reflector::decoder::<K>(Some(Box::new(transform)));
        self
    }

    /// Caches only the objects that `filter` accepts, for a condition that no selector can express.
    #[must_use]
    pub fn filter(mut self, filter: fn(&K) -> bool) -> Self {
        self.reflector.filter = Some(Box::new(move |object| filter(downcast_ref(object))));
        self
    }

    /// In a split shard, compresses the objects whose owner another worker reconciles. They are still cached and
    /// indexed, but each read decodes them. `owner` returns the name of the key whose reconciler reads an object most.
    ///
    /// A [transform](Self::transform) must be idempotent. When work begins and at a resync, a compressed object may be
    /// skipped unless the key is its own or its owner's, so a controller must also watch the objects that it reconciles.
    #[must_use]
    pub fn compress_by_owner(mut self, owner: fn(&K) -> &str) -> Self
    where
        K: crate::object::Object,
    {
        self.reflector.compressor = Some(Arc::new(Compressor::new(owner)));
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
        Informer { handle: Handle::start(self.reflector, self.indexes, self.scope, tasks), downcast: self.downcast }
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
        &self.handle.resource
    }

    /// The objects.
    #[must_use]
    pub fn store(&self) -> Store<K> {
        Store { cache: self.handle.cache.clone(), downcast: self.downcast }
    }

    /// Subscribes to changes, starting with an addition for every existing object.
    #[must_use]
    pub fn subscribe(&self) -> Subscription<K> {
        Subscription { receiver: self.handle.subscribe(None), downcast: self.downcast }
    }

    /// Whether the first list is in the store.
    #[must_use]
    pub fn has_synced(&self) -> bool {
        self.revision() > shard_revisions::UNSYNCED
    }

    /// The revision up to which everything is in the store.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.handle.revision()
    }

    /// Waits until the first list is in the store.
    pub async fn synced(&self) {
        self.handle.synced().await;
    }

    /// Waits until everything up to this revision is in the store.
    pub async fn reached(&self, revision: i64) {
        self.handle.reached(revision).await;
    }

    /// Waits until everything that was written before this call is in the store.
    pub async fn refresh(&self) -> i64 {
        self.handle.refresh().await
    }

    /// Makes the informer's actor panic, and waits until it has been restarted. Tests of recovery use this.
    pub async fn inject_panic(&self) {
        self.handle.inject_panic().await;
    }

    /// The number of objects in each watched shard.
    #[must_use]
    pub fn counts(&self) -> BTreeMap<u32, u64> {
        self.handle.counts()
    }

    /// Whether the shard of this partition key is watched.
    #[must_use]
    pub fn watches_partition(&self, partition_key: &str) -> bool {
        self.handle.watches_partition(partition_key)
    }

    /// Waits until `predicate` accepts the object at `key`, which is `None` if it does not exist.
    pub async fn until(&self, key: &ObjectKey, mut predicate: impl FnMut(Option<&K>) -> bool) {
        self.handle.until(key, |object| predicate(object.map(downcast_ref))).await;
    }
}
