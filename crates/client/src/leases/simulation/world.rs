//! Runs the workers, injects faults, and observes whether every shard has an owner.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use tokio::time::{Instant, sleep};
use trireme_machinery::shard::PARTS;

use super::store::{Connection, Store};
use super::worker::{DURATION, SPLIT_THRESHOLD, Worker};
use crate::leases::id::LeaseId;
use crate::leases::record::Layout;

/// How long a shard may be unowned beyond the lease duration.
const SLACK: Duration = Duration::from_secs(2);
/// How often ownership is sampled.
const SAMPLE: Duration = Duration::from_millis(250);
const WORKERS: usize = 5;

/// The result of a simulation.
#[derive(Debug, Default)]
pub(super) struct Outcome {
    pub(super) violation: Option<String>,
    pub(super) written: usize,
    pub(super) written_in_parts: usize,
    pub(super) rejected: usize,
    pub(super) merges: usize,
}

/// A shard as it was seen last.
#[derive(Debug)]
struct ShardObservation {
    epoch: i64,
    /// The revision of its holder's Lease.
    heartbeat: i64,
    last: Instant,
}

struct World {
    store: Arc<Mutex<Store>>,
    random: Arc<Mutex<StdRng>>,
    shards: u32,
    workers: Vec<Worker>,
    started: usize,
    /// The shard that has enough keys to be split.
    large: Option<u32>,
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
    let mut random = StdRng::seed_from_u64(seed);
    let shards = random.random_range(1..=8);
    let random = Arc::new(Mutex::new(random));
    let mut world = World {
        store,
        random,
        shards,
        workers: Vec::new(),
        started: 0,
        large: None,
        ownership: BTreeMap::new(),
        violation: None,
        started_at: Instant::now(),
        verbose,
    };
    world.start();
    let faults = world.random_in(2..12);
    // The leases of parts make a run several times as long.
    let resizes = seed.is_multiple_of(16);
    for _ in 0..if resizes { faults * 3 } else { faults } {
        if resizes && world.random_in(0..3) == 0 {
            world.resize();
        }
        world.inject_fault();
        let pause = world.random_in(100..12_000);
        world.watch(Duration::from_millis(pause)).await;
    }
    world.clear_faults();
    // A frozen worker must expire first, and then the shards move one by one.
    world.watch(DURATION * 2 + SLACK + SAMPLE * shards * 4).await;
    if resizes {
        // A merge may be due, and starts again if its shard moves.
        world.watch(DURATION * 4).await;
    }
    world.settled();
    world.end().await
}

impl World {
    fn random_in(&self, of: std::ops::Range<u64>) -> u64 {
        self.random.lock().random_range(of)
    }

    fn start(&mut self) {
        let connection = Connection { store: self.store.clone(), random: self.random.clone(), faulty: Arc::default() };
        self.started += 1;
        self.workers.push(Worker::start(self.started, self.shards, connection));
        log_event!(self, "w_{} starts", self.started);
    }

    /// Makes a random shard large, or the large one small.
    fn resize(&mut self) {
        self.large = self.large.is_none().then(|| self.random_in(0..u64::from(self.shards)) as u32);
        log_event!(self, "the large shard is {:?}", self.large);
    }

    /// Injects a random fault.
    fn inject_fault(&mut self) {
        let what = self.random_in(0..10);
        if self.workers.is_empty() || what < 3 && self.workers.len() < WORKERS {
            return self.start();
        }
        let which = self.random_in(0..self.workers.len() as u64) as usize;
        let worker = &self.workers[which];
        let is = ["freezes or thaws", "loses or regains a reliable connection", "shuts down", "crashes"];
        log_event!(self, "{} {}", worker.lease.identity(), is[[0, 0, 0, 0, 0, 1, 1, 2, 3, 3][what as usize]]);
        match what {
            0..=4 => worker.freeze.set(!worker.freeze.is_on()),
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
                self.workers.remove(which);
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
            self.start();
        }
    }

