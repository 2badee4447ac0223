//! The supervised actor that owns a controller's queue, and starts a task for each key that is ready.
//!
//! Invariants: a key starts only during its shard's term; it stays busy until its task has ended, even if its term has
//! ended or the actor has been restarted meanwhile. All messages are idempotent, so senders repeat one that a restart
//! interrupted.

use std::sync::Arc;
use std::task::{self, Poll};
use std::time::Duration;

use actix::{Actor, Context, Handler, Message, MessageResult};
use futures::stream::BoxStream;
use futures::{FutureExt as _, StreamExt as _};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use trireme_service::actor::{self, Address, Limits, Timer};

use super::backlog::{Backlog, InFlight};
use super::executor::{Executor, Job, Outcome, Progress};
use super::queue_metrics::QueueMetrics;
use super::reactions::Reactions;
use super::reconciler::Action;
use super::terms::{Term, Terms};
use crate::clock::Activity;
use crate::key::ObjectKey;
use crate::leases::{Grant, Holdings};
use crate::queue::Work;
use crate::stall::StallDetector;
use crate::trigger::Triggers;

/// How often the age of unfinished work is exported, as in Kubernetes.
const SAMPLE_PERIOD: Duration = Duration::from_millis(500);

pub(super) struct Dispatcher {
    executor: Arc<Executor>,
    runtime: Handle,
    /// Cancelled when the controller is dropped, which aborts its tasks.
    stopped: CancellationToken,
    workers: usize,
    busy_workers: usize,
    backlog: Backlog,
    /// Holds the backlog between a panic and the restart.
    saved_backlog: Arc<Mutex<Backlog>>,
    reactions: Reactions,
    metrics: QueueMetrics,
    next_due: Timer,
    clock_moves: BoxStream<'static, ()>,
    next_sample: Timer,
    /// A held shard has no term, because the informers have not synced.
    is_syncing: bool,
    stall: StallDetector,
}

/// Queues keys. Those of a shard without a term are dropped, since a new term queues all keys.
#[derive(Clone, Message)]
#[rtype(result = "()")]
pub(super) struct Enqueue(pub(super) Arc<[Work<ObjectKey>]>);

/// Queues the keys of acquired leases ahead of all others. They have waited through a handover, perhaps after waiting
/// in another worker's queue, and would otherwise wait for this worker's whole backlog too.
#[derive(Clone, Message)]
#[rtype(result = "()")]
pub(super) struct EnqueueAcquired(pub(super) Arc<[Work<ObjectKey>]>);

/// Ends the terms of lost shards and drops their keys. Returns the held shards that have no term yet.
#[derive(Clone, Message)]
#[rtype(result = "Vec<Grant>")]
pub(super) struct SetHoldings(pub(super) Arc<Holdings>);

/// Starts terms in shards whose informers have synced.
#[derive(Clone, Message)]
#[rtype(result = "Vec<Term>")]
pub(super) struct BeginTerms(pub(super) Vec<Grant>);

/// Reports what is left to do.
#[derive(Clone, Message)]
#[rtype(result = "Activity")]
pub(super) struct GetActivity;

/// Gets at most this many of the earliest delayed keys.
#[derive(Clone, Message)]
#[rtype(result = "Vec<(ObjectKey, Instant)>")]
pub(super) struct GetTimers(pub(super) usize);

#[derive(Message)]
#[rtype(result = "()")]
enum Input {
    Progress(Progress),
    KeysDue,
    SampleDue,
}

impl Actor for Dispatcher {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Context<Self>) {
        self.backlog.recover(self.executor.clock.monotonic());
        self.busy_workers = self.backlog.busy_workers();
        self.dispatch();
        actor::poll_inputs(context, Self::poll_input);
    }
}

impl Drop for Dispatcher {
    fn drop(&mut self) {
        std::mem::swap(&mut self.backlog, &mut self.saved_backlog.lock());
        self.metrics.depth.set(0);
        self.metrics.set_unfinished(&[]);
    }
}

impl Handler<Enqueue> for Dispatcher {
    type Result = ();

    fn handle(&mut self, Enqueue(batch): Enqueue, _: &mut Context<Self>) {
        self.enqueue(&batch);
        self.dispatch();
    }
}

impl Handler<EnqueueAcquired> for Dispatcher {
    type Result = ();

    fn handle(&mut self, EnqueueAcquired(batch): EnqueueAcquired, _: &mut Context<Self>) {
        let already_ready = self.backlog.queue.ready_count();
        self.enqueue(&batch);
        self.backlog.queue.postpone(already_ready);
        self.dispatch();
    }
}

impl Handler<SetHoldings> for Dispatcher {
    type Result = Vec<Grant>;

