//! Shard leases: a worker's fenced ownership of ranges of keys.
//!
//! - A *group* is the workers that share one set of leases.
//! - A *key* is the name of an object that a controller reconciles. A shard's key count is its number of objects.
//! - A *part* is the subset of a split shard's keys that one lease covers.
//! - A *term* is the time for which a worker holds a lease in one epoch. A [`LeaseGuard`] is one operation within it.
//!
//! Each worker renews a Lease of its own as a heartbeat, under an identity that is new at each start. Each shard has a
//! record, also a Lease, which is written only when the shard moves. Its revision is the epoch that fences every write
//! in the shard. Workers list the whole group ([`api_records`]), follow it with a watch ([`watched`]), and derive the
//! same assignment from it ([`balance`]):
//!
//! - A shard is free when its holder has no Lease. It is acquired in a transaction that compares the record and checks
//!   that the Lease is still absent.
//! - A worker has expired when its Lease is unchanged for the lease duration, measured on an observer's monotonic clock
//!   ([`expiry`]). The observer deletes that version of the Lease, so all workers
//!   agree. A worker that shuts down releases all its shards by deleting its own Lease. If two workers' durations
//!   differ, the longer one applies.
//! - Before a handover, the holder starts no new work in the shard, and writes the record once running work has
//!   finished or timed out.
//! - A worker whose renewal is overdue pauses: it starts no new work. If the API server refuses its calls, or is slow
//!   for three lease durations, it also aborts its running work. It then rewrites its records before it resumes, which
//!   fences its own writes still in flight.
//! - Workers that run different controllers ([`Settings::controller_set`]) never hold shards at the same time.
//! - While a healthy worker exists, no shard is unowned for longer than the lease duration plus two seconds.
//! - A shard that is too large for one worker is [`split`] into parts, whose leases follow the same rules.
//!
//! Losing a lease only pauses a worker, which keeps trying to acquire shards. Safety does not depend on its noticing,
//! because the store rejects its writes.
//!
//! With an API server that does not support fences there is one shard and a plain leader [`election`].

mod actor;
mod api_records;
mod balance;
mod election;
mod encoding;
mod expiry;
pub(crate) mod holdings;
mod id;
mod manager;
mod overview;
mod protocol;
mod rate;
mod record;
mod settings;
#[cfg(test)]
mod simulation;
mod split;
mod watched;

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use trireme_service::actor::Address;
use uuid::Uuid;

use self::actor::LeaseActor;
use self::api_records::ApiRecords;
use self::election::Election;
use self::manager::LeaseManager;
use self::protocol::{Protocol, Shared};
use self::settings::RecordNames;
use crate::client::Client;
use crate::key::ObjectKey;
use crate::runtime::StopOnDrop;
use crate::tasks::Tasks;

pub(crate) use holdings::{ForeignParts, Grant};
pub use holdings::{Holdings, LeaseGuard};
pub(crate) use id::LeaseId;
pub use overview::{Overview, ShardOverview, SplitOverview, WorkerLoad, WorkerOverview, worker_loads};
pub use settings::Settings;

/// A handle to a worker's shard leases.
#[derive(Debug, Clone)]
pub struct ShardLease {
    names: Arc<RecordNames>,
    identity: Arc<str>,
    state: watch::Receiver<Arc<Holdings>>,
    pause_time: watch::Receiver<Option<Instant>>,
    overview: watch::Receiver<Arc<overview::Observation>>,
    keys: watch::Sender<Arc<record::KeyCounts>>,
    sizes: watch::Sender<Arc<record::KeyCounts>>,
    split_threshold: u64,
    rate: Arc<rate::Rate>,
    poll_now: Arc<Notify>,
    /// `None` if a test controls the holdings.
    actor: Option<Address<LeaseActor>>,
}

impl ShardLease {
    /// Starts acquiring shards. They are released when the tasks shut down.
    #[must_use]
    pub fn start(client: &Client, settings: Settings, tasks: &Tasks) -> Self {
        let identity: Arc<str> = format!("{}_{}", settings.host, Uuid::new_v4()).into();
        let shards = if client.supports_fencing() { settings.shards } else { 1 };
        let (lease, shared) = Self::new(&settings, identity.clone(), shards, tasks.token());
        let client = client.clone();
        let rate = lease.rate.clone();
        let create = move |shared, restarted| -> Box<dyn Protocol> {
            if !client.supports_fencing() {
                return Box::new(Election::new(&client, settings.clone(), identity.clone(), shared));
            }
            let records = ApiRecords::new(&client, &settings, rate.clone());
            let manager = LeaseManager::new(records, &settings, identity.clone(), shared).aligned();
            Box::new(if restarted { manager.restarted() } else { manager })
        };
        let actor = LeaseActor::spawn(lease.names.group(), shared, create);
        // Shutdown waits until the actor has released the shards, so that the next worker need not wait for an expiry.
        let guard = StopOnDrop(actor.clone());
        tasks.spawn_to_completion("lease", async move { guard.stopped().await });
        Self { actor: Some(actor), ..lease }
    }

