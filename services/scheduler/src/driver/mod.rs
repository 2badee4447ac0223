//! The supervised scheduling actor. It owns the cache and the queue, schedules one Pod at a time, and leaves all writes
//! to tasks.
//!
//! Only the leader schedules. The other replicas keep their caches current, so that they can take over at once.
//!
//! After a panic, a new actor rebuilds the cache and the queue from the informers. It does not know which Pods the
//! previous one had assumed, so it schedules only once that one's bindings have finished and the informers have seen
//! them.

mod attempt;
mod bind;
mod binding_cycle;
mod devices;
mod informers;
mod inputs;
mod replicas;
mod report;
mod storage;
#[cfg(test)]
mod tests;
mod waits;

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
use crate::plugins::{Profile, dynamic_resources};
use crate::queue::Queue;

use binding_cycle::Placement;
pub(crate) use informers::Informers;
use inputs::{Input, Inputs, TaskResult};
pub(crate) use report::truncate_note;
use waits::Waits;

/// The maximum number of bindings in flight, and the capacity of the channel for their results.
const MAX_BINDINGS: usize = 100;
/// Cached results and counts are freed once they have not been used for this long, or at most twice as long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// A younger Pod that waits for the creation or allocation of a claim is not reported as unschedulable.
const MAX_SILENT_WAIT: Duration = Duration::from_secs(60);

/// The actor's dependencies and settings.
#[derive(Clone)]
pub(crate) struct Dependencies {
    pub(crate) client: Client,
    pub(crate) lease: ShardLease,
    pub(crate) clock: Clock,
    pub(crate) tasks: Tasks,
    pub(crate) scheduler_name: String,
    pub(crate) host_name: String,
    pub(crate) sizes_pools: bool,
    pub(crate) trace_window: Duration,
}

pub(crate) struct Scheduler {
    deps: Dependencies,
    informers: Informers,
    recorder: SeriesRecorder,
    profile: Profile,
    tie_break: Box<dyn TieBreak>,
    cache: Cache,
    equivalence: EquivalenceCache,
    queue: Queue,
    waits: Waits,
    /// The gauges of [`Queue::counts`].
    queue_sizes: [metrics::Gauge; 4],
    /// Where the next search through the nodes begins.
    next_start_node: usize,
    /// The epoch of the lease, while it is held.
    lease_epoch: Option<i64>,
    /// The epoch of the lease, once the informers have caught up with it.
    leader_epoch: Option<i64>,
    /// How many bind slots are taken.
    bindings_in_flight: usize,
    awaiting_permit: VecDeque<Box<Placement>>,
    inputs: Inputs,
    results_tx: mpsc::Sender<TaskResult>,
    next_due: Timer,
    /// The service's runtime, on which the tasks run.
    runtime: Handle,
    /// The writes in flight, including those of earlier actors.
    writes: TaskTracker,
}

impl Actor for Scheduler {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Context<Self>) {
        // Only writes of the current epoch can still succeed, so a later one need not wait for them.
        let earlier_writes = self.writes.clone();
        self.on_lease_changed(async move { earlier_writes.wait().await });
        context.run_interval(IDLE_TIMEOUT, |scheduler, _| scheduler.evict_idle());
        actor::poll_inputs(context, Self::poll_input);
    }
}

impl Handler<Input> for Scheduler {
    type Result = ();