    fn handle(&mut self, SetHoldings(holdings): SetHoldings, _: &mut Context<Self>) -> Vec<Grant> {
        let Backlog { queue, terms, .. } = &mut self.backlog;
        if terms.set_holdings(holdings) {
            queue.drop_keys(|key| terms.get(key).is_none());
            if terms.len() == 0 {
                tracing::info!(controller = self.executor.name, "paused: no shard is held");
            }
        }
        let pending = terms.pending_grants();
        self.is_syncing = !pending.is_empty();
        self.dispatch();
        pending
    }
}

impl Handler<BeginTerms> for Dispatcher {
    type Result = Vec<Term>;

    fn handle(&mut self, BeginTerms(grants): BeginTerms, _: &mut Context<Self>) -> Vec<Term> {
        let terms = &mut self.backlog.terms;
        let was_paused = terms.len() == 0;
        let started = grants.into_iter().map(|grant| terms.begin(grant)).collect();

        let controller = self.executor.name;
        if was_paused {
            tracing::info!(controller, shards = terms.len(), workers = self.workers, "started reconciling");
        } else {
            tracing::debug!(controller, shards = terms.len(), "reconciling more shards");
        }
        self.stall.advanced();
        started
    }
}

impl Handler<GetActivity> for Dispatcher {
    type Result = MessageResult<GetActivity>;

    fn handle(&mut self, _: GetActivity, _: &mut Context<Self>) -> Self::Result {
        self.add_due();
        self.dispatch();
        let Backlog { queue, terms, in_flight, .. } = &self.backlog;
        let is_busy = self.is_syncing || terms.len() == 0 || queue.depth() > 0 || !in_flight.is_empty();
        MessageResult(Activity { is_busy, next_deadline: queue.next_due() })
    }
}

impl Handler<GetTimers> for Dispatcher {
    type Result = MessageResult<GetTimers>;

    fn handle(&mut self, GetTimers(limit): GetTimers, _: &mut Context<Self>) -> Self::Result {
        MessageResult(self.backlog.queue.timers().take(limit).map(|(key, due)| (key.clone(), due)).collect())
    }
}

impl Handler<Input> for Dispatcher {
    type Result = ();

    fn handle(&mut self, input: Input, _: &mut Context<Self>) {
        match input {
            Input::Progress(Progress::Reconciled(key, outcome)) => self.on_reconciled(&key, outcome),
            Input::Progress(Progress::Released(key)) => self.release(&key),
            Input::KeysDue => self.add_due(),
            Input::SampleDue => self.sample(),
        }
        self.dispatch();
    }
}

impl Dispatcher {
    pub(super) fn spawn(executor: Executor, workers: usize, stopped: CancellationToken) -> Address<Self> {
        let name = executor.name;
        let executor = Arc::new(executor);
        let runtime = Handle::current();

        // The factory runs again after a panic, and the new actor then takes over its predecessor's backlog.
        let saved_backlog =
            Arc::new(Mutex::new(Backlog { terms: Terms::new(executor.sources.granularity), ..Backlog::default() }));
        let factory = move || Self {
            executor: executor.clone(),
            runtime: runtime.clone(),
            stopped: stopped.clone(),
            workers,
            busy_workers: 0,
            backlog: std::mem::take(&mut *saved_backlog.lock()),
            saved_backlog: saved_backlog.clone(),
            reactions: Reactions::new(executor.trace_window),
            metrics: QueueMetrics::new(name),
            next_due: Timer::default(),
            clock_moves: executor.clock.moves(),
            next_sample: Timer::default(),
            is_syncing: false,
            stall: StallDetector::new("queue", name.to_owned()),
        };
        actor::spawn(format!("controller {name}"), factory, Limits::default())
    }

    fn poll_input(&mut self, cx: &mut task::Context<'_>) -> Poll<Input> {
        self.stall.poll_stalled(cx);
        if self.next_due.poll_expired(cx) || self.clock_moves.poll_next_unpin(cx) == Poll::Ready(Some(())) {
            return Poll::Ready(Input::KeysDue);
        }
        if self.next_sample.poll_expired(cx) {
            return Poll::Ready(Input::SampleDue);
        }
        match self.backlog.progress.poll_recv(cx) {
            Poll::Ready(Some(progress)) => Poll::Ready(Input::Progress(progress)),
            Poll::Ready(None) | Poll::Pending => Poll::Pending,
        }
    }

    fn add_due(&mut self) {
        self.metrics.adds.increment(self.backlog.queue.add_due(self.executor.clock.monotonic()));
    }

