//! Informers: local caches of the objects of a selection.
//!
//! One task lists and watches. Readers get immutable snapshots, and subscribers get each change once and in order, with its
//! cause and revision. A late subscriber first gets the existing objects as additions, and one that falls far behind gets
//! only the net difference ([`Subscription`]).
//!
//! With a shard lease ([`Builder::within`]) it caches only the shards that are held, so a worker's memory is proportional
//! to its share. A shard is listed after its lease was written, so its objects are never older than the lease.

mod cover;
mod follow;
mod replica;
mod snapshot;
mod store;
mod subscription;

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use trireme_telemetry::Cause;

use crate::claims::{Holdings, ShardLease};
use crate::client::Client;
use crate::key::ObjectKey;
use crate::object::{ApiResource, Kept, Known};
use crate::params::ListParams;
use crate::scope::Scope;
use crate::tasks::Tasks;

pub use snapshot::{Entry, IndexFn};
pub use store::Store;
pub use subscription::Subscription;

/// A change of an object.
#[derive(Debug, Clone)]
pub enum Change<K> {
    /// It entered the selection.
    Added(Arc<K>),
    /// It changed.
    Updated {
        /// The previous state.
        old: Arc<K>,
        /// The current state.
        new: Arc<K>,
    },
    /// It was deleted or left the selection. This is its last state.
    Deleted(Arc<K>),
}

impl<K> Change<K> {
    /// The newest state of the object.
    #[must_use]
    pub fn object(&self) -> &Arc<K> {
        match self {
            Change::Added(object) | Change::Deleted(object) | Change::Updated { new: object, .. } => object,
        }
    }
}

/// A change and its cause.
#[derive(Debug, Clone)]
pub struct Event<K> {
    /// The change.
    pub change: Change<K>,
    /// The trace context of the write. It is empty if unknown, as for a deletion found by a relist.
    pub cause: Cause,
    /// The revision of the write.
    pub revision: i64,
    /// Whether the object already existed at the subscription or the first list.
    pub initial: bool,
}

/// The capacity of the command queue. Further callers wait.
const QUESTIONS: usize = 256;

/// The subscribers that the task has not registered yet.
type Newcomers<K> = Arc<Mutex<Vec<subscription::Feed<K>>>>;

enum Command {
    /// There are new subscribers.
    Welcome,
    /// Replies once all events up to the server's current revision have been handled.
    Refresh(oneshot::Sender<i64>),
    /// Replies once this revision has been handled.
    Reach(i64, oneshot::Sender<()>),
}

/// A handle to an informer, which stops when the last one is dropped.
#[derive(Debug)]
pub struct Informer<K> {
    commands: mpsc::Sender<Command>,
    newcomers: Newcomers<K>,
    store: Store<K>,
    revision: watch::Receiver<i64>,
    scope: Scope,
    covered: watch::Receiver<Arc<Holdings>>,
    resource: Arc<ApiResource>,
}

impl<K> Clone for Informer<K> {
    fn clone(&self) -> Self {
        Self {
            commands: self.commands.clone(),
            newcomers: self.newcomers.clone(),
            store: self.store.clone(),
            revision: self.revision.clone(),
            scope: self.scope.clone(),
            covered: self.covered.clone(),
            resource: self.resource.clone(),
        }
    }
}

type Transform<K> = Arc<dyn Fn(&mut K) + Send + Sync>;

/// The configuration of an informer.
pub struct Builder<K> {
    client: Client,
    resource: ApiResource,
    namespace: String,
    selection: ListParams,
    metadata_only: bool,
    fleeting: bool,
    indexes: Vec<(&'static str, IndexFn<K>)>,
    transform: Option<Transform<K>>,
    scope: Scope,
}

impl<K: Known> Informer<K> {
    /// Watches a typed kind.
    #[must_use]
    pub fn builder(client: &Client) -> Builder<K> {
        Builder::new(client, K::resource())
    }
}

impl<K: Kept> Builder<K> {
    fn new(client: &Client, resource: ApiResource) -> Self {
        Self {
            client: client.clone(),
            resource,
            namespace: String::new(),
            selection: ListParams::default(),
            metadata_only: false,
            fleeting: false,
            indexes: Vec::new(),
            transform: None,
            scope: Scope::of(None),
        }
    }

    /// Only in this namespace.
    #[must_use]
    pub fn namespace(mut self, namespace: impl Into<String>) -> Self {
        self.namespace = namespace.into();
        self
    }

    /// Only with these labels.
    #[must_use]
    pub fn labels(mut self, selector: impl Into<String>) -> Self {
        self.selection = self.selection.labels(selector);
        self
    }

    /// Only with these fields.
    #[must_use]
    pub fn fields(mut self, selector: impl Into<String>) -> Self {
        self.selection = self.selection.fields(selector);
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
        self.transform = Some(Arc::new(transform));
        self
    }

    /// Requests only metadata, where the server supports that.
    #[must_use]
    pub fn metadata_only(mut self) -> Self {
        self.metadata_only = true;
        self
    }

