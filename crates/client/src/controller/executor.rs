//! Runs one reconciliation: under its shard lease, in its span, and until the informers have seen its writes.

use std::ops::RangeInclusive;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tracing::Instrument as _;
use trireme_telemetry::attributes::{MESSAGING_OPERATION, QUEUED};
use trireme_telemetry::{Kind, SpanExt as _};

use super::reconciler::{Action, ReconcileError, Reconciler};
use super::source::Sources;
use super::terms::{Granularity, Term};
use crate::clock::Clock;
use crate::context::{self, Write};
use crate::key::ObjectKey;
use crate::leases::{LeaseGuard, ShardLease};
use crate::queue::Work;
use crate::trigger::{self, HandledIntents};

/// A shorter time in the queue is not recorded.
const SLOW_QUEUE: Duration = Duration::from_millis(100);

/// The immutable part of a controller, which its tasks share.
pub(super) struct Executor {
    pub(super) name: &'static str,
    pub(super) lease: Option<ShardLease>,
    pub(super) sources: Arc<Sources>,
    pub(super) reconciler: Arc<dyn Reconciler>,
    pub(super) clock: Clock,
    pub(super) trace_window: Duration,
    pub(super) backoff: RangeInclusive<Duration>,
    pub(super) skip_span_without_cause: bool,
}

/// A key that the dispatcher has taken from the queue. It is released when this is dropped, however its task ends.
pub(super) struct Job {
    pub(super) work: Work<ObjectKey>,
    pub(super) handled_intents: HandledIntents,
    pub(super) term: Term,
    pub(super) queued: Duration,
    pub(super) progress: mpsc::UnboundedSender<Progress>,
}

/// A task's report to the dispatcher.
#[derive(Debug)]
pub(super) enum Progress {
    /// The reconciler has returned, so another key may start.
    Reconciled(ObjectKey, Outcome),
    /// The key may be reconciled again.
    Released(ObjectKey),
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Outcome {
    Succeeded(Action),
    Failed,
    /// The shard is no longer held. Its next term queues all keys.
    Abandoned,
}

/// The result of one reconciliation.
struct Reconciliation {
    outcome: Outcome,
    /// The writes that the informers must see before the key's next reconciliation.
    writes: Vec<Write>,
}

impl Reconciliation {
    const ABANDONED: Self = Self { outcome: Outcome::Abandoned, writes: Vec::new() };
}

impl Drop for Job {
    fn drop(&mut self) {
        let _ = self.progress.send(Progress::Released(std::mem::take(&mut self.work.key)));
    }
}

impl Executor {
    /// The task of one key. The key is released when this drops its job.
    pub(super) async fn run(self: Arc<Self>, job: Job) {
        let Reconciliation { outcome, writes } = self.reconcile_under_lease(&job).await;

        // The worker is free for another key now.
        let _ = job.progress.send(Progress::Reconciled(job.work.key.clone(), outcome));

        // This key stays busy until the informers have seen its writes, or its next reconciliation would repeat them.
        job.term.ended.run_until_cancelled(self.sources.wait_for_writes(&writes)).await;
    }

    /// Reconciles a key while this worker holds the lease of the key's shard, and gives up as soon as it does not.
    async fn reconcile_under_lease(&self, job: &Job) -> Reconciliation {
        let Some(lease) = &self.lease else {
            return self.reconcile(None, job).await; // This controller runs without shards and leader election.
        };

        // In a split shard, a key belongs to the lease of its part, unless the controller keeps a namespace together.
        let guard = match self.sources.granularity {
            Granularity::Key => lease.enter_key(&job.work.key),
            Granularity::Namespace => lease.enter(job.work.key.partition_key()),
        };

        // The lease may have been lost since the key was dispatched. If it was acquired again, in a new epoch, the
        // informers may not have seen the writes of the worker that held it in between.
        let guard = match guard {
            Some(guard) if guard.epoch() == job.term.grant.epoch => Arc::new(guard),
            _ => return Reconciliation::ABANDONED,
        };

        let reconcile = async {
            lease.wait_for_renewal().await;
            self.reconcile(Some(guard.clone()), job).await
        };

        // Losing the lease cancels the reconciler, and the store rejects any of its writes that are still on their way.
        tokio::select! {
            biased;
            () = guard.lost() => Reconciliation::ABANDONED,
            reconciliation = reconcile => reconciliation,
        }
    }