    fn enqueue(&mut self, batch: &[Work<ObjectKey>]) {
        let Backlog { queue, terms, .. } = &mut self.backlog;
        let now = self.executor.clock.monotonic();
        for work in batch.iter().filter(|work| terms.get(&work.key).is_some()) {
            if queue.add(work.clone(), now) {
                self.metrics.adds.increment(1);
            }
        }
    }

    /// Runs after every message: starts ready keys until all workers are busy, and sets the timers for what remains.
    fn dispatch(&mut self) {
        while self.busy_workers < self.workers
            && let Some((work, added_at)) = self.backlog.queue.pop()
        {
            // A key runs only during a term: while this process holds its shard, and the informers have synced that.
            let Some(term) = self.backlog.terms.get(&work.key).cloned() else {
                // A reconciliation that outlived its term has requeued it. The shard's next term queues all its keys.
                self.backlog.queue.forget(&work.key);
                self.backlog.queue.done(&work.key);
                continue;
            };

            let time_in_queue = self.executor.clock.monotonic() - added_at;
            self.metrics.queue_duration.record(time_in_queue);
            self.start_task(work, term, time_in_queue);
        }
        self.metrics.depth.set(self.backlog.queue.depth() as f64);

        // Delays are in the cluster's time, which a test can move ahead of the real time that timers use.
        self.next_due.set(self.backlog.queue.next_due().map(|due| due - self.executor.clock.offset()));

        // The age of unfinished work is exported periodically, as long as there is any.
        if !self.backlog.in_flight.is_empty() {
            self.next_sample.start(SAMPLE_PERIOD);
        }

        // The controller can count as stalled only while keys wait, for a worker or for the informers. One long
        // reconciliation is no stall. A key in flight that has no worker waits for the informers to see its writes.
        let awaits_informers = self.is_syncing || self.backlog.in_flight.len() > self.busy_workers;
        self.stall.set_waiting(awaits_informers || self.backlog.queue.ready_count() > 0);
    }

    /// Starts the reconciliation of a key, in a task on the service's runtime.
    fn start_task(&mut self, work: Work<ObjectKey>, term: Term, queued: Duration) {
        let Work { key, triggers } = work.clone();
        let job = Job {
            work,
            handled_intents: self.reactions.get(&key),
            term,
            queued,
            progress: self.backlog.progress_tx.clone(),
        };

        let run = self.stopped.clone().run_until_cancelled_owned(self.executor.clone().run(job));
        let task = self.runtime.spawn(run.map(drop).boxed());

        self.backlog.in_flight.insert(key, InFlight { task, started: Instant::now(), reconciling: Some(triggers) });
        self.busy_workers += 1;
    }

    /// Handles the end of a key's reconciler: frees its worker, and requeues the key if the outcome calls for that.
    fn on_reconciled(&mut self, key: &ObjectKey, outcome: Outcome) {
        let Backlog { queue, in_flight, .. } = &mut self.backlog;

        // Only a task's first outcome counts. `release` reports another, in case the task has ended without one.
        let Some(triggers) = in_flight.get_mut(key).and_then(|entry| entry.reconciling.take()) else { return };
        self.busy_workers -= 1;

        let now = self.executor.clock.monotonic();
        match outcome {
            Outcome::Succeeded(action) => {
                // Reset the key's backoff, and remember its intents, so that a later span does not choose them again.
                queue.forget(key);
                self.reactions.record(key, &triggers, now);

                if let Action::RequeueAfter(delay) = action {
                    // The delayed run continues the trace, unless this controller has spans only for real changes.
                    let triggers = if self.executor.skip_span_without_cause {
                        Triggers::default()
                    } else {
                        triggers.for_requeue()
                    };
                    queue.add_at(Work { key: key.clone(), triggers }, now + delay);
                    self.metrics.retries.increment(1);
                }
            }
            // The retry comes after a backoff, and keeps the causes, so that it appears in the same trace.
            Outcome::Failed => {
                queue.retry(Work { key: key.clone(), triggers }, &self.executor.backoff, now);
                self.metrics.retries.increment(1);
            }
            // The shard was lost. Whichever worker acquires it queues all its keys.
            Outcome::Abandoned => {}
        }
    }

    /// Handles the end of a key's task, after which the key may be reconciled again.
    fn release(&mut self, key: &ObjectKey) {
        // This has an effect only if the task ended without an outcome.
        self.on_reconciled(key, Outcome::Failed);

        if let Some(entry) = self.backlog.in_flight.remove(key) {
            self.metrics.work_duration.record(entry.started.elapsed());
        }
        self.backlog.queue.done(key);
        self.stall.advanced();
    }

    fn sample(&self) {
        let ages: Vec<Duration> = self.backlog.in_flight.values().map(|entry| entry.started.elapsed()).collect();
        self.metrics.set_unfinished(&ages);
    }
}