    /// Access may be lost, as a node loses a Secret with its last Pod, so a rejection after the first list is expected.
    #[must_use]
    pub fn fleeting(mut self) -> Self {
        self.fleeting = true;
        self
    }

    /// Only the shards that this lease holds.
    #[must_use]
    pub fn within(mut self, claim: &ShardLease) -> Self {
        self.scope = Scope::of(Some(claim));
        self
    }

    /// Starts the informer.
    #[must_use]
    pub fn start(self, tasks: &Tasks) -> Informer<K> {
        let (commands, receiver) = mpsc::channel(QUESTIONS);
        let newcomers = Newcomers::default();
        let (advance, revision) = watch::channel(cover::UNSYNCED);
        let (cover, covered) = watch::channel(Arc::new(Holdings::new(1, [])));
        let store = Store::new(self.indexes.clone());
        let (scope, resource) = (self.scope.clone(), Arc::new(self.resource.clone()));
        let ends = follow::Ends {
            store: store.clone(),
            commands: receiver,
            newcomers: newcomers.clone(),
            advance,
            covered: cover,
        };
        tasks.spawn("informer", follow::run(self, ends));
        Informer { commands, newcomers, store, revision, scope, covered, resource }
    }
}

impl<K: Kept> Informer<K> {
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
        let (feed, subscription) = subscription::pair(None);
        if self.commands.is_closed() {
            // The informer has stopped, so the subscription is closed.
            return subscription;
        }
        self.newcomers.lock().push(feed);
        // If the queue is full, another command will wake the task.
        let _ = self.commands.try_send(Command::Welcome);
        subscription
    }

    /// Subscribes to the changes after this call returns. It omits existing objects, and those that come and go with
    /// their shard. If the subscriber falls far behind, events are dropped and `missed` is notified.
    pub(crate) async fn news(&self, missed: &Arc<Notify>) -> Subscription<K> {
        let (feed, subscription) = subscription::pair(Some(missed.clone()));
        self.newcomers.lock().push(feed);
        // The task registers new subscribers before it replies.
        self.answer(|reply| Command::Reach(cover::UNSYNCED, reply)).await;
        subscription
    }

    /// Whether the first list is in the store.
    #[must_use]
    pub fn has_synced(&self) -> bool {
        *self.revision.borrow() > cover::UNSYNCED
    }

    /// The revision up to which everything is in the store.
    #[must_use]
    pub fn revision(&self) -> i64 {
        *self.revision.borrow()
    }

    /// Waits until the first list is in the store.
    pub async fn synced(&self) {
        self.past(cover::UNSYNCED + 1).await;
    }

    /// Waits until everything up to this revision is in the store.
    pub async fn reached(&self, revision: i64) {
        if *self.revision.borrow() < revision {
            self.answer(|reply| Command::Reach(revision, reply)).await;
        }
    }

    /// Waits until everything that was written before this call is in the store.
    pub async fn refresh(&self) -> i64 {
        self.answer(Command::Refresh).await
    }

    async fn answer<T>(&self, ask: impl FnOnce(oneshot::Sender<T>) -> Command) -> T {
        let (reply, answer) = oneshot::channel();
        let _ = self.commands.send(ask(reply)).await;
        match answer.await {
            Ok(answer) => answer,
            // The informer has stopped, so the component is shutting down.
            Err(_) => std::future::pending().await,
        }
    }

    /// Whether it watches exactly the shards of this scope.
    pub(crate) fn is_within(&self, scope: &Scope) -> bool {
        self.scope.is(scope)
    }

    /// The number of objects in each watched shard.
    #[must_use]
    pub fn counts(&self) -> BTreeMap<u32, u64> {
        let covered = self.covered.borrow().clone();
        let mut counts: BTreeMap<u32, u64> = covered.iter().map(|(shard, _)| (shard, 0)).collect();
        self.store.each(|key, _| {
            if let Some(count) = counts.get_mut(&covered.shard_of(key.place())) {
                *count += 1;
            }
        });
        counts
    }

    /// Whether the shard of this partition key is watched.
    #[must_use]
    pub fn looks_at(&self, place: &str) -> bool {
        let covered = self.covered.borrow();
        covered.epoch(covered.shard_of(place)).is_some()
    }

    /// Waits until a shard has been listed in this epoch or a later one.
    pub(crate) async fn covers(&self, shard: u32, epoch: i64) {
        let mut covered = self.covered.clone();
        if covered.wait_for(|covered| covered.epoch(shard) == Some(epoch)).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Waits until `seen` accepts the object at `key`, which is `None` if it does not exist.
    pub async fn until(&self, key: &ObjectKey, mut seen: impl FnMut(Option<&K>) -> bool) {
        let mut revision = self.revision.clone();
        loop {
            revision.mark_unchanged();
            if seen(self.store.get(key).as_deref()) {
                return;
            }
            if revision.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    async fn past(&self, revision: i64) {
        let mut receiver = self.revision.clone();
        if receiver.wait_for(|at| *at >= revision).await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}
