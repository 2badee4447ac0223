//! The supervised scheduling actor. It owns the cache and the queue, schedules one Pod at a time, and leaves all writes to
//! tasks.
//!
//! Only the leader schedules. The other replicas keep their caches current, so that they can take over at once.
//!
//! After a panic, a new actor rebuilds the cache and the queue from the informers. It does not know which Pods the previous
//! one had assumed, so it schedules only once that one's bindings have finished and the informers have seen them.

mod attempt;
mod bind;
mod binding_cycle;
mod informers;
mod inputs;
mod replicas;
mod report;
mod storage;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{self, Poll};
use std::time::Duration;

use actix::{Actor, AsyncContext as _, Context, Handler};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::task::TaskTracker;
use trireme_client::{Client, Clock, Fence, SeriesRecorder, ShardLease, Tasks};
use trireme_service::actor::{self, Address, Limits, Timer};

use crate::algorithm::{AtRandom, TieBreak};
use crate::cache::Cache;
use crate::equivalence::EquivalenceCache;
use crate::plugins::Profile;
use crate::queue::Queue;

use binding_cycle::Placement;
use informers::Informers;
use inputs::{Input, Inputs, Report};

/// The maximum number of bindings in flight, and the capacity of the channel for their results.
const MAX_BINDINGS: usize = 100;
/// Cached results and counts are freed once they have not been used for this long, or at most twice as long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// The actor's dependencies and settings.
#[derive(Clone)]
pub(crate) struct Dependencies {
    pub(crate) client: Client,
    pub(crate) lease: ShardLease,
    pub(crate) clock: Clock,
    pub(crate) tasks: Tasks,
    pub(crate) scheduler_name: String,
    pub(crate) host_name: String,
    pub(crate) trace_window: Duration,
}

pub(crate) struct Scheduler {
    deps: Dependencies,
    informers: Informers,
    recorder: SeriesRecorder,
    profile: Profile,
    ties: Box<dyn TieBreak>,
    cache: Cache,
    equivalence: EquivalenceCache,
    queue: Queue,
    /// The gauges of [`Queue::counts`].
    queue_sizes: [metrics::Gauge; 4],
    /// Where the next search through the nodes begins.
    start: usize,
    /// The epoch of the lease, while it is held.
    held: Option<i64>,
    /// The same, once the informers have caught up with it.
    leading: Option<i64>,
    /// How many bind slots are taken.
    bindings: usize,
    awaiting_permit: VecDeque<Box<Placement>>,
    inputs: Inputs,
    reports: mpsc::Sender<Report>,
    next_due: Timer,
    /// The service's runtime, on which the tasks run.
    runtime: Handle,
    /// The PreBind and Bind writes in flight, including those of earlier actors.
    writes: TaskTracker,
}

impl Actor for Scheduler {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Context<Self>) {
        // Only writes of the current epoch can still succeed, so a later one need not wait for them.
        let earlier_writes = self.writes.clone();
        self.lease_changed(async move { earlier_writes.wait().await });
        context.run_interval(IDLE_TIMEOUT, |scheduler, _| scheduler.evict_idle());
        actor::poll_inputs(context, Self::poll_input);
    }
}

impl Handler<Input> for Scheduler {
    type Result = ();

    fn handle(&mut self, input: Input, _: &mut Context<Self>) {
        match input {
            Input::LeaseChanged => self.lease_changed(async {}),
            Input::Node(event) => self.node(event),
            Input::Namespace(event) => self.namespace(event),
            Input::Storage(event, wakes) => self.storage(&event, &wakes),
            Input::Pod(event) => self.pod(event),
            Input::Report(report) => self.report(report),
            Input::PodReady => self.schedule_next(),
            Input::Deadline => self.check_permits(),
        }
        self.record_queue_sizes();
    }
}

