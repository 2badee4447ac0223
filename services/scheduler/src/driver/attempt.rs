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
struct Selection {
    node: String,
    reservations: Vec<Box<dyn Reservation>>,
}

/// Why no node was selected.
enum NoNode {
    /// None is feasible.
    Unschedulable(Box<Unschedulable>, Remedy),
    /// A plugin has failed, so it is not known whether any is.
    Error(String),
}

/// What may make an unschedulable Pod fit in a later attempt.
enum Remedy {
    /// Only a change in the cluster.
    None,
    /// Evicting Pods of lower priority from one node.
    Preempt(Victims),
    /// Releasing a ResourceClaim of the Pod, so that it can be allocated elsewhere.
    Release(Box<dyn Reservation>),
}

impl Scheduler {
    /// Tries once to find a node for a Pod. This only decides: the binding and any other writes are left to tasks.
    pub(super) fn attempt(&mut self, queued: QueuedPod) {
        let started = Instant::now();
        let start_time = SystemTime::now();
        let pod = queued.pod.clone();

        let span = self.span(&queued);
        let result = span.in_scope(|| self.select_node(&pod));
        metrics::histogram!("scheduler_scheduling_algorithm_duration_seconds").record(started.elapsed().as_secs_f64());

        // In each case `waits` records in the Pod's trace what the Pod waits for, or that it no longer does.
        match result {
            // The Pod counts as being on its node from now on, so the next Pod can be scheduled during its binding.
            Ok(Selection { node, reservations }) => {
                record_attempt("scheduled");
                self.waits.unblock(&pod, &queued.triggers, start_time);

                let _entered = span.entered();
                let _reserve = trireme_telemetry::span("reserve").attribute(NODE, node.clone()).start();
                self.reserve(queued, node, reservations, started);
            }

            // No node fits, so the Pod waits for a change in the cluster.
            Err(NoNode::Unschedulable(unschedulable, remedy)) => {
                record_attempt("unschedulable");
                self.record_attempt_duration("unschedulable", started);
                self.on_unschedulable(queued, *unschedulable, remedy, span);
            }

            // A plugin has failed. That may pass without any change, so the Pod is tried again after a backoff.
            Err(NoNode::Error(message)) => {
                record_attempt("error");
                self.record_attempt_duration("error", started);
                span.fail(message.clone());
                tracing::debug!(pod = %pod.key(), "{message}");

                self.waits.block(&pod, &queued.triggers, waits::SCHEDULING, message.clone());
                span.in_scope(|| self.report_failure(&pod, report::Reason::SchedulerError, message, None));
                self.queue.requeue_after_error(queued, Instant::now());
            }
        }
    }

