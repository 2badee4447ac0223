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
mod holdings;
mod leases;
mod observe;
mod overview;
mod record;
#[cfg(test)]
mod simulation;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::client::Client;
use crate::clock::Clock;
use crate::context;
use crate::tasks::Tasks;

pub use holdings::{Hold, Holdings};
pub use overview::{Overview, ShardOverview, WorkerOverview};

/// The settings of a shard lease.
#[derive(Debug, Clone)]
pub struct Settings {
    names: Names,
    /// The shard count, unless the group already has one.
    shards: u32,
    /// Only workers with the same value share shards.
    sort: Arc<str>,
    /// First part of the worker's identity, usually the host name.
    host: String,
    /// The lease duration.
    duration: Duration,
    /// The clock.
    clock: Clock,
}

/// The maximum number of shards.
const MOST_SHARDS: u32 = 4096;

/// Marks workers that share with no other.
const ALONE: &str = "alone";

/// The names of the lease records, which are Leases in kube-system.
#[derive(Debug, Clone)]
enum Names {
    /// One record with this name.
    Single(String),
    /// One record per shard: this prefix and the shard's number.
    Shards(String),
}

impl Names {
    fn group(&self) -> &str {
        match self {
            Self::Single(name) | Self::Shards(name) => name,
        }
    }

    fn record(&self, shard: u32) -> String {
        match self {
            Self::Single(name) => name.clone(),
            Self::Shards(group) => format!("{group}-{shard}"),
        }
    }

    fn shard(&self, record: &str) -> Option<u32> {
        match self {
            Self::Single(name) => (name == record).then_some(0),
            Self::Shards(group) => record.strip_prefix(group)?.strip_prefix('-')?.parse().ok(),
        }
    }
}

impl Settings {
    /// A lease on a single shard that covers everything. Its record has this name, such as "trireme-scheduler-0".
    #[must_use]
    pub fn single(name: impl Into<String>, host: impl Into<String>) -> Self {
        Self::new(Names::Single(name.into()), 1, host.into())
    }

    /// Leases on a share of this group's shards. The cluster's first worker fixes the shard count, and later ones
    /// ignore `shards`.
    #[must_use]
    pub fn sharded(group: impl Into<String>, shards: u32, host: impl Into<String>) -> Self {
        Self::new(Names::Shards(group.into()), shards.clamp(1, MOST_SHARDS), host.into())
    }

    fn new(names: Names, shards: u32, host: String) -> Self {
        Self { names, shards, sort: Arc::default(), host, duration: Duration::from_secs(10), clock: Clock::system() }
    }

    /// Shares only with workers that pass the same value, since a shard's holder does all the work in it. Other workers
    /// wait until the earlier ones have exited.
    #[must_use]
    pub fn doing(mut self, what: &str) -> Self {
        self.sort = what.into();
        self
    }

    /// Disables sharing: one worker holds everything, and the others stand by.
    #[must_use]
    pub fn alone(self) -> Self {
        self.doing(ALONE)
    }

    /// Sets the lease duration.
    #[must_use]
    pub fn duration(mut self, duration: Duration) -> Self {
        self.duration = duration.max(Duration::from_millis(400));
        self
    }
}

/// The state shared by the task and its handles.
struct Shared {
    state: watch::Sender<Arc<Holdings>>,
    overview: watch::Sender<Arc<overview::Picture>>,
    keys: watch::Receiver<Arc<record::Keys>>,
    doubts: mpsc::Receiver<()>,
    shutdown: CancellationToken,
}

/// A handle to a worker's shard leases.
#[derive(Debug, Clone)]
pub struct ShardLease {
    names: Arc<Names>,
    identity: Arc<str>,
    state: watch::Receiver<Arc<Holdings>>,
    overview: watch::Receiver<Arc<overview::Picture>>,
    keys: watch::Sender<Arc<record::Keys>>,
    doubts: mpsc::Sender<()>,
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
        let (claim, shared) = Self::new(&settings.names, identity.clone(), shards, tasks.token());
        // Not under `run_until_cancelled`: shards are released at shutdown, so that the next worker need not wait.
        if client.fences() {
            let records = leases::Leases::new(client, &claim.names, &settings);
            let actor = actor::Actor::new(records, &settings, identity, shared);
            tasks.spawn_to_end("claim", context::untraced(actor.run()));
        } else {
            let election = election::Election::new(client, settings, identity, shared);
            tasks.spawn_to_end("claim", context::untraced(election.run()));
        }
        claim
    }

    fn new(names: &Names, identity: Arc<str>, shards: u32, shutdown: &CancellationToken) -> (Self, Shared) {
        let (publish, state) = watch::channel(Arc::new(Holdings::new(shards, [])));
        let (show, overview) = watch::channel(Arc::default());
        let (keys, told) = watch::channel(Arc::default());
        let (doubts, receiver) = mpsc::channel(1);
        let claim = Self { names: Arc::new(names.clone()), identity, state, overview, keys, doubts };
        let shared =
            Shared { state: publish, overview: show, keys: told, doubts: receiver, shutdown: shutdown.clone() };
        (claim, shared)
    }

    /// A lease whose holdings the caller controls, for tests. Its records are named `trireme-test-SHARD`.
    #[must_use]
    pub fn holding(state: watch::Receiver<Arc<Holdings>>) -> Self {
        let names = Names::Shards("trireme-test".to_owned());
        let (claim, _) = Self::new(&names, "test".into(), 1, &CancellationToken::new());
        Self { state, ..claim }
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

    /// Starts an operation on `place`, or returns `None` if its shard is not held.
    #[must_use]
    pub fn enter(&self, place: &str) -> Option<Hold> {
        Hold::enter(&self.names, &self.state, place)
    }

    /// Waits until work at `place` may begin.
    pub async fn entered(&self, place: &str) -> Hold {
        let mut state = self.state.clone();
        loop {
            state.mark_unchanged();
            if let Some(hold) = self.enter(place) {
                return hold;
            }
            if state.changed().await.is_err() {
                // The task has exited, so the component is shutting down.
                std::future::pending::<()>().await;
            }
        }
    }

    /// A write was fenced off: read the records again at once.
    pub fn doubt(&self) {
        metrics::counter!("trireme_claims_refused_total", "claims" => self.names.group().to_owned()).increment(1);
        let _ = self.doubts.try_send(());
    }

    /// Reports the key counts of held shards, by which workers balance. Pass only shards that were counted in full; the
    /// others keep their count from their last move.
    pub fn weigh(&self, keys: BTreeMap<u32, u64>) {
        self.keys.send_replace(Arc::new(keys));
    }

    /// The assignment of shards, as last read.
    #[must_use]
    pub fn overview(&self) -> Overview {
        let picture = self.overview.borrow().clone();
        picture.overview(self.names.group(), &self.identity)
    }
}