    fn new(settings: &Settings, identity: Arc<str>, shards: u32, shutdown: &CancellationToken) -> (Self, Shared) {
        let (state_tx, state) = watch::channel(Arc::new(Holdings::new(shards, [])));
        let (pause_time_tx, pause_time) = watch::channel(None);
        let (overview_tx, overview) = watch::channel(Arc::default());
        let (keys, key_counts) = watch::channel(Arc::default());
        let (sizes, current_sizes) = watch::channel(Arc::default());
        let poll_now = Arc::new(Notify::new());
        let lease = Self {
            names: Arc::new(settings.names.clone()),
            identity,
            state,
            pause_time,
            overview,
            keys,
            sizes,
            split_threshold: settings.split_threshold,
            rate: Arc::default(),
            poll_now: poll_now.clone(),
            actor: None,
        };
        let shared = Shared {
            state: state_tx,
            pause_time: pause_time_tx,
            overview: overview_tx,
            keys: key_counts,
            sizes: current_sizes,
            poll_now,
            shutdown: shutdown.clone(),
        };
        (lease, shared)
    }

    pub(crate) fn count_reconciliation(&self) {
        self.rate.count();
    }

    /// A lease whose holdings the caller controls, for tests. Its records are named `trireme-test-SHARD`.
    #[must_use]
    pub fn holding(state: watch::Receiver<Arc<Holdings>>) -> Self {
        let settings = Settings::sharded("trireme-test", 1, "");
        let (lease, _) = Self::new(&settings, "test".into(), 1, &CancellationToken::new());
        Self { state, ..lease }
    }

    /// This worker's identity.
    #[must_use]
    pub fn identity(&self) -> &str {
        &self.identity
    }

    /// The current holdings.
    #[must_use]
    pub fn holdings(&self) -> Arc<Holdings> {
        self.state.borrow().clone()
    }

    /// Subscribes to the holdings.
    #[must_use]
    pub fn watch(&self) -> watch::Receiver<Arc<Holdings>> {
        self.state.clone()
    }

    /// Starts an operation on `partition_key`, or returns `None` if its shard is not held. In a split shard, this
    /// covers none of the parts.
    #[must_use]
    pub fn enter(&self, partition_key: &str) -> Option<LeaseGuard> {
        self.enter_key(&ObjectKey::cluster(partition_key))
    }

    /// Starts an operation on a key, or returns `None` if its shard or part is not held.
    #[must_use]
    pub fn enter_key(&self, key: &ObjectKey) -> Option<LeaseGuard> {
        LeaseGuard::enter(&self.names, &self.state, key)
    }

    /// Waits until the shard of `partition_key` is held, and starts an operation on it like [`Self::enter`].
    pub async fn entered(&self, partition_key: &str) -> LeaseGuard {
        let mut state = self.state.clone();
        loop {
            state.mark_unchanged();
            if let Some(guard) = self.enter(partition_key) {
                return guard;
            }
            if state.changed().await.is_err() {
                // The actor has stopped, so the component is shutting down.
                std::future::pending::<()>().await;
            }
        }
    }

    /// Waits while a renewal is overdue, so that new work neither competes with it nor starts in a shard that may have
    /// moved.
    pub(crate) async fn wait_for_renewal(&self) {
        let mut pause_time = self.pause_time.clone();
        // If the actor has stopped, so has every term.
        let _ = pause_time.wait_for(|time| time.is_none_or(|time| Instant::now() <= time)).await;
    }

    /// Reports that a write was fenced off, so that the records are read again immediately.
    pub fn report_fenced_write(&self) {
        metrics::counter!("trireme_claims_refused_total", "claims" => self.names.group().to_owned()).increment(1);
        self.poll_now.notify_one();
    }

    /// Reports the key counts of held shards, by which workers balance. Pass only shards that were counted in full; the
    /// others keep their count from their last move.
    pub fn report_key_counts(&self, keys: BTreeMap<u32, u64>) {
        self.keys.send_replace(Arc::new(keys));
    }

    /// Sets the current key counts of held shards, which decide splits and merges. Unlike those of
    /// [`Self::report_key_counts`], they need not be stable.
    pub fn set_shard_sizes(&self, keys: BTreeMap<u32, u64>) {
        let count_large =
            |keys: &record::KeyCounts| keys.values().filter(|keys| **keys >= self.split_threshold).count();
        let keys = Arc::new(keys);
        let previous = self.sizes.send_replace(keys.clone());
        if self.split_threshold > 0 && count_large(&keys) > count_large(&previous) {
            self.poll_now.notify_one();
        }
    }

    /// The assignment of shards, as last read.
    #[must_use]
    pub fn overview(&self) -> Overview {
        let observation = self.overview.borrow().clone();
        observation.overview(self.names.group(), &self.identity)
    }

    /// The split shards, as last read.
    #[must_use]
    pub fn splits(&self) -> Vec<SplitOverview> {
        self.overview.borrow().splits()
    }

    /// Makes the lease's actor panic, and waits until it has been restarted. Tests of recovery use this.
    pub async fn inject_panic(&self) {
        if let Some(actor) = &self.actor {
            actor.inject_panic().await;
        }
    }
}
