//! The controller runtime. A reconciler handles one key. The runtime provides the triggers, mutual exclusion per key,
//! backoff, spans and fences, and does not run a key again before the informers have seen its writes.
//!
//! With a shard lease, work on a shard starts once it is held and every informer has caught up. When it is lost, its
//! keys are dropped and the other shards continue. All shards share one queue and one concurrency limit. A controller
//! without shards waits; it never exits by itself.
//!
//! A key passes through three stages: the [`enqueuer`] turns informer events into keys, the [`dispatcher`] actor queues
//! them, and the [`executor`] reconciles each in a task of its own.

mod backlog;
mod dispatcher;
mod enqueuer;
mod executor;
mod queue_metrics;
mod reactions;
mod reconciler;
mod source;
mod terms;

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use tokio_util::sync::CancellationToken;
use trireme_service::actor::Address;

use self::dispatcher::Dispatcher;
use self::enqueuer::Enqueuer;
use self::executor::Executor;
use self::source::{Source, Sources, TriggerOn, key_fn};
use self::terms::Granularity;
use crate::clock::{Clock, Delays};
use crate::informer::{Change, Informer};
use crate::key::ObjectKey;
use crate::leases::ShardLease;
use crate::object::Cacheable;
use crate::queue::{DEFAULT_BACKOFF, WorkQueue};
use crate::runtime::StopOnDrop;
use crate::scope::Scope;

pub use reconciler::{Action, ReconcileError, Reconciler};

/// A controller's configuration.
pub struct Controller {
    name: &'static str,
    sources: Vec<Source>,
    queue: WorkQueue<ObjectKey>,
    lease: Option<ShardLease>,
    granularity: Granularity,
    clock: Clock,
    delays: Option<Delays>,
    trace_window: Duration,
    backoff: RangeInclusive<Duration>,
    resync: Option<Duration>,
    quiet: bool,
    sync_timeout: Option<Duration>,
    initial_keys: Vec<ObjectKey>,
}

impl Controller {
    /// `name` appears in its spans and fences, as in "deployment".
    #[must_use]
    pub fn new(name: &'static str) -> Self {
        Self {
            name,
            sources: Vec::new(),
            queue: WorkQueue::new(),
            lease: None,
            granularity: Granularity::Key,
            clock: Clock::system(),
            delays: None,
            trace_window: Duration::from_secs(600),
            backoff: DEFAULT_BACKOFF,
            resync: None,
            quiet: false,
            sync_timeout: None,
            initial_keys: Vec::new(),
        }
    }

    /// Queues `keys` of an object when it changes. For an update, both the old and the new state count.
    #[must_use]
    pub fn watch<K: Cacheable>(
        self,
        informer: &Informer<K>,
        keys: impl Fn(&K) -> Vec<ObjectKey> + Send + Sync + 'static,
    ) -> Self {
        self.watch_changes(informer, move |change| match change {
            Change::Added(object) | Change::Deleted(object) => keys(object),
            Change::Updated { old, new } => {
                let mut union = keys(new);
                for key in keys(old) {
                    if !union.contains(&key) {
                        union.push(key);
                    }
                }
                union
            }
        })
    }

    /// Queues `keys` of each change. Existing objects appear as `Added` when work begins.
    #[must_use]
    pub fn watch_changes<K: Cacheable>(
        mut self,
        informer: &Informer<K>,
        keys: impl Fn(&Change<K>) -> Vec<ObjectKey> + Send + Sync + 'static,
    ) -> Self {
        self.sources.push(Source { informer: informer.handle.clone(), trigger_on: TriggerOn::All(key_fn(keys)) });
        self
    }

    /// Like [`Self::watch_changes`], for secondary objects such as a Pod's Node. Existing ones queue nothing when work
    /// begins.
    #[must_use]
    pub fn depends_on<K: Cacheable>(
        mut self,
        informer: &Informer<K>,
        keys: impl Fn(&Change<K>) -> Vec<ObjectKey> + Send + Sync + 'static,
    ) -> Self {
        self.sources.push(Source { informer: informer.handle.clone(), trigger_on: TriggerOn::Changes(key_fn(keys)) });
        self
    }

    /// Declares an informer that is only read. It must sync before work begins, and see the controller's writes.
    #[must_use]
    pub fn reads<K: Cacheable>(mut self, informer: &Informer<K>) -> Self {
        self.sources.push(Source { informer: informer.handle.clone(), trigger_on: TriggerOn::None });
        self
    }