    fn handle(&mut self, input: Input, _: &mut Context<Self>) {
        match input {
            Input::LeaseChanged => self.on_lease_changed(async {}),
            Input::Node(event) => self.on_node_event(event),
            Input::Namespace(event) => self.on_namespace_event(event),
            Input::Storage(event, triggers) => self.on_storage_event(&event, &triggers),
            Input::Device(event, triggers) => self.on_device_event(&event, &triggers),
            Input::Pod(event) => self.on_pod_event(event),
            Input::TaskResult(result) => self.on_task_result(result),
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
        if deps.sizes_pools {
            deps.tasks.spawn("autoscaler", crate::autoscaler::run(deps.clone(), informers.clone(), recorder.clone()));
        }

        // A closed tracker still accepts tasks, and can be waited for whenever it is empty.
        let writes = TaskTracker::new();
        writes.close();

        let runtime = Handle::current();
        let factory = move || {
            let (results_tx, results_rx) = mpsc::channel(MAX_BINDINGS);
            Self {
                deps: deps.clone(),
                informers: informers.clone(),
                recorder: recorder.clone(),
                profile: Profile::default(),
                tie_break: Box::new(AtRandom),
                cache: Cache::default(),
                equivalence: EquivalenceCache::default(),
                queue: Queue::default(),
                waits: Waits::default(),
                queue_sizes: ["active", "backoff", "unschedulable", "gated"]
                    .map(|name| metrics::gauge!("scheduler_pending_pods", "queue" => name)),
                next_start_node: 0,
                lease_epoch: None,
                leader_epoch: None,
                bindings_in_flight: 0,
                awaiting_permit: VecDeque::new(),
                inputs: Inputs::subscribe(&deps.lease, &informers, results_rx),
                results_tx,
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
        self.bindings_in_flight < MAX_BINDINGS
    }

    fn can_schedule(&self) -> bool {
        self.leader_epoch.is_some() && self.has_bind_slot()
    }

    /// The earliest time at which a Pod becomes due or its wait for a permit times out.
    fn next_deadline(&self) -> Option<Instant> {
        // Without a free slot nothing can start, and the next binding to finish checks the permits.
        if !self.has_bind_slot() {
            return None;
        }

        let permits = self.awaiting_permit.iter().map(|placement| placement.deadline);
        let next_pod = if self.can_schedule() { self.queue.next_due() } else { None };
        permits.chain(next_pod).min()
    }

    /// Runs a task on the service's runtime, so that its requests do not share the actor's thread.
    fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        let _runtime = self.runtime.enter();
        self.deps.tasks.spawn(name, task);
    }

    /// Pauses scheduling when the leader lease is lost, and prepares to start it when the lease is acquired.
    fn on_lease_changed(&mut self, prior_writes: impl Future<Output = ()> + Send + 'static) {
        // The leadership is the lease of a single shard. Its epoch is new each time that it is acquired.
        let lease_epoch = self.deps.lease.holdings().epoch(0);
        if lease_epoch == self.lease_epoch {
            return;
        }
        self.lease_epoch = lease_epoch;

        // Another replica may have given the same resources away by now, so the Pods that were placed but not bound
        // are forgotten, and those that wait for a permit are denied it.
        if self.leader_epoch.take().is_some() {
            tracing::info!("lost the leader lease; pausing scheduling");
            self.cache.forget_all();
            self.check_permits();
            self.waits.clear();
        }

        // Scheduling starts only once the cache has every earlier binding: those of the previous leader, and the
        // `prior_writes` of an actor that has panicked. The task reports that with `Synced`.
        if let Some(epoch) = lease_epoch {
            tracing::info!(epoch, "acquired the leader lease; waiting for informers to sync");
            let informers = self.informers.clone();
            let results_tx = self.results_tx.clone();
            self.spawn("informer-sync", async move {
                prior_writes.await;
                let devices = informers.sync_to_latest().await;
                let _ = results_tx.send(TaskResult::Synced(epoch, devices)).await;
            });
        }
    }

    /// The fence for writes about a Pod. `None` if the lease was lost, even if it has been acquired again: a decision
    /// of one epoch must not be written in another.
    fn fence(&self, pod: &SharedPod) -> Option<Fence> {
        let hold = self.deps.lease.enter("")?;
        (Some(hold.epoch()) == self.leader_epoch).then(|| hold.fence("scheduler", &pod.key().to_string()))
    }

    fn on_task_result(&mut self, result: TaskResult) {
        match result {
            TaskResult::Synced(epoch, devices) => {
                if self.lease_epoch == Some(epoch) {
                    tracing::info!(epoch, "started scheduling");
                    self.leader_epoch = Some(epoch);
                    self.cache.devices_mut().unavailable = devices.inspect_err(|why| tracing::warn!("{why}")).err();
                }
            }
            TaskResult::PreBound(placement, result) => self.on_pre_bound(placement, result),
            TaskResult::Bound(placement, result) => self.on_bound(*placement, result),
            TaskResult::PostFiltered(release, result) => self.on_post_filtered(&*release, result),
            TaskResult::Reported => {
                self.bindings_in_flight -= 1;
                self.check_permits();
            }
        }
    }

    /// Takes the next Pod from the queue, and tries to schedule it unless that is pointless.
    fn schedule_next(&mut self) {
        let Some(queued) = self.queue.pop(Instant::now()) else { return };

        // A Pod that is being deleted will never run.
        if queued.pod.is_terminating() {
            self.queue.done(queued.pod.uid());
            return;
        }

        // A ResourceClaim of the Pod is about to be created or allocated. That is normal, so for a while the Pod is put
        // back without being reported as unschedulable.
        let is_young = queued.since.elapsed() < MAX_SILENT_WAIT;
        if dynamic_resources::is_waiting(&queued.pod, self.cache.devices()) && is_young {
            let message = "a ResourceClaim of the Pod is being created or allocated".to_owned();
            self.waits.block(&queued.pod, &queued.triggers, waits::DEVICE_CLAIM, message);
            self.queue.postpone(queued, dynamic_resources::NAME, Instant::now());
            return;
        }

        self.attempt(queued);
    }

    fn evict_idle(&mut self) {
        self.cache.evict_idle();
        self.equivalence.evict_idle();
        self.queue.shrink();
        self.waits.shrink();
    }

    fn record_queue_sizes(&self) {
        self.queue_sizes.iter().zip(self.queue.counts()).for_each(|(gauge, count)| gauge.set(count as f64));
    }
}

/// A Pod that the actor shares with its tasks.
type SharedPod = Arc<crate::model::PodInfo>;