impl Scheduler {
    /// Starts the informers and the actor, which runs until its address is dropped.
    pub(crate) fn start(deps: Dependencies) -> Address<Self> {
        let informers = Informers::start(&deps.client, &deps.tasks);
        let instance = format!("{}-{}", deps.scheduler_name, deps.host_name);
        let recorder = SeriesRecorder::new(&deps.client, &deps.scheduler_name, &instance, &deps.clock, &deps.tasks);
        let (runtime, writes) = (Handle::current(), TaskTracker::new());
        // A closed tracker still accepts tasks, and can be waited for whenever it is empty.
        writes.close();
        let factory = move || {
            let (reports, results) = mpsc::channel(MAX_BINDINGS);
            Self {
                deps: deps.clone(),
                informers: informers.clone(),
                recorder: recorder.clone(),
                profile: Profile::default(),
                ties: Box::new(AtRandom),
                cache: Cache::default(),
                equivalence: EquivalenceCache::default(),
                queue: Queue::default(),
                queue_sizes: ["active", "backoff", "unschedulable", "gated"]
                    .map(|name| metrics::gauge!("scheduler_pending_pods", "queue" => name)),
                start: 0,
                held: None,
                leading: None,
                bindings: 0,
                awaiting_permit: VecDeque::new(),
                inputs: Inputs::subscribe(&deps.lease, &informers, results),
                reports,
                next_due: Timer::default(),
                runtime: runtime.clone(),
                writes: writes.clone(),
            }
        };
        actor::spawn("scheduler", factory, Limits::default())
    }

    /// A Pod is scheduled only when no event is waiting, so that it is placed on the newest state.
    fn poll_input(&mut self, cx: &mut task::Context<'_>) -> Poll<Input> {
        if let Some(input) = self.inputs.poll_next(cx) {
            return Poll::Ready(input);
        }
        if self.can_schedule() && self.queue.has_next(Instant::now()) {
            return Poll::Ready(Input::PodReady);
        }
        self.next_due.set(self.next_deadline());
        if self.next_due.poll_expired(cx) { Poll::Ready(Input::Deadline) } else { Poll::Pending }
    }

    fn has_bind_slot(&self) -> bool {
        self.bindings < MAX_BINDINGS
    }

    fn can_schedule(&self) -> bool {
        self.leading.is_some() && self.has_bind_slot()
    }

    /// When a Pod becomes due, or its wait for a permit times out, without anything happening.
    fn next_deadline(&self) -> Option<Instant> {
        let permits = self.awaiting_permit.iter().map(|placement| placement.deadline);
        let pods = self.queue.next_due().filter(|_| self.can_schedule());
        // Without a free slot, the next binding to finish checks the permits.
        permits.filter(|_| self.has_bind_slot()).chain(pods).min()
    }

    /// Runs a task on the service's runtime, so that its requests do not share the actor's thread.
    fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        let _runtime = self.runtime.enter();
        self.deps.tasks.spawn(name, task);
    }

    /// Pauses when the lease is lost. After acquiring it, scheduling starts once `settled` has completed and the informers
    /// have caught up.
    fn lease_changed(&mut self, settled: impl Future<Output = ()> + Send + 'static) {
        let held = self.deps.lease.holdings().epoch(0);
        if std::mem::replace(&mut self.held, held) == held {
            return;
        }
        if self.leading.take().is_some() {
            tracing::info!("lost the leader lease; pausing scheduling");
            self.cache.forget_all();
            self.check_permits();
        }
        if let Some(epoch) = held {
            tracing::info!(epoch, "acquired the leader lease; waiting for informers to sync");
            let (informers, reports) = (self.informers.clone(), self.reports.clone());
            self.spawn("informer-sync", async move {
                settled.await;
                informers.refresh().await;
                let _ = reports.send(Report::Synced(epoch)).await;
            });
        }
    }

    /// The fence for writes about a Pod. `None` if the lease was lost, even if it has been acquired again: a decision of one
    /// epoch must not be written in another.
    fn fence(&self, pod: &SharedPod) -> Option<Fence> {
        let hold = self.deps.lease.enter("")?;
        (Some(hold.epoch()) == self.leading).then(|| hold.fence("scheduler", &pod.key().to_string()))
    }

    fn report(&mut self, report: Report) {
        match report {
            Report::Synced(epoch) => {
                if self.held == Some(epoch) {
                    tracing::info!(epoch, "started scheduling");
                    self.leading = Some(epoch);
                }
            }
            Report::PreBound(placement, result) => self.pre_bound(placement, result),
            Report::Bound(placement, result) => self.bound(*placement, result),
        }
    }

    fn schedule_next(&mut self) {
        let Some(waiting) = self.queue.pop(Instant::now()) else { return };
        if waiting.pod.is_terminating() {
            self.queue.done(waiting.pod.uid());
            return;
        }
        self.attempt(waiting);
    }

    fn evict_idle(&mut self) {
        self.cache.evict_idle();
        self.equivalence.evict_idle();
        self.queue.shrink();
    }

    fn record_queue_sizes(&self) {
        self.queue_sizes.iter().zip(self.queue.counts()).for_each(|(gauge, count)| gauge.set(count as f64));
    }
}

/// A Pod that the actor shares with its tasks.
type SharedPod = Arc<crate::model::PodInfo>;