    /// Calls the controller's reconciler for one key, with the span and the fence that the reconciler knows nothing of.
    async fn reconcile(&self, guard: Option<Arc<LeaseGuard>>, job: &Job) -> Reconciliation {
        let work = &job.work;

        // A controller that also runs periodically can choose to have no span unless a change has triggered it.
        let is_untraced = self.skip_span_without_cause && work.triggers.causes().is_empty();
        let span = if is_untraced { tracing::Span::none() } else { self.span(work, &job.handled_intents) };
        if job.queued >= SLOW_QUEUE {
            span.attribute(QUEUED, job.queued.as_millis().to_string());
        }

        // Each worker reports its rate of reconciliations in its Lease.
        if let Some(lease) = &self.lease {
            lease.count_reconciliation();
        }

        // Within this scope the client sends the fence with each write, so that the store can check the shard lease,
        // and collects the writes. A panic fails only this reconciliation.
        let started = Instant::now();
        let call = AssertUnwindSafe(self.reconciler.reconcile(&work.key)).catch_unwind().instrument(span.clone());
        let fence = guard.as_ref().map(|guard| guard.fence(self.name, &work.key.to_string()));
        let (result, writes) = context::scoped(fence, guard, is_untraced, call).await;
        let result = result.unwrap_or_else(|panic| Err(ReconcileError::Other(panic_message(&*panic))));
        self.record_metrics(started, &result);

        let error = match result {
            Ok(action) => return Reconciliation { outcome: Outcome::Succeeded(action), writes },
            Err(error) => error,
        };

        // A conflict is routine, since the informers lag, so it does not mark the span as failed.
        match &error {
            ReconcileError::Call(error) if error.is_conflict() => span.attribute("retry", error.to_string()),
            error => span.fail(error.to_string()),
        }
        self.on_error(work, &error).await;
        Reconciliation { outcome: Outcome::Failed, writes }
    }

    fn record_metrics(&self, started: Instant, result: &Result<Action, ReconcileError>) {
        metrics::histogram!("trireme_reconcile_duration_seconds", "controller" => self.name)
            .record(started.elapsed().as_secs_f64());

        let label = if result.is_ok() { "success" } else { "error" };
        metrics::counter!("trireme_reconcile_total", "controller" => self.name, "result" => label).increment(1);
    }

    /// Opens the span `reconcile NAME`, in the trace of the newest intent that the key has not handled yet.
    fn span(&self, work: &Work<ObjectKey>, handled_intents: &HandledIntents) -> tracing::Span {
        let now = self.clock.now().as_nanosecond();
        let now = i64::try_from(now).unwrap_or(i64::MAX);
        let (parent, links) = trigger::parent(&work.triggers, handled_intents, now, self.trace_window);

        let operation = format!("reconcile {}", self.name);
        let span = trireme_telemetry::span_about(&operation, &work.key.namespace, &work.key.name, None)
            .kind(Kind::Consumer)
            .parent(parent)
            .links(&links)
            .attribute(MESSAGING_OPERATION, "process")
            .attribute("trireme.controller", self.name)
            .attribute("trireme.key", work.key.to_string())
            .start();

        // Most reconciliations find nothing to do, and would only clutter the trace.
        trireme_telemetry::discard_if_idle(&span);
        span.attribute(trireme_telemetry::actor::ATTRIBUTE, format!("controller {}", self.name));
        span
    }

    /// Logs a failed reconciliation at the level that its cause deserves, and prepares for the retry.
    async fn on_error(&self, work: &Work<ObjectKey>, error: &ReconcileError) {
        let controller = self.name;
        let key = &work.key;

        let ReconcileError::Call(api_error) = error else {
            // The reconciler itself has failed, and not one of its requests.
            tracing::warn!(controller, %key, %error, "reconcile failed");
            return;
        };

        let is_race = api_error.is_conflict()
            || api_error.is_not_found()
            || api_error.is_already_exists()
            || api_error.is_namespace_terminating();

        if api_error.is_lease_lost() {
            // The write was fenced off. The lease's actor may not know yet that the shard is gone.
            tracing::info!(controller, %key, %error, "lost shard lease during a write");
            if let Some(lease) = &self.lease {
                lease.report_fenced_write();
            }
        } else if is_race {
            // Another write came first. That is routine, and the retry starts from the newer state.
            tracing::debug!(controller, %key, %error, "the object changed concurrently; retrying");
        } else if api_error.has_no_response() {
            // The write may have been applied. The informers must catch up before the retry, or that could repeat it.
            tracing::info!(controller, %key, %error, "the outcome of a request is unknown");
            self.sources.wait_for_refresh().await;
        } else {
            tracing::warn!(controller, %key, %error, "reconcile failed");
        }
    }
}

fn panic_message(panic: &(dyn std::any::Any + Send)) -> String {
    let message =
        panic.downcast_ref::<&str>().map(|s| (*s).to_owned()).or_else(|| panic.downcast_ref::<String>().cloned());
    format!("panicked: {}", message.unwrap_or_default())
}
