//! Shard leases: a worker's fenced ownership of ranges of keys.
//!
//! Each worker renews a Lease of its own as a heartbeat, under an identity that is new at each start. Each shard has a
//! record, also a Lease, which is written only when the shard moves. Its revision is the epoch that fences every write in
//! the shard. Workers read the whole group with one linearizable list ([`leases`]) and derive the same assignment from it
//! ([`balance`]).
//!
//! - A shard is free when its holder has no Lease. It is acquired in a transaction that compares the record and checks that
//!   the Lease is still absent.
//! - A worker has expired when its Lease is unchanged for the lease duration, measured on an observer's monotonic clock
//!   over reads at most a quarter of the duration apart. The observer deletes that version of the Lease, so all workers
//!   agree. A worker that shuts down releases all its shards by deleting its own Lease. If two workers' durations differ,
//!   the longer one applies.
//! - Before a handover, the holder starts no new work in the shard, and writes the record once running work has finished or
//!   timed out.
//! - A worker that paused because it could not renew rewrites its records before it resumes, which fences its own writes
//!   still in flight.
//! - Workers that run different controllers ([`Settings::doing`]) never hold shards at the same time.
//! - While a healthy worker exists, no shard is unowned for longer than the lease duration plus two seconds.
//!
//! Losing a lease only pauses a worker, which keeps trying to acquire shards. Safety does not depend on its noticing,
//! because the store rejects its writes.
//!
//! With an API server that does not support fences there is one shard and a plain leader [`election`].

mod actor;
mod balance;
mod election;
mod expiry;
pub(crate) mod holdings;
mod leases;
mod manager;
mod overview;
mod protocol;
mod record;
mod settings;
#[cfg(test)]
mod simulation;

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;
use trireme_service::actor::Address;
use uuid::Uuid;

use self::actor::LeaseActor;
use self::election::Election;
use self::leases::Leases;
use self::manager::LeaseManager;
use self::protocol::{Protocol, Shared};
use self::settings::Names;
use crate::client::Client;
use crate::runtime::StopOnDrop;
use crate::tasks::Tasks;

pub use holdings::{Hold, Holdings};
pub use overview::{Overview, ShardOverview, WorkerOverview};
pub use settings::Settings;

/// A handle to a worker's shard leases.
#[derive(Debug, Clone)]
pub struct ShardLease {
    names: Arc<Names>,
    identity: Arc<str>,
    state: watch::Receiver<Arc<Holdings>>,
    overview: watch::Receiver<Arc<overview::Observation>>,
    keys: watch::Sender<Arc<record::Keys>>,
    fenced_off: Arc<Notify>,
    /// `None` if a test controls the holdings.
    actor: Option<Address<LeaseActor>>,
}

/// The former name of [`ShardLease`].
#[deprecated(note = "renamed to `ShardLease`")]
pub type Claim = ShardLease;

impl ShardLease {
    /// Starts acquiring shards. They are released when the tasks shut down.
    #[must_use]
    pub fn start(client: &Client, settings: Settings, tasks: &Tasks) -> Self {
        let identity: Arc<str> = format!("{}_{}", settings.host, Uuid::new_v4()).into();
        let shards = if client.fences() { settings.shards } else { 1 };
        let (lease, shared) = Self::new(&settings.names, identity.clone(), shards, tasks.token());
        let (client, names) = (client.clone(), lease.names.clone());
        let create = move |shared, restarted| -> Box<dyn Protocol> {
            if !client.fences() {
                return Box::new(Election::new(&client, settings.clone(), identity.clone(), shared));
            }
            let records = Leases::new(&client, &names, &settings);
            let manager = LeaseManager::new(records, &settings, identity.clone(), shared);
            Box::new(if restarted { manager.restarted() } else { manager })
        };
        let actor = LeaseActor::spawn(lease.names.group(), shared, create);
        // Shutdown waits until the actor has released the shards, so that the next worker need not wait for an expiry.
        let guard = StopOnDrop(actor.clone());
        tasks.spawn_to_end("claim", async move { guard.stopped().await });
        Self { actor: Some(actor), ..lease }
    }

    fn new(names: &Names, identity: Arc<str>, shards: u32, shutdown: &CancellationToken) -> (Self, Shared) {
        let (publish, state) = watch::channel(Arc::new(Holdings::new(shards, [])));
        let (publish_overview, overview) = watch::channel(Arc::default());
        let (keys, key_counts) = watch::channel(Arc::default());
        let fenced_off = Arc::new(Notify::new());
        let lease = Self {
            names: Arc::new(names.clone()),
            identity,
            state,
            overview,
            keys,
            fenced_off: fenced_off.clone(),
            actor: None,
        };
        let shared = Shared {
            state: publish,
            overview: publish_overview,
            keys: key_counts,
            fenced_off,
            shutdown: shutdown.clone(),
        };
        (lease, shared)
    }

    /// A lease whose holdings the caller controls, for tests. Its records are named `trireme-test-SHARD`.
    #[must_use]
    pub fn holding(state: watch::Receiver<Arc<Holdings>>) -> Self {
        let names = Names::Shards("trireme-test".to_owned());
        let (lease, _) = Self::new(&names, "test".into(), 1, &CancellationToken::new());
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

    /// Starts an operation on `partition_key`, or returns `None` if its shard is not held.
    #[must_use]
    pub fn enter(&self, partition_key: &str) -> Option<Hold> {
        Hold::enter(&self.names, &self.state, partition_key)
    }

    /// Waits until work at `partition_key` may begin.
    pub async fn entered(&self, partition_key: &str) -> Hold {
        let mut state = self.state.clone();
        loop {
            state.mark_unchanged();
            if let Some(hold) = self.enter(partition_key) {
                return hold;
            }
            if state.changed().await.is_err() {
                // The actor has stopped, so the component is shutting down.
                std::future::pending::<()>().await;
            }
        }
    }

    /// A write was fenced off: read the records again at once.
    pub fn doubt(&self) {
        metrics::counter!("trireme_claims_refused_total", "claims" => self.names.group().to_owned()).increment(1);
        self.fenced_off.notify_one();
    }

    /// Reports the key counts of held shards, by which workers balance. Pass only shards that were counted in full; the
    /// others keep their count from their last move.
    pub fn weigh(&self, keys: BTreeMap<u32, u64>) {
        self.keys.send_replace(Arc::new(keys));
    }

    /// The assignment of shards, as last read.
    #[must_use]
    pub fn overview(&self) -> Overview {
        let observation = self.overview.borrow().clone();
        observation.overview(self.names.group(), &self.identity)
    }

    /// Makes the lease's actor panic, and waits until it has been restarted. Tests of recovery use this.
    pub async fn inject_panic(&self) {
        if let Some(actor) = &self.actor {
            actor.inject_panic().await;
        }
    }
}