    /// Advances time while checking the invariants.
    async fn watch(&mut self, time: Duration) {
        let until = Instant::now() + time;
        while Instant::now() < until && self.violation.is_none() {
            let size = |shard| (shard, if self.large == Some(shard) { SPLIT_THRESHOLD } else { 0 });
            self.workers.iter().for_each(|worker| worker.lease.set_sizes((0..self.shards).map(size).collect()));
            sleep(SAMPLE).await;
            self.check_ownership();
        }
    }

    /// Checks that no shard has been unowned for too long while a healthy worker exists.
    fn check_ownership(&mut self) {
        let now = Instant::now();
        self.workers.retain(|worker| !worker.process.is_finished());
        for worker in self.workers.iter_mut().filter(|worker| !worker.is_healthy()) {
            // Until the last call on the faulty connection has finished.
            worker.healthy_since =
                if *worker.connection.faulty.lock() { now + Connection::MAX_FAULTY_DELAY * 2 } else { now };
        }
        let limit = DURATION + SLACK + SAMPLE;
        let has_healthy_worker = self.workers.iter().any(|worker| now.duration_since(worker.healthy_since) > limit);
        let store = self.store.lock();
        let ids: Vec<LeaseId> = store.snapshot.lease_ids(self.shards).collect();
        self.ownership.retain(|id, _| id.part.is_none() || store.snapshot.layout(id.shard).is_split());
        for shard in ids {
            let (epoch, holder) =
                store.snapshot.records.get(&shard).map_or((0, ""), |lease| (lease.epoch, &lease.holder));
            let heartbeat = store.snapshot.workers.get(holder).map_or(0, |heartbeat| heartbeat.revision);
            let ownership =
                self.ownership.entry(shard).or_insert(ShardObservation { epoch: 0, heartbeat: 0, last: now });
            if ownership.epoch != epoch {
                log_event!(self, "shard {shard} is {holder}'s in epoch {epoch}");
            }
            let holds = |worker: &Worker| !worker.freeze.is_on() && worker.lease.holdings().is_current(shard, epoch);
            // A failed worker's renewals may arrive late, and the others cannot tell.
            let renewed = heartbeat > ownership.heartbeat
                && !self.workers.iter().any(|w| w.lease.identity() == holder && w.is_healthy());
            if ownership.epoch != epoch || renewed || self.workers.iter().any(holds) {
                ownership.last = now;
            } else if has_healthy_worker && now.duration_since(ownership.last) > limit {
                self.violation = Some(format!("shard {shard} is unowned for {:?}", now.duration_since(ownership.last)));
            }
            (ownership.epoch, ownership.heartbeat) = (epoch, heartbeat);
        }
    }

    /// Checks that all shards are held, and evenly.
    fn settled(&mut self) {
        if self.violation.is_some() {
            return;
        }
        let counts: Vec<usize> = self.workers.iter().map(|worker| worker.lease.holdings().iter().count()).collect();
        let (most, least) = (counts.iter().max().unwrap_or(&0), counts.iter().min().unwrap_or(&0));
        if counts.iter().sum::<usize>() != self.shards as usize || most - least > 1 {
            self.violation = Some(format!("{} shards are unevenly assigned at the end: {counts:?}", self.shards));
        }
        // A split shard is whole again once it is small, and leaves no records behind.
        let snapshot = &self.store.lock().snapshot;
        let split = self.large.filter(|_| self.workers.len() > 1);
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
                let least = PARTS as usize / parts.len();
                parts.iter().sum::<usize>() == PARTS as usize
                    && parts.iter().all(|held| (least..=least + 1).contains(held))
            } else {
                (layout, records) == (Layout::Whole, 0)
            };
            if !is_settled {
                self.violation = Some(format!("shard {shard} ends {layout:?} with {records} parts, held as {parts:?}"));
            }
        }
    }

    async fn end(mut self) -> Outcome {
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
