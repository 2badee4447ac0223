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

/// What is claimed and how.
#[derive(Debug, Clone)]
pub struct Settings {
    names: Names,
    /// How many shards, if nobody said so yet.
    shards: u32,
    /// Workers of one sort share.
    sort: Arc<str>,
    /// First part of the worker's identity, usually the host name.
    host: String,
    /// A holder that gave no sign for this long has lost it.
    duration: Duration,
    /// Time.
    clock: Clock,
}

/// A group has no more shards than that.
const MOST_SHARDS: u32 = 4096;

/// The sort of workers that share with nobody.
const ALONE: &str = "alone";

/// How the claim records are named, which are Leases in kube-system.
#[derive(Debug, Clone)]
enum Names {
    /// There is one, named so.
    Single(String),
    /// There is one a shard: this, and its number.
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
    /// A claim over one shard that is everything; its record has this name ("trireme-scheduler-0").
    #[must_use]
    pub fn single(name: impl Into<String>, host: impl Into<String>) -> Self {
        Self::new(Names::Single(name.into()), 1, host.into())
    }

    /// Claims over a share of the shards of this group; their records have its name and a number. How many shards there
    /// are is decided once in a cluster, by the first worker: for the others `shards` means nothing.
    #[must_use]
    pub fn sharded(group: impl Into<String>, shards: u32, host: impl Into<String>) -> Self {
        Self::new(Names::Shards(group.into()), shards.clamp(1, MOST_SHARDS), host.into())
    }

    fn new(names: Names, shards: u32, host: String) -> Self {
        Self { names, shards, sort: Arc::default(), host, duration: Duration::from_secs(10), clock: Clock::system() }
    }

    /// Shares only with workers that say the same of what they do, since whoever has a shard does all of it there. Others
    /// wait until those that were there before them are gone.
    #[must_use]
    pub fn doing(mut self, what: &str) -> Self {
        self.sort = what.into();
        self
    }

    /// Shares with nobody: one worker has everything, and the others wait.
    #[must_use]
    pub fn alone(self) -> Self {
        self.doing(ALONE)
    }

    /// With this duration.
    #[must_use]
    pub fn duration(mut self, duration: Duration) -> Self {
        self.duration = duration.max(Duration::from_millis(400));
        self
    }
}

/// What an actor shares with the handles of its claim.
struct Shared {
    state: watch::Sender<Arc<Holdings>>,
    overview: watch::Sender<Arc<overview::Picture>>,
    keys: watch::Receiver<Arc<record::Keys>>,
    doubts: mpsc::Receiver<()>,
    shutdown: CancellationToken,
}

/// Handle of a claim's actor.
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
    /// Starts to want what the settings name. What is held is given back when the tasks shut down.
    #[must_use]
    pub fn start(client: &Client, settings: Settings, tasks: &Tasks) -> Self {
        let identity: Arc<str> = format!("{}_{}", settings.host, Uuid::new_v4()).into();
        let shards = if client.fences() { settings.shards } else { 1 };
        let (claim, shared) = Self::new(&settings.names, identity.clone(), shards, tasks.token());
        // Not under `run_until_cancelled`: at shutdown the claim is given back, so that the next worker need not wait.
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

    /// A claim that holds whatever it is told, with records named `trireme-test-` and the shard: for tests.
    #[must_use]
    pub fn holding(state: watch::Receiver<Arc<Holdings>>) -> Self {
        let names = Names::Shards("trireme-test".to_owned());
        let (claim, _) = Self::new(&names, "test".into(), 1, &CancellationToken::new());
        Self { state, ..claim }
    }

    /// Who this worker is.
    #[must_use]
    pub fn identity(&self) -> &str {
        &self.identity
    }

    /// What is held now.
    #[must_use]
    pub fn holdings(&self) -> Arc<Holdings> {
        self.state.borrow().clone()
    }

    /// What is held, as it changes.
    #[must_use]
    pub fn watch(&self) -> watch::Receiver<Arc<Holdings>> {
        self.state.clone()
    }

    /// Begins work on what is at `place`; `None`: its shard is not held.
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
                // The actor ended: so does the component.
                std::future::pending::<()>().await;
            }
        }
    }

    /// A write was refused because the claim is lost: look at once.
    pub fn doubt(&self) {
        metrics::counter!("trireme_claims_refused_total", "claims" => self.names.group().to_owned()).increment(1);
        let _ = self.doubts.try_send(());
    }

    /// Says how many keys there are in the shards that are held, by which the workers balance. Only of shards whose keys
    /// were all counted: for others the number stands that was true when they moved.
    pub fn weigh(&self, keys: BTreeMap<u32, u64>) {
        self.keys.send_replace(Arc::new(keys));
    }

    /// Who has what, as this worker saw it last.
    #[must_use]
    pub fn overview(&self) -> Overview {
        let picture = self.overview.borrow().clone();
        picture.overview(self.names.group(), &self.identity)
    }
}
