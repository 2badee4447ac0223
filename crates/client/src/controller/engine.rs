//! A controller's main loop: it starts and stops work on shards, and runs the listeners and workers.

mod looks;

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::Instrument as _;
use trireme_telemetry::{Kind, SpanExt as _};

use super::reactions::Reactions;
use super::source::Source;
use super::terms::{Term, Terms};
use super::{Action, Controller, ReconcileError, Reconciler};
use crate::claims::{Hold, ShardLease};
use crate::clock::Clock;
use crate::context::{self, Write};
use crate::key::ObjectKey;
use crate::queue::Work;
use crate::scope::Scope;
use crate::wake::{self, Wakes};

pub(super) struct Engine {
    shared: Arc<Shared>,
    workers: usize,
    resync: Option<Duration>,
}

/// What the tasks of a controller share.
struct Shared {
    name: &'static str,
    claim: Option<ShardLease>,
    scope: Scope,
    terms: Arc<Terms>,
    sources: Vec<Box<dyn Source>>,
    reconciler: Arc<dyn Reconciler>,
    clock: Clock,
    window: Duration,
    quiet: bool,
    patience: Option<Duration>,
    always: Vec<ObjectKey>,
    reactions: Mutex<Reactions>,
}

impl Engine {
    pub(super) fn new(controller: Controller, workers: usize, reconciler: Arc<dyn Reconciler>) -> Self {
        let Controller { name, sources, queue, claim, clock, trace_window, resync, quiet, patience, always } =
            controller;
        let shared = Shared {
            name,
            scope: Scope::of(claim.as_ref()),
            claim,
            terms: Arc::new(Terms::new(queue)),
            sources,
            reconciler,
            clock,
            window: trace_window,
            quiet,
            patience,
            always,
            reactions: Mutex::new(Reactions::new(trace_window)),
        };
        Self { shared: Arc::new(shared), workers: workers.max(1), resync }
    }

    /// Runs until dropped.
    pub(super) async fn run(self) {
        let shared = &self.shared;
        let ended = CancellationToken::new();
        // Also when the engine itself is dropped.
        let _ended = ended.clone().drop_guard();
        let mut tasks = JoinSet::new();
        for source in &shared.sources {
            tasks.spawn(source.listen(shared.terms.clone()).await.0);
        }
        for _ in 0..self.workers {
            tasks.spawn(shared.clone().work());
        }
        if let Some(period) = self.resync {
            tasks.spawn(shared.clone().resync(period));
        }
        tasks.spawn(shared.clone().catch_up());
        let mut scope = shared.scope.clone();
        let mut held = scope.holdings();
        loop {
            let before = shared.terms.len();
            if shared.terms.hold(&held) == 0 && before > 0 {
                tracing::info!(controller = shared.name, "paused: no shard is held");
            }
            let mut fresh: FuturesUnordered<_> = shared.terms.missing().into_iter().map(|s| shared.fresh(s)).collect();
            tokio::select! {
                now = scope.changed() => held = now,
                Some(first) = fresh.next() => {
                    let mut begin = vec![first];
                    while let Some(Some(next)) = fresh.next().now_or_never() {
                        begin.push(next);
                    }
                    self.begin(&begin, &ended, &mut tasks);
                }
                // Only tasks that wait for a late informer finish by themselves, unless the queue is closed.
                Some(ended) = tasks.join_next() => if let Some(panic) = ended.err().and_then(|e| e.try_into_panic().ok()) {
                    // The controller would silently miss events or slow down, so the panic goes to its supervisor.
                    std::panic::resume_unwind(panic);
                },
            }
        }
    }

    /// Starts work in these shards, and queues all their keys.
    fn begin(&self, shards: &[(u32, i64)], ended: &CancellationToken, tasks: &mut JoinSet<()>) {
        let shared = &self.shared;
        let is_first = shared.terms.len() == 0;
        let count = shared.terms.open(shards, ended);
        if is_first {
            tracing::info!(controller = shared.name, shards = count, workers = self.workers, "working");
        } else {
            tracing::debug!(controller = shared.name, shards = count, "reconciling more shards");
        }
        for shard in shards.iter().filter(|_| shared.patience.is_some()) {
            tasks.spawn(shared.clone().follow_up(*shard, shared.late(*shard)));
        }
        shared.wake_all(&|key| shards.iter().any(|(shard, _)| *shard == shared.terms.shard_of(key)));
    }
}

impl Shared {
    /// One of the workers.
    async fn work(self: Arc<Self>) {
        let queue = self.terms.queue.clone();
        while let Some(work) = queue.next().await {
            // A queued key may belong to another worker's shard.
            let Some(term) = self.terms.of(&work.key) else {
                queue.forget(&work.key);
                queue.done(&work.key);
                continue;
            };
            let writes = self.claimed(&term, &work).await;
            if writes.is_empty() {
                queue.done(&work.key);
                continue;
            }
            // The worker moves on, while the key stays busy until its writes are seen or its term ends.
            let shared = self.clone();
            tokio::spawn(async move {
                let seen = async {
                    for write in &writes {
                        join_all(shared.sources.iter().map(|s| s.saw(write))).await;
                    }
                };
                term.ended.run_until_cancelled(seen).await;
                shared.terms.queue.done(&work.key);
            });
        }
    }

