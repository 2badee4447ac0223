//! Runs the workers, injects faults, and observes whether every shard has an owner.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::{Instant, sleep};
use trireme_machinery::shard::PARTS_PER_SHARD;

use super::store::{Connection, Store};
use super::worker::{DURATION, SPLIT_THRESHOLD, Worker};
use crate::leases::id::LeaseId;
use crate::leases::record::Layout;

/// How long a shard may be unowned beyond the lease duration.
const SLACK: Duration = Duration::from_secs(2);
/// How often ownership is sampled.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);
const MAX_WORKERS: usize = 5;

/// The result of a simulation.
#[derive(Debug, Default)]
pub(super) struct Outcome {
    pub(super) violation: Option<String>,
    pub(super) written: usize,
    pub(super) written_in_parts: usize,
    pub(super) rejected: usize,
    pub(super) merges: usize,
}

/// The last observed state of a shard.
#[derive(Debug)]
struct ShardObservation {
    epoch: i64,
    /// The revision of its holder's Lease.
    heartbeat: i64,
    last_owned: Instant,
}

struct World {
    store: Arc<Mutex<Store>>,
    rng: Arc<Mutex<StdRng>>,
    shards: u32,
    workers: Vec<Worker>,
    workers_started: usize,
    /// The shard that has enough keys to be split.
    large_shard: Option<u32>,
    /// When each lease last had a live holder.
    ownership: BTreeMap<LeaseId, ShardObservation>,
    violation: Option<String>,
    started_at: Instant,
    /// Whether to print the events.
    verbose: bool,
}

/// Prints an event, if that is enabled.
macro_rules! log_event {
    ($world:expr, $($text:tt)*) => {
        if $world.verbose {
            println!("{:8.2} s: {}", $world.started_at.elapsed().as_secs_f64(), format_args!($($text)*));
        }
    };
}

/// Runs a simulation: a period of faults, and then one without, in which everything must converge.
pub(super) async fn simulate(seed: u64, fenced: bool, verbose: bool) -> Outcome {
    let store = Arc::new(Mutex::new(Store::new(fenced)));
    let mut rng = StdRng::seed_from_u64(seed);
    let shards = rng.random_range(1..=8);
    let rng = Arc::new(Mutex::new(rng));
    let mut world = World {
        store,
        rng,
        shards,
        workers: Vec::new(),
        workers_started: 0,
        large_shard: None,
        ownership: BTreeMap::new(),
        violation: None,
        started_at: Instant::now(),
        verbose,
    };
    world.start_worker();
    let faults = world.random_in(2..12);
    // The leases of parts make a run several times as long.
    let resizes = seed.is_multiple_of(16);
    for _ in 0..if resizes { faults * 3 } else { faults } {
        if resizes && world.random_in(0..3) == 0 {
            world.resize();
        }
        world.inject_fault();
        let delay_millis = world.random_in(100..12_000);
        world.run_for(Duration::from_millis(delay_millis)).await;
    }
    world.clear_faults();
    // A frozen worker must expire first, and then the shards move one by one.
    world.run_for(DURATION * 2 + SLACK + SAMPLE_INTERVAL * shards * 4).await;
    if resizes {
        // A merge may be due, and starts again if its shard moves.
        world.run_for(DURATION * 4).await;
    }
    world.check_converged();
    world.finish().await
}

impl World {
    fn random_in(&self, range: std::ops::Range<u64>) -> u64 {
        self.rng.lock().random_range(range)
    }

    fn start_worker(&mut self) {
        let connection = Connection { store: self.store.clone(), rng: self.rng.clone(), faulty: Arc::default() };
        self.workers_started += 1;
        self.workers.push(Worker::start(self.workers_started, self.shards, connection));
        log_event!(self, "w_{} starts", self.workers_started);
    }

    /// Makes a random shard large, or the large one small.
    fn resize(&mut self) {
        self.large_shard = self.large_shard.is_none().then(|| self.random_in(0..u64::from(self.shards)) as u32);
        log_event!(self, "the large shard is {:?}", self.large_shard);
    }

    /// Injects a random fault.
    fn inject_fault(&mut self) {
        let roll = self.random_in(0..10);
        if self.workers.is_empty() || roll < 3 && self.workers.len() < MAX_WORKERS {
            return self.start_worker();
        }
        let index = self.random_in(0..self.workers.len() as u64) as usize;
        let worker = &self.workers[index];
        let descriptions = ["freezes or thaws", "loses or regains a reliable connection", "shuts down", "crashes"];
        log_event!(self, "{} {}", worker.lease.identity(), descriptions[[0, 0, 0, 0, 0, 1, 1, 2, 3, 3][roll as usize]]);
        match roll {
            0..=4 => worker.freeze.set(!worker.freeze.is_frozen()),
            5 | 6 => {
                let mut faulty = worker.connection.faulty.lock();
                *faulty = !*faulty;
            }
            7 => {
                // It shuts down gracefully, which a frozen worker could not.
                worker.freeze.set(false);
                worker.shutdown.cancel();
            }
            _ => {
                worker.process.abort();
                self.workers.remove(index);
            }
        }
    }

