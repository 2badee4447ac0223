//! Runs the workers, injects faults, and observes whether every shard has an owner.

use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures::future::join;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::store::{Connection, Store};
use crate::claims::manager::LeaseManager;
use crate::claims::protocol::{Protocol, Trigger};
use crate::claims::{Settings, ShardLease};

/// The default lease duration.
const DURATION: Duration = Duration::from_secs(10);
/// How long a shard may be unowned beyond the lease duration.
const SLACK: Duration = Duration::from_secs(2);
/// How often ownership is sampled.
const SAMPLE: Duration = Duration::from_millis(250);
const KEYS: usize = 24;
const WORKERS: usize = 5;

/// Freezes and resumes a process without its noticing.
#[derive(Debug, Clone, Default)]
struct FreezeSwitch(Arc<Mutex<(bool, Option<Waker>)>>);

impl FreezeSwitch {
    fn set(&self, frozen: bool) {
        let mut state = self.0.lock();
        state.0 = frozen;
        if let Some(waker) = state.1.take().filter(|_| !frozen) {
            waker.wake();
        }
    }

    fn is_on(&self) -> bool {
        self.0.lock().0
    }
}

/// A process that can freeze.
struct Freezable<F> {
    process: Pin<Box<F>>,
    freeze: FreezeSwitch,
}

impl<F: Future> Future for Freezable<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let mut state = self.freeze.0.lock();
        if state.0 {
            state.1 = Some(context.waker().clone());
            return Poll::Pending;
        }
        drop(state);
        self.process.as_mut().poll(context)
    }
}

/// A worker's process.
struct Worker {
    lease: ShardLease,
    connection: Connection,
    freeze: FreezeSwitch,
    shutdown: CancellationToken,
    process: JoinHandle<()>,
    /// Since when it has been healthy.
    healthy_since: Instant,
}

impl Worker {
    fn start(identity: usize, shards: u32, connection: Connection) -> Self {
        let settings = Settings::sharded("test", shards, "").duration(DURATION);
        let identity: Arc<str> = format!("w_{identity}").into();
        let shutdown = CancellationToken::new();
        let (lease, shared) = ShardLease::new(&settings.names, identity.clone(), shards, &shutdown);
        let manager = LeaseManager::new(connection.clone(), &settings, identity, shared);
        let work = shutdown.clone().run_until_cancelled_owned(work(lease.clone(), connection.clone()));
        let freeze = FreezeSwitch::default();
        let process = Freezable { process: Box::pin(join(run(manager), work)), freeze: freeze.clone() };
        let process = tokio::spawn(async move {
            process.await;
        });
        Self { lease, connection, freeze, shutdown, process, healthy_since: Instant::now() }
    }

    fn is_healthy(&self) -> bool {
        !self.freeze.is_on()
            && !*self.connection.faulty.lock()
            && !self.shutdown.is_cancelled()
            && !self.process.is_finished()
    }
}

/// Takes the same steps as the lease actor, whose thread has no paused clock.
async fn run(mut protocol: impl Protocol) {
    let mut trigger = Trigger::Poll;
    loop {
        protocol.step(trigger).await;
        if trigger == Trigger::Shutdown {
            return;
        }
        trigger = protocol.next_trigger().await;
    }
}

/// Simulates controllers, which write keys in the held shards.
async fn work(lease: ShardLease, connection: Connection) {
    for work in 1.. {
        let (pause, key, work_millis) = {
            let mut random = connection.random.lock();
            // Some operations outlast a handover's timeout.
            let work_millis = if random.random_bool(0.1) { 4000 } else { 20 };
            (random.random_range(100..1500), random.random_range(0..KEYS), random.random_range(0..work_millis))
        };
        sleep(Duration::from_millis(pause)).await;
        let Some(hold) = lease.enter(&format!("team-{key}")) else { continue };
        let write = async {
            sleep(Duration::from_millis(work_millis)).await;
            connection.write(key, &hold, work).await
        };
        let written = tokio::select! {
            biased;
            written = write => written,
            () = hold.lost() => continue,
        };
        if written.is_err() {
            lease.doubt();
        }
    }
}

/// The result of a simulation.
#[derive(Debug, Default)]
pub(super) struct Outcome {
    pub(super) violation: Option<String>,
    pub(super) written: usize,
    pub(super) rejected: usize,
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
    /// When each shard last had a live holder.
    ownership: BTreeMap<u32, ShardObservation>,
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
        ownership: BTreeMap::new(),
        violation: None,
        started_at: Instant::now(),
        verbose,
    };
    world.start();
    let faults = world.random_in(2..12);
    for _ in 0..faults {
        world.inject_fault();
        let pause = world.random_in(100..12_000);
        world.watch(Duration::from_millis(pause)).await;
    }
    world.clear_faults();
    // A frozen worker must expire first, and then the shards move one by one.
    world.watch(DURATION * 2 + SLACK + SAMPLE * shards * 4).await;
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
        for shard in 0..self.shards {
            let (epoch, holder) =
                store.snapshot.claims.get(&shard).map_or((0, ""), |lease| (lease.epoch, &lease.holder));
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
    }

    async fn end(mut self) -> Outcome {
        for worker in self.workers.drain(..) {
            worker.process.abort();
        }
        let store = self.store.lock();
        Outcome {
            violation: store.violation.clone().or(self.violation),
            written: store.written,
            rejected: store.rejected,
        }
    }
}