    /// Restricts work to the shards of this lease, and fences all writes. A key belongs to its namespace's shard, and a
    /// key without one is taken as a Namespace's name. Another worker may reconcile other keys of the same namespace.
    #[must_use]
    pub fn lease(mut self, lease: &ShardLease) -> Self {
        self.lease = Some(lease.clone());
        self
    }

    /// Keeps all keys of a namespace on one worker even if its shard is split, for a reconciler that compares them in
    /// memory.
    #[must_use]
    pub fn shard_by_namespace(mut self) -> Self {
        self.granularity = Granularity::Namespace;
        self
    }

    /// Sets the clock.
    #[must_use]
    pub fn clock(mut self, clock: &Clock) -> Self {
        self.clock = clock.clone();
        self
    }

    /// Counts this controller's work in the [activity](Clock::activity) of an adjustable clock.
    #[must_use]
    pub fn holds_clock(mut self, delays: Delays) -> Self {
        self.delays = Some(delays);
        self
    }

    /// Sets the maximum age of a parent cause. A reconciliation for an older one starts a new trace.
    #[must_use]
    pub fn trace_window(mut self, window: Duration) -> Self {
        self.trace_window = window;
        self
    }

    /// Sets the first and the longest delay before a failed key is retried. The default is 5 ms to 1000 s.
    #[must_use]
    pub fn backoff(mut self, delays: RangeInclusive<Duration>) -> Self {
        self.backoff = delays;
        self
    }

    /// Queues every key this often.
    #[must_use]
    pub fn resync(mut self, period: Duration) -> Self {
        self.resync = Some(period);
        self
    }

    /// Omits the span of a reconciliation without a cause, such as a periodic one. Its writes are still traced.
    #[must_use]
    pub fn skip_span_without_cause(mut self) -> Self {
        self.quiet = true;
        self
    }

    /// Sets a timeout for the informers' sync, after which work begins without them. The garbage collector needs this,
    /// since one of its resources may be broken. A late informer's keys are queued when it syncs.
    #[must_use]
    pub fn sync_timeout(mut self, timeout: Duration) -> Self {
        self.sync_timeout = Some(timeout);
        self
    }

    /// Queues this key whenever work begins, for a periodic controller.
    #[must_use]
    pub fn initial_key(mut self, key: ObjectKey) -> Self {
        self.initial_keys.push(key);
        self
    }

    /// A queue for adding keys from elsewhere. They move to the controller's own queue at once.
    #[must_use]
    pub fn queue(&self) -> WorkQueue<ObjectKey> {
        self.queue.clone()
    }

    /// Runs with this many concurrent reconciliations, until dropped.
    pub async fn run(self, workers: usize, reconciler: Arc<dyn Reconciler>) {
        self.start(workers, reconciler).1.await;
    }

    /// Like [`Self::run`], and also returns a handle to the running controller.
    pub fn start(
        self,
        workers: usize,
        reconciler: Arc<dyn Reconciler>,
    ) -> (ControllerHandle, impl Future<Output = ()> + Send + use<>) {
        let Self {
            name,
            sources,
            queue,
            lease,
            granularity,
            clock,
            delays,
            trace_window,
            backoff,
            resync,
            quiet,
            sync_timeout,
            initial_keys,
        } = self;
        let scope = Scope::new(lease.as_ref());
        let sources = Arc::new(Sources { controller: name, all: sources, scope, granularity, sync_timeout });
        let stopped = CancellationToken::new();
        let executor = Executor {
            name,
            lease,
            sources: sources.clone(),
            reconciler,
            clock: clock.clone(),
            trace_window,
            backoff,
            skip_span_without_cause: quiet,
        };
        let dispatcher = Dispatcher::spawn(executor, workers.max(1), stopped.clone());
        let enqueuer = Arc::new(Enqueuer {
            sources,
            dispatcher: dispatcher.clone(),
            external: queue,
            initial_keys,
            resync,
            delays,
            flushes: Default::default(),
        });
        if delays.is_some() {
            clock.add_participant(Arc::<Enqueuer>::downgrade(&enqueuer));
        }
        let guards = (stopped.drop_guard(), StopOnDrop(dispatcher.clone()));
        let running = async move {
            let _guards = guards;
            enqueuer.run().await;
        }
        .boxed();
        (ControllerHandle { dispatcher }, running)
    }
}

/// A handle to a running controller. It does not keep the controller running.
#[derive(Debug, Clone)]
pub struct ControllerHandle {
    dispatcher: Address<Dispatcher>,
}

impl ControllerHandle {
    /// Makes the controller's actor panic, and waits until it has been restarted. Tests of recovery use this.
    pub async fn inject_panic(&self) {
        self.dispatcher.inject_panic().await;
    }
}