    fn clear_faults(&mut self) {
        log_event!(self, "all faults are cleared");
        for worker in &self.workers {
            worker.freeze.set(false);
            *worker.connection.faulty.lock() = false;
        }
        if !self.workers.iter().any(Worker::is_healthy) {
            self.start_worker();
        }
    }

    /// Advances time while checking the invariants.
    async fn run_for(&mut self, duration: Duration) {
        let deadline = Instant::now() + duration;
        while Instant::now() < deadline && self.violation.is_none() {
            let size = |shard| (shard, if self.large_shard == Some(shard) { SPLIT_THRESHOLD } else { 0 });
            self.workers.iter().for_each(|worker| worker.lease.set_shard_sizes((0..self.shards).map(size).collect()));
            sleep(SAMPLE_INTERVAL).await;
            self.check_ownership();
        }
    }

    /// Checks that no shard has been unowned for too long while a healthy worker exists.
    fn check_ownership(&mut self) {
        let now = Instant::now();
        self.workers.retain(|worker| !worker.process.is_finished());
        for worker in self.workers.iter_mut().filter(|worker| !worker.is_healthy()) {
            // The worker counts as healthy only once its last call on the faulty connection has finished.
            worker.healthy_since =
                if *worker.connection.faulty.lock() { now + Connection::MAX_FAULTY_DELAY * 2 } else { now };
        }
        let max_unowned = DURATION + SLACK + SAMPLE_INTERVAL;
        let has_healthy_worker =
            self.workers.iter().any(|worker| now.duration_since(worker.healthy_since) > max_unowned);
        let store = self.store.lock();
        let ids: Vec<LeaseId> = store.snapshot.lease_ids(self.shards).collect();
        self.ownership.retain(|id, _| id.part.is_none() || store.snapshot.layout(id.shard).is_split());
        for shard in ids {
            let (epoch, holder) =
                store.snapshot.records.get(&shard).map_or((0, ""), |lease| (lease.epoch, &lease.holder));
            let heartbeat = store.snapshot.workers.get(holder).map_or(0, |heartbeat| heartbeat.revision);
            let ownership =
                self.ownership.entry(shard).or_insert(ShardObservation { epoch: 0, heartbeat: 0, last_owned: now });
            if ownership.epoch != epoch {
                log_event!(self, "shard {shard} is held by {holder} in epoch {epoch}");
            }
            let holds =
                |worker: &Worker| !worker.freeze.is_frozen() && worker.lease.holdings().is_current(shard, epoch);
            // A failed worker's renewals may arrive late, and the other workers cannot distinguish them from live ones.
            let renewed = heartbeat > ownership.heartbeat
                && !self.workers.iter().any(|w| w.lease.identity() == holder && w.is_healthy());
            if ownership.epoch != epoch || renewed || self.workers.iter().any(holds) {
                ownership.last_owned = now;
            } else if has_healthy_worker && now.duration_since(ownership.last_owned) > max_unowned {
                self.violation =
                    Some(format!("shard {shard} is unowned for {:?}", now.duration_since(ownership.last_owned)));
            }
            (ownership.epoch, ownership.heartbeat) = (epoch, heartbeat);
        }
    }

    /// Checks that all shards are held, and evenly.
    fn check_converged(&mut self) {
        if self.violation.is_some() {
            return;
        }
        let counts: Vec<usize> = self.workers.iter().map(|worker| worker.lease.holdings().iter().count()).collect();
        let (max, min) = (counts.iter().max().unwrap_or(&0), counts.iter().min().unwrap_or(&0));
        if counts.iter().sum::<usize>() != self.shards as usize || max - min > 1 {
            self.violation = Some(format!("{} shards are unevenly assigned at the end: {counts:?}", self.shards));
        }
        // A split shard is merged once it is small, and leaves no part records behind.
        let snapshot = &self.store.lock().snapshot;
        let split = self.large_shard.filter(|_| self.workers.len() > 1);
        for shard in 0..self.shards {
            let (layout, records) = (snapshot.layout(shard), snapshot.parts(shard).count());
            let held = |worker: &Worker| {
                worker
                    .lease
                    .holdings()
                    .grants()
                    .filter(|grant| grant.id.shard == shard && grant.id.part.is_some())
                    .count()
            };
            let parts: Vec<usize> = self.workers.iter().map(held).collect();
            let is_settled = if split == Some(shard) {
                let min = PARTS_PER_SHARD as usize / parts.len();
                parts.iter().sum::<usize>() == PARTS_PER_SHARD as usize
                    && parts.iter().all(|held| (min..=min + 1).contains(held))
            } else {
                (layout, records) == (Layout::Whole, 0)
            };
            if !is_settled {
                self.violation = Some(format!("shard {shard} ends {layout:?} with {records} parts, held as {parts:?}"));
            }
        }
    }

    async fn finish(mut self) -> Outcome {
        for worker in self.workers.drain(..) {
            worker.process.abort();
        }
        let store = self.store.lock();
        Outcome {
            violation: store.violation.clone().or(self.violation),
            written: store.written,
            written_in_parts: store.written_in_parts,
            rejected: store.rejected,
            merges: store.merges,
        }
    }
}
