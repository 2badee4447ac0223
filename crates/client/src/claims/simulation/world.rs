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

use super::store::{Line, Store};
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
    frost: FreezeSwitch,
}

impl<F: Future> Future for Freezable<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let mut state = self.frost.0.lock();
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
    claim: ShardLease,
    line: Line,
    frost: FreezeSwitch,
    shutdown: CancellationToken,
    process: JoinHandle<()>,
    /// Since when it has been healthy.
    well_since: Instant,
}

impl Worker {
    fn start(identity: usize, shards: u32, line: Line) -> Self {
        let settings = Settings::sharded("test", shards, "").duration(DURATION);
        let identity: Arc<str> = format!("w_{identity}").into();
        let shutdown = CancellationToken::new();
        let (claim, shared) = ShardLease::new(&settings.names, identity.clone(), shards, &shutdown);
        let manager = LeaseManager::new(line.clone(), &settings, identity, shared);
        let work = shutdown.clone().run_until_cancelled_owned(work(claim.clone(), line.clone()));
        let frost = FreezeSwitch::default();
        let process = Freezable { process: Box::pin(join(run(manager), work)), frost: frost.clone() };
        let process = tokio::spawn(async move {
            process.await;
        });
        Self { claim, line, frost, shutdown, process, well_since: Instant::now() }
    }

    fn is_well(&self) -> bool {
        !self.frost.is_on() && !*self.line.rough.lock() && !self.shutdown.is_cancelled() && !self.process.is_finished()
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
async fn work(claim: ShardLease, line: Line) {
    for work in 1.. {
        let (pause, key, effort) = {
            let mut random = line.random.lock();
            // Some operations outlast a handover's timeout.
            let effort = if random.random_bool(0.1) { 4000 } else { 20 };
            (random.random_range(100..1500), random.random_range(0..KEYS), random.random_range(0..effort))
        };
        sleep(Duration::from_millis(pause)).await;
        let Some(hold) = claim.enter(&format!("team-{key}")) else { continue };
        let write = async {
            sleep(Duration::from_millis(effort)).await;
            line.write(key, &hold, work).await
        };
        let written = tokio::select! {
            biased;
            written = write => written,
            () = hold.lost() => continue,
        };
        if written.is_err() {
            claim.doubt();
        }
    }
}

/// The result of a simulation.
#[derive(Debug, Default)]
pub(super) struct Outcome {
    pub(super) broken: Option<String>,
    pub(super) written: usize,
    pub(super) refused: usize,
}

/// A shard as it was seen last.
#[derive(Debug)]
struct ShardObservation {
    epoch: i64,
    /// The revision of its holder's Lease.
    sign: i64,
    last: Instant,
}

struct World {
    store: Arc<Mutex<Store>>,
    random: Arc<Mutex<StdRng>>,
    shards: u32,
    workers: Vec<Worker>,
    started: usize,
    /// When each shard last had a live holder.
    cared: BTreeMap<u32, ShardObservation>,
    broken: Option<String>,
    born: Instant,
    /// Whether to print the events.
    told: bool,
}

/// Prints an event, if that is enabled.
macro_rules! tell {
    ($world:expr, $($text:tt)*) => {
        if $world.told {
            println!("{:8.2} s: {}", $world.born.elapsed().as_secs_f64(), format_args!($($text)*));
        }
    };
}

/// Runs a simulation: a period of faults, and then one without, in which everything must converge.
pub(super) async fn live(seed: u64, fenced: bool, told: bool) -> Outcome {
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
        cared: BTreeMap::new(),
        broken: None,
        born: Instant::now(),
        told,
    };
    world.start();
    let trouble = world.chance(2..12);
    for _ in 0..trouble {
        world.trouble();
        let pause = world.chance(100..12_000);
        world.watch(Duration::from_millis(pause)).await;
    }
    world.calm();
    // A frozen worker must expire first, and then the shards move one by one.
    world.watch(DURATION * 2 + SLACK + SAMPLE * shards * 4).await;
    world.settled();
    world.end().await
}

impl World {
    fn chance(&self, of: std::ops::Range<u64>) -> u64 {
        self.random.lock().random_range(of)
    }

