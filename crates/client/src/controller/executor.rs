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

impl Drop for Job {
    fn drop(&mut self) {
        let _ = self.progress.send(Progress::Released(std::mem::take(&mut self.work.key)));
    }
}

impl Executor {
    pub(super) async fn run(self: Arc<Self>, job: Job) {
        let (outcome, writes) = self.reconcile_under_lease(&job).await;
        let _ = job.progress.send(Progress::Reconciled(job.work.key.clone(), outcome));
        job.term.ended.run_until_cancelled(self.sources.wait_for_writes(&writes)).await;
    }

    /// Aborts the reconciliation if its shard lease is lost.
    async fn reconcile_under_lease(&self, job: &Job) -> (Outcome, Vec<Write>) {
        let Some(lease) = &self.lease else { return self.reconcile(None, job).await };
        let guard = match self.sources.granularity {
            Granularity::Key => lease.enter_key(&job.work.key),
            Granularity::Namespace => lease.enter(job.work.key.partition_key()),
        };
        // If the shard was reacquired, the informers may not have seen the intermediate holder's writes.
        let guard = guard.filter(|guard| guard.epoch() == job.term.grant.epoch);
        let Some(guard) = guard.map(Arc::new) else { return (Outcome::Abandoned, Vec::new()) };
        tokio::select! {
            biased;
            () = guard.lost() => (Outcome::Abandoned, Vec::new()),
            result = self.reconcile(Some(guard.clone()), job) => result,
        }
    }

    /// Also returns the writes that must be seen before the key's next reconciliation.
    async fn reconcile(&self, guard: Option<Arc<LeaseGuard>>, job: &Job) -> (Outcome, Vec<Write>) {
        let work = &job.work;
        let quiet = self.skip_span_without_cause && work.wakes.causes().is_empty();
        let span = if quiet { tracing::Span::none() } else { self.span(work, &job.handled_intents) };
        if job.queued >= SLOW_QUEUE {
            span.attribute(QUEUED, job.queued.as_millis().to_string());
        }
        self.lease.iter().for_each(ShardLease::count_reconciliation);
        let started = Instant::now();
        let call = AssertUnwindSafe(self.reconciler.reconcile(&work.key)).catch_unwind().instrument(span.clone());
        let fence = guard.as_ref().map(|guard| guard.fence(self.name, &work.key.to_string()));
        let (result, writes) = context::scoped(fence, guard, quiet, call).await;
        let result = result.unwrap_or_else(|panic| Err(ReconcileError::Other(panic_message(&*panic))));
        metrics::histogram!("trireme_reconcile_duration_seconds", "controller" => self.name)
            .record(started.elapsed().as_secs_f64());
        let label = if result.is_ok() { "success" } else { "error" };
        metrics::counter!("trireme_reconcile_total", "controller" => self.name, "result" => label).increment(1);
        match result {
            Ok(action) => (Outcome::Succeeded(action), writes),
            Err(error) => {
                match &error {
                    ReconcileError::Call(error) if error.is_conflict() => span.attribute("retry", error.to_string()),
                    error => span.fail(error.to_string()),
                }
                self.on_error(work, &error).await;
                (Outcome::Failed, writes)
            }
        }
    }

    fn span(&self, work: &Work<ObjectKey>, handled_intents: &HandledIntents) -> tracing::Span {
        let now = self.clock.now().as_nanosecond();
        let now = i64::try_from(now).unwrap_or(i64::MAX);
        let (parent, links) = trigger::parent(&work.wakes, handled_intents, now, self.trace_window);
        let operation = format!("reconcile {}", self.name);
        let span = trireme_telemetry::span_about(&operation, &work.key.namespace, &work.key.name, None)
            .kind(Kind::Consumer)
            .parent(parent)
            .links(&links)
            .attribute(MESSAGING_OPERATION, "process")
            .attribute("trireme.controller", self.name)
            .attribute("trireme.key", work.key.to_string())
            .start();
        trireme_telemetry::discard_if_idle(&span);
        span.attribute(trireme_telemetry::actor::ATTRIBUTE, format!("controller {}", self.name));
        span
    }

    async fn on_error(&self, work: &Work<ObjectKey>, error: &ReconcileError) {
        let (controller, key) = (self.name, &work.key);
        let ReconcileError::Call(api_error) = error else {
            tracing::warn!(controller, %key, %error, "reconcile failed");
            return;
        };
        if api_error.is_lease_lost() {
            tracing::info!(controller, %key, %error, "lost shard lease during a write");
            if let Some(lease) = &self.lease {
                lease.report_fenced_write();
            }
        } else if api_error.is_conflict()
            || api_error.is_not_found()
            || api_error.is_already_exists()
            || api_error.is_namespace_terminating()
        {
            // A concurrent write won, or the namespace is terminating: retry.
            tracing::debug!(controller, %key, %error, "the object changed concurrently; retrying");
        } else if api_error.is_unanswered() {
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
