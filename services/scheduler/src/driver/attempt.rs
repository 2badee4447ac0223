//! One scheduling attempt: filter, score and reserve, then start the binding cycle or report the failure.

use std::time::SystemTime;

use tokio::time::Instant;
use trireme_client::trigger;
use trireme_telemetry::attributes::NODE;
use trireme_telemetry::{Parent, SpanExt as _};

use super::informers::Informers;
use super::{Scheduler, SharedPod, replicas, report, waits};
use crate::algorithm::{self, CycleState};
use crate::diagnosis::Unschedulable;
use crate::equivalence::NodeResults;
use crate::framework::{Reservation, SchedulingInput};
use crate::model::NodeInfo;
use crate::plugins::Profile;
use crate::preemption::{self, Victims};
use crate::queue::QueuedPod;

/// The node for a Pod, and the plugins' reservations on it.
type Selection = (String, Vec<Box<dyn Reservation>>);

/// Why no node was selected.
enum NoNode {
    /// None is feasible. Preemption or a plugin's writes may change that.
    Unschedulable(Box<Unschedulable>, Option<Victims>, Option<Box<dyn Reservation>>),
    Error(String),
}

impl Scheduler {
    pub(super) fn attempt(&mut self, queued: QueuedPod) {
        let started = Instant::now();
        let start_time = SystemTime::now();
        let pod = queued.pod.clone();
        let span = self.span(&queued);
        let result = span.in_scope(|| self.select_node(&pod));
        metrics::histogram!("scheduler_scheduling_algorithm_duration_seconds").record(started.elapsed().as_secs_f64());
        match result {
            Ok((node, reservations)) => {
                record_attempt("scheduled");
                self.waits.unblock(&pod, &queued.wakes, start_time);
                let _entered = span.entered();
                let _reserve = trireme_telemetry::span("reserve").attribute(NODE, node.clone()).start();
                self.reserve(queued, node, reservations, started);
            }
            Err(NoNode::Error(message)) => {
                record_attempt("error");
                self.record_attempt_duration("error", started);
                span.fail(message.clone());
                tracing::debug!(pod = %pod.key(), "{message}");
                self.waits.block(&pod, &queued.wakes, waits::SCHEDULING, message.clone());
                span.in_scope(|| self.report_failure(&pod, report::Reason::SchedulerError, message, None));
                self.queue.requeue_after_error(queued, Instant::now());
            }
            Err(NoNode::Unschedulable(unschedulable, victims, release)) => {
                record_attempt("unschedulable");
                self.record_attempt_duration("unschedulable", started);
                let message = unschedulable.to_string();
                span.fail(message.clone());
                tracing::debug!(pod = %pod.key(), "{message}");
                let reason = waits::reason_for(unschedulable.plugins.iter().copied());
                self.waits.block(&pod, &queued.wakes, reason, message.clone());
                if let Some(victims) = &victims {
                    self.cache.nominate(pod.clone(), &victims.node);
                }
                let _entered = span.entered();
                self.report_failure(&pod, report::Reason::Unschedulable, message, victims);
                release.into_iter().for_each(|release| self.post_filter(&pod, release));
                self.queue.add_unschedulable(queued, unschedulable.plugins, Instant::now());
            }
        }
    }

    /// Records an attempt's duration, including its binding cycle.
    pub(super) fn record_attempt_duration(&self, result: &'static str, started: Instant) {
        let profile = self.deps.scheduler_name.clone();
        metrics::histogram!("scheduler_scheduling_attempt_duration_seconds", "profile" => profile, "result" => result)
            .record(started.elapsed());
    }

    /// The span `schedule`, a child of the write that first queued the Pod. Also records the time in the queue.
    fn span(&self, queued: &QueuedPod) -> tracing::Span {
        let now = i64::try_from(self.deps.clock.now().as_nanosecond()).unwrap_or(i64::MAX);
        let (mut parent, mut links) = trigger::parent(&queued.wakes, &queued.reacted, now, self.deps.trace_window);
        if let Some(origin) = self.waits.origin(&queued.pod, self.deps.trace_window)
            && let Parent::Remote(trigger) = std::mem::replace(&mut parent, Parent::Remote(origin))
            && trigger != origin
        {
            links.push(trigger);
        }
        if let Parent::Remote(parent) = parent {
            self.waits.record_queue_time(&queued.pod, parent, queued.queued_at().elapsed());
        }
        trireme_client::pod_span("schedule", &queued.pod.pod.metadata)
            .parent(parent)
            .links(&links)
            .attribute("attempt", i64::from(queued.attempts))
            .start()
    }

    /// Finds the best node.
    fn select_node(&mut self, pod: &SharedPod) -> Result<Selection, NoNode> {
        let replicas = replicas::selector_for(pod, &self.informers);
        let Self { cache, profile, equivalence, informers, next_start_node: start, tie_break: tie_breaker, .. } = self;
        cache.with_snapshot_for(pod, |snapshot| {
            let input = SchedulingInput { pod, snapshot, replicas: &replicas };
            let mut unshared = NodeResults::default();
            let results = equivalence.results(input).unwrap_or(&mut unshared);
            let filter_span =
                trireme_telemetry::span("filter").attribute("nodes", snapshot.iter_nodes().len() as i64).start();
            let (state, feasible) = filter_span.in_scope(|| {
                let state = CycleState::new(profile, input).map_err(|why| NoNode::Unschedulable(why, None, None))?;
                match (state.filter_with_cache(results, start), state.error()) {
                    (_, Some(error)) => Err(NoNode::Error(error)),
                    (Ok(feasible), None) => Ok((state, feasible.nodes)),
                    (Err(unschedulable), None) => Err(post_filter(profile, &state, input, informers, unschedulable)),
                }
            })?;
            drop(filter_span);
            let _score = trireme_telemetry::span("score").attribute("nodes", feasible.len() as i64).start();
            let node = nominated_node(input, &feasible).unwrap_or_else(|| {
                let totals = algorithm::total_scores_with_cache(results, profile, input, &feasible);
                feasible[algorithm::select_best(&totals, tie_breaker.as_mut())]
            });
            Ok((node.name().to_owned(), state.reservations(node)))
        })
    }
}

/// The Pod's nominated node, if it is feasible.
fn nominated_node<'a>(input: SchedulingInput<'a>, feasible: &[&'a NodeInfo]) -> Option<&'a NodeInfo> {
    let nominated = input.snapshot.node(input.pod.nominated_node())?;
    feasible.iter().copied().find(|node| node.slot == nominated.slot)
}

/// Looks for a claim to release, or else for victims.
fn post_filter(
    profile: &Profile,
    state: &CycleState<'_>,
    input: SchedulingInput<'_>,
    informers: &Informers,
    mut unschedulable: Box<Unschedulable>,
) -> NoNode {
    let (release, mut victims) = (state.post_filter(), None);
    if release.is_some() {
        unschedulable.preemption = "releasing a ResourceClaim".to_owned();
    } else if !unschedulable.no_nodes() {
        let outcome = preemption::find(profile, input, &unschedulable, &informers.list_budgets());
        (unschedulable.preemption, victims) = (outcome.message, outcome.victims);
    }
    NoNode::Unschedulable(unschedulable, victims, release)
}

pub(super) fn record_attempt(result: &'static str) {
    metrics::counter!("scheduler_schedule_attempts_total", "result" => result).increment(1);
}
