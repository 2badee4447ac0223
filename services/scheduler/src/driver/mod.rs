//! The scheduling actor. It owns the cache and the queue, schedules one Pod at a time, and leaves all writes to tasks.
//!
//! Only the leader schedules. The other replicas keep their caches current, so that they can take over at once.

mod attempt;
mod bind;
mod binding_cycle;
mod feed;
mod replicas;
mod report;
mod storage;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Namespace, Node};
use tokio::sync::mpsc;
use tokio::time::Instant;
use trireme_client::{Client, Clock, Fence, SeriesRecorder, ShardLease, Subscription, Tasks};

use crate::algorithm::{AtRandom, TieBreak};
use crate::cache::Cache;
use crate::model::SlimPod;
use crate::plugins::Profile;
use crate::queue::Queue;

use bind::Failure;
use binding_cycle::Placement;
use feed::Informers;
use storage::StorageEvents;

/// The maximum number of bindings in flight, and the capacity of the channel for their results.
const BINDINGS: usize = 100;
/// The longest time that the actor sleeps without an event.
const IDLE: Duration = Duration::from_secs(30);

/// The actor's dependencies and settings.
pub(crate) struct Parts {
    pub(crate) client: Client,
    pub(crate) claim: ShardLease,
    pub(crate) clock: Clock,
    pub(crate) tasks: Tasks,
    pub(crate) scheduler_name: String,
    pub(crate) host_name: String,
    pub(crate) trace_window: Duration,
}

/// The results of tasks.
enum Report {
    /// All informers have caught up with the lease of this epoch.
    Fresh(i64),
    /// The PreBind writes have finished.
    PreBound(Box<Placement>, Result<(), Failure>),
    /// The binding has been written or has failed.
    Bound(Box<Placement>, Result<(), Failure>),
}

pub(crate) struct Scheduler {
    parts: Parts,
    informers: Informers,
    recorder: SeriesRecorder,
    profile: Profile,
    ties: Box<dyn TieBreak>,
    cache: Cache,
    queue: Queue,
    /// Where the next search through the nodes begins.
    start: usize,
    /// The epoch of the lease, while this replica leads.
    leading: Option<i64>,
    /// How many bind slots are taken.
    bindings: usize,
    awaiting_permit: VecDeque<Box<Placement>>,
    reports: mpsc::Sender<Report>,
}

/// The actor's inputs.
struct Inputs {
    pods: Subscription<SlimPod>,
    nodes: Subscription<Node>,
    namespaces: Subscription<Namespace>,
    storage: StorageEvents,
    reports: mpsc::Receiver<Report>,
}

// === impl Scheduler ===

impl Scheduler {
    /// Starts the actor.
    pub(crate) fn start(parts: Parts) {
        let informers = Informers::start(&parts.client, &parts.tasks);
        let (reports, results) = mpsc::channel(BINDINGS);
        let inputs = Inputs {
            pods: informers.pods.subscribe(),
            nodes: informers.nodes.subscribe(),
            namespaces: informers.namespaces.subscribe(),
            storage: informers.storage.subscribe(),
            reports: results,
        };
        let instance = format!("{}-{}", parts.scheduler_name, parts.host_name);
        let recorder = SeriesRecorder::new(&parts.client, &parts.scheduler_name, &instance, &parts.clock, &parts.tasks);
        let tasks = parts.tasks.clone();
        let scheduler = Self {
            parts,
            informers,
            recorder,
            profile: Profile::default(),
            ties: Box::new(AtRandom),
            cache: Cache::default(),
            queue: Queue::default(),
            start: 0,
            leading: None,
            bindings: 0,
            awaiting_permit: VecDeque::new(),
            reports,
        };
        tasks.spawn("scheduler", scheduler.run(inputs));
    }

    async fn run(mut self, mut inputs: Inputs) {
        let mut claim = self.parts.claim.watch();
        self.claim_changed();
        loop {
            let ready = self.leading.is_some() && self.has_bind_slot() && self.queue.has_next(Instant::now());
            let wait = self.next_due();
            tokio::select! {
                biased;
                changed = claim.changed() => match changed {
                    Ok(()) => self.claim_changed(),
                    Err(_) => return,
                },
                Some(event) = inputs.nodes.recv() => self.node(event),
                Some(event) = inputs.namespaces.recv() => self.namespace(event),
                Some((event, wakes)) = inputs.storage.recv() => self.storage(&event, &wakes),
                Some(event) = inputs.pods.recv() => self.pod(event),
                Some(report) = inputs.reports.recv() => self.report(report),
                () = std::future::ready(()), if ready => self.next(),
                () = tokio::time::sleep_until(wait) => self.check_permits(),
            }
            self.record_queue_sizes();
        }
    }

    fn has_bind_slot(&self) -> bool {
        self.bindings < BINDINGS
    }

    /// When a Pod becomes due, or its wait for a permit times out, without anything happening.
    fn next_due(&self) -> Instant {
        let now = Instant::now();
        let deadlines = self.awaiting_permit.iter().map(|placement| placement.deadline);
        let idle = deadlines.filter(|deadline| *deadline > now).fold(now + IDLE, Instant::min);
        match self.leading {
            Some(_) => self.queue.next_due().map_or(idle, |due| due.min(idle)),
            None => idle,
        }
    }

    /// Pauses when the lease is lost. After acquiring it, scheduling starts once the informers have caught up.
    fn claim_changed(&mut self) {
        let held = self.parts.claim.holdings().epoch(0);
        if self.leading.is_some() && self.leading != held {
            tracing::info!("lost the leader lease; pausing scheduling");
            self.leading = None;
            self.cache.forget_all();
            self.check_permits();
        }
        if let Some(epoch) = held {
            tracing::info!(epoch, "acquired the leader lease; waiting for informers to sync");
            let (informers, reports) = (self.informers.clone(), self.reports.clone());
            self.parts.tasks.spawn("informer-sync", async move {
                informers.refresh().await;
                let _ = reports.send(Report::Fresh(epoch)).await;
            });
        }
    }

    /// The fence for writes about a Pod. `None` if the lease was lost, even if it has been acquired again: a decision of one
    /// epoch must not be written in another.
    fn fence(&self, pod: &SharedPod) -> Option<Fence> {
        let hold = self.parts.claim.enter("")?;
        (Some(hold.epoch()) == self.leading).then(|| hold.fence("scheduler", &pod.key().to_string()))
    }

    fn report(&mut self, report: Report) {
        match report {
            Report::Fresh(epoch) => {
                if self.parts.claim.holdings().epoch(0) == Some(epoch) {
                    tracing::info!(epoch, "started scheduling");
                    self.leading = Some(epoch);
                }
            }
            Report::PreBound(placement, result) => self.pre_bound(placement, result),
            Report::Bound(placement, result) => self.bound(*placement, result),
        }
    }

    /// Schedules the next Pod.
    fn next(&mut self) {
        let Some(waiting) = self.queue.pop(Instant::now()) else { return };
        if waiting.pod.is_terminating() {
            self.queue.done(waiting.pod.uid());
            return;
        }
        self.attempt(waiting);
    }

    fn record_queue_sizes(&self) {
        let names = ["active", "backoff", "unschedulable", "gated"];
        for (name, count) in names.into_iter().zip(self.queue.counts()) {
            metrics::gauge!("scheduler_pending_pods", "queue" => name).set(count as f64);
        }
    }
}

/// A Pod that the actor shares with its tasks.
type SharedPod = Arc<crate::model::PodInfo>;