    fn start(&mut self) {
        let line = Line { store: self.store.clone(), random: self.random.clone(), rough: Arc::default() };
        self.started += 1;
        self.workers.push(Worker::start(self.started, self.shards, line));
        tell!(self, "w_{} starts", self.started);
    }

    /// Injects a random fault.
    fn trouble(&mut self) {
        let what = self.chance(0..10);
        if self.workers.is_empty() || what < 3 && self.workers.len() < WORKERS {
            return self.start();
        }
        let which = self.chance(0..self.workers.len() as u64) as usize;
        let worker = &self.workers[which];
        let is = ["freezes or thaws", "gets into rough weather or out of it", "ends", "crashes"];
        tell!(self, "{} {}", worker.claim.identity(), is[[0, 0, 0, 0, 0, 1, 1, 2, 3, 3][what as usize]]);
        match what {
            0..=4 => worker.frost.set(!worker.frost.is_on()),
            5 | 6 => {
                let mut rough = worker.line.rough.lock();
                *rough = !*rough;
            }
            7 => {
                // It shuts down gracefully, which a frozen worker could not.
                worker.frost.set(false);
                worker.shutdown.cancel();
            }
            _ => {
                worker.process.abort();
                self.workers.remove(which);
            }
        }
    }

    fn calm(&mut self) {
        tell!(self, "there is peace");
        for worker in &self.workers {
            worker.frost.set(false);
            *worker.line.rough.lock() = false;
        }
        if !self.workers.iter().any(Worker::is_well) {
            self.start();
        }
    }

    /// Advances time while checking the invariants.
    async fn watch(&mut self, time: Duration) {
        let until = Instant::now() + time;
        while Instant::now() < until && self.broken.is_none() {
            sleep(SAMPLE).await;
            self.look();
        }
    }

    /// Checks that no shard has been unowned for too long while a healthy worker exists.
    fn look(&mut self) {
        let now = Instant::now();
        self.workers.retain(|worker| !worker.process.is_finished());
        for worker in self.workers.iter_mut().filter(|worker| !worker.is_well()) {
            // Until the last call on the faulty connection has finished.
            worker.well_since = if *worker.line.rough.lock() { now + Line::ROUGH * 2 } else { now };
        }
        let limit = DURATION + SLACK + SAMPLE;
        let somebody = self.workers.iter().any(|worker| now.duration_since(worker.well_since) > limit);
        let store = self.store.lock();
        for shard in 0..self.shards {
            let (epoch, holder) = store.sight.claims.get(&shard).map_or((0, ""), |claim| (claim.epoch, &claim.holder));
            let sign = store.sight.workers.get(holder).map_or(0, |sign| sign.revision);
            let cared = self.cared.entry(shard).or_insert(ShardObservation { epoch: 0, sign: 0, last: now });
            if cared.epoch != epoch {
                tell!(self, "shard {shard} is {holder}'s in epoch {epoch}");
            }
            let holds = |worker: &Worker| !worker.frost.is_on() && worker.claim.holdings().goes_on(shard, epoch);
            // A failed worker's renewals may arrive late, and the others cannot tell.
            let lives = sign > cared.sign && !self.workers.iter().any(|w| w.claim.identity() == holder && w.is_well());
            if cared.epoch != epoch || lives || self.workers.iter().any(holds) {
                cared.last = now;
            } else if somebody && now.duration_since(cared.last) > limit {
                self.broken = Some(format!("shard {shard} is left out for {:?}", now.duration_since(cared.last)));
            }
            (cared.epoch, cared.sign) = (epoch, sign);
        }
    }

    /// Checks that all shards are held, and evenly.
    fn settled(&mut self) {
        if self.broken.is_some() {
            return;
        }
        let counts: Vec<usize> = self.workers.iter().map(|worker| worker.claim.holdings().iter().count()).collect();
        let (most, least) = (counts.iter().max().unwrap_or(&0), counts.iter().min().unwrap_or(&0));
        if counts.iter().sum::<usize>() != self.shards as usize || most - least > 1 {
            self.broken = Some(format!("{} shards are not shared out in the end: {counts:?}", self.shards));
        }
    }

    async fn end(mut self) -> Outcome {
        for worker in self.workers.drain(..) {
            worker.process.abort();
        }
        let store = self.store.lock();
        Outcome { broken: store.broken.clone().or(self.broken), written: store.written, refused: store.refused }
    }
}