    /// Reconciles a key under its shard lease, and aborts if that is lost.
    async fn claimed(&self, term: &Term, work: &Work<ObjectKey>) -> Vec<Write> {
        let Some(claim) = &self.claim else { return self.round(None, work).await };
        // If the shard was reacquired, the informers may not have seen the intermediate holder's writes.
        let hold = claim.enter(work.key.place()).filter(|hold| hold.epoch() == term.epoch);
        let Some(hold) = hold.map(Arc::new) else { return Vec::new() };
        tokio::select! {
            biased;
            () = hold.lost() => Vec::new(),
            writes = self.round(Some(hold.clone()), work) => writes,
        }
    }

    fn span(&self, work: &Work<ObjectKey>) -> tracing::Span {
        let now = self.clock.now().as_nanosecond();
        let now = i64::try_from(now).unwrap_or(i64::MAX);
        let reacted = self.reactions.lock().of(&work.key);
        let (parent, links) = wake::parent(&work.wakes, &reacted, now, self.window);
        trireme_telemetry::span(format!("reconcile {} {}", self.name, work.key))
            .kind(Kind::Consumer)
            .parent(parent)
            .links(&links)
            .attribute("trireme.controller", self.name)
            .attribute("trireme.key", work.key.to_string())
            .start()
    }

    /// Reconciles a key, and returns the writes that must be seen before the next time.
    async fn round(&self, hold: Option<Arc<Hold>>, work: &Work<ObjectKey>) -> Vec<Write> {
        let queue = &self.terms.queue;
        let quiet = self.quiet && work.wakes.causes().is_empty();
        let span = if quiet { tracing::Span::none() } else { self.span(work) };
        let started = Instant::now();
        let round = AssertUnwindSafe(self.reconciler.reconcile(&work.key)).catch_unwind().instrument(span.clone());
        let fence = hold.as_ref().map(|hold| hold.fence(self.name, &work.key.to_string()));
        let (result, writes) = context::scoped(fence, hold, quiet, round).await;
        let result = result.unwrap_or_else(|panic| Err(ReconcileError::Other(panicked(&*panic))));
        metrics::histogram!("trireme_reconcile_duration_seconds", "controller" => self.name)
            .record(started.elapsed().as_secs_f64());
        let outcome = if result.is_ok() { "success" } else { "error" };
        metrics::counter!("trireme_reconcile_total", "controller" => self.name, "result" => outcome).increment(1);
        metrics::gauge!("workqueue_depth", "name" => self.name).set(queue.len() as f64);
        match result {
            Ok(action) => {
                queue.forget(&work.key);
                self.reactions.lock().note(&work.key, &work.wakes, Instant::now());
                if let Action::RequeueAfter(delay) = action {
                    let wakes = if self.quiet { Wakes::default() } else { work.wakes.aftermath() };
                    queue.add_after(work.key.clone(), delay, wakes);
                }
            }
            Err(error) => {
                span.fail(error.to_string());
                self.failed(work, &error).await;
                queue.add_rate_limited(work.key.clone(), work.wakes.clone());
            }
        }
        writes
    }

    async fn failed(&self, work: &Work<ObjectKey>, error: &ReconcileError) {
        let (controller, key) = (self.name, &work.key);
        let ReconcileError::Call(call) = error else {
            tracing::warn!(controller, %key, %error, "reconcile failed");
            return;
        };
        if call.is_claim_lost() {
            tracing::info!(controller, %key, %error, "lost shard lease during a write");
            if let Some(claim) = &self.claim {
                claim.doubt();
            }
        } else if call.is_conflict()
            || call.is_not_found()
            || call.is_already_exists()
            || call.is_namespace_terminating()
        {
            // A concurrent write won, or the namespace is terminating: retry.
            tracing::debug!(controller, %key, %error, "the object changed concurrently; retrying");
        } else if call.is_unanswered() {
            tracing::info!(controller, %key, %error, "the outcome of a request is unknown");
            self.within_sync_timeout(join_all(self.sources.iter().map(|s| s.refreshed()))).await;
        } else {
            tracing::warn!(controller, %key, %error, "reconcile failed");
        }
    }
}

fn panicked(panic: &(dyn std::any::Any + Send)) -> String {
    let what =
        panic.downcast_ref::<&str>().map(|s| (*s).to_owned()).or_else(|| panic.downcast_ref::<String>().cloned());
    format!("panicked: {}", what.unwrap_or_default())
}