    /// Reports a Pod that fits on no node, starts the remedy if there is one, and sets the Pod aside.
    fn on_unschedulable(
        &mut self,
        queued: QueuedPod,
        unschedulable: Unschedulable,
        remedy: Remedy,
        span: tracing::Span,
    ) {
        let pod = &queued.pod;
        let message = unschedulable.to_string();
        span.fail(message.clone());
        tracing::debug!(pod = %pod.key(), "{message}");

        // The Pod's trace shows what it waits for.
        let reason = waits::reason_for(unschedulable.plugins.iter().copied());
        self.waits.block(pod, &queued.triggers, reason, message.clone());

        // The report tells the user in the Pod's condition and an Event, and evicts the victims if there are any.
        let _entered = span.entered();
        match remedy {
            Remedy::None => self.report_failure(pod, report::Reason::Unschedulable, message, None),
            Remedy::Preempt(victims) => {
                // The nomination keeps Pods of lower priority from taking the room that the victims leave.
                self.cache.nominate(pod.clone(), &victims.node);
                self.report_failure(pod, report::Reason::Unschedulable, message, Some(victims));
            }
            Remedy::Release(claim) => {
                self.report_failure(pod, report::Reason::Unschedulable, message, None);
                self.post_filter(pod, claim);
            }
        }

        // The Pod is tried again after an event that matters to one of the plugins that have rejected it.
        self.queue.add_unschedulable(queued, unschedulable.plugins, Instant::now());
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
        let (mut parent, mut links) = trigger::parent(&queued.triggers, &queued.reacted, now, self.deps.trace_window);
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

    /// Finds the best node for a Pod: filters out the nodes that cannot run it, and scores the others.
    fn select_node(&mut self, pod: &SharedPod) -> Result<Selection, NoNode> {
        // The selector of the Pod's fellow replicas, which are spread over the nodes by default.
        let replicas = replicas::selector_for(pod, &self.informers);

        let Self { cache, profile, equivalence, informers, next_start_node, tie_break, .. } = self;
        cache.with_snapshot_for(pod, |snapshot| {
            let input = SchedulingInput { pod, snapshot, replicas: &replicas };

            // Equivalent Pods, such as those of one ReplicaSet, share their results for the nodes that have not changed.
            let mut unshared = NodeResults::default();
            let results = equivalence.results(input).unwrap_or(&mut unshared);

            let (state, feasible) = filter(profile, input, informers, results, next_start_node)?;

            // If victims were preempted for this Pod on a node, and that node is feasible now, it wins without scoring.
            let _score = trireme_telemetry::span("score").attribute("nodes", feasible.len() as i64).start();
            let node = nominated_node(input, &feasible).unwrap_or_else(|| {
                let totals = algorithm::total_scores(results, profile, input, &feasible);
                feasible[algorithm::select_best(&totals, tie_break.as_mut())]
            });

            Ok(Selection { node: node.name().to_owned(), reservations: state.reservations(node) })
        })
    }
}

/// Runs the filter plugins, and returns their state and the nodes that can run the Pod. The search begins at `start`.
fn filter<'a>(
    profile: &Profile,
    input: SchedulingInput<'a>,
    informers: &Informers,
    results: &mut NodeResults,
    start: &mut usize,
) -> Result<(CycleState<'a>, Vec<&'a NodeInfo>), NoNode> {
    let nodes = input.snapshot.nodes().len() as i64;
    let _entered = trireme_telemetry::span("filter").attribute("nodes", nodes).start().entered();

    // A plugin can rule out every node before any is checked, and then no preemption helps.
    let state = CycleState::new(profile, input).map_err(|why| NoNode::Unschedulable(why, Remedy::None))?;

    let searched = state.filter(results, start);
    if let Some(error) = state.error() {
        return Err(NoNode::Error(error));
    }

    match searched {
        Ok(feasible) => Ok((state, feasible.nodes)),
        Err(mut unschedulable) => {
            let remedy = find_remedy(profile, &state, input, informers, &mut unschedulable);
            Err(NoNode::Unschedulable(unschedulable, remedy))
        }
    }
}

/// The Pod's nominated node, if it is feasible.
fn nominated_node<'a>(input: SchedulingInput<'a>, feasible: &[&'a NodeInfo]) -> Option<&'a NodeInfo> {
    let nominated = input.snapshot.node(input.pod.nominated_node())?;
    feasible.iter().copied().find(|node| node.slot == nominated.slot)
}

/// Upstream's PostFilter: looks for a claim to release, or else for victims, and notes the result in the Pod's message.
fn find_remedy(
    profile: &Profile,
    state: &CycleState<'_>,
    input: SchedulingInput<'_>,
    informers: &Informers,
    unschedulable: &mut Unschedulable,
) -> Remedy {
    if let Some(claim) = state.post_filter() {
        unschedulable.preemption = "releasing a ResourceClaim".to_owned();
        return Remedy::Release(claim);
    }
    if unschedulable.no_nodes() {
        return Remedy::None;
    }

    let outcome = preemption::find(profile, input, unschedulable, &informers.list_budgets());
    unschedulable.preemption = outcome.message;
    match outcome.victims {
        Some(victims) => Remedy::Preempt(victims),
        None => Remedy::None,
    }
}

pub(super) fn record_attempt(result: &'static str) {
    metrics::counter!("scheduler_schedule_attempts_total", "result" => result).increment(1);
}
