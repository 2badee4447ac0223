//! One scheduling attempt: filter, score and reserve, then start the binding cycle or report the failure.

use std::sync::Arc;

use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use tokio::time::Instant;
use trireme_client::wake;
use trireme_telemetry::SpanExt as _;
use trireme_telemetry::attributes::{NAMESPACE, NODE, OBJECT, POD_UID};

use super::{Scheduler, SharedPod, replicas, report};
use crate::algorithm::{self, CycleState};
use crate::diagnosis::Unschedulable;
use crate::framework::{Ask, Reservation};
use crate::model::{NodeInfo, selector};
use crate::preemption::{self, Budget, Victims};
use crate::queue::Waiting;

/// The node for a Pod, and what the plugins must set aside there.
type Choice = (String, Vec<Box<dyn Reservation>>);

impl Scheduler {
    pub(super) fn attempt(&mut self, waiting: Waiting) {
        let began = Instant::now();
        let pod = waiting.pod.clone();
        let span = self.span(&waiting);
        let placed = span.in_scope(|| self.place(&pod));
        metrics::histogram!("scheduler_scheduling_algorithm_duration_seconds").record(began.elapsed().as_secs_f64());
        match placed {
            Ok((node, reservations)) => {
                attempted("scheduled");
                let _entered = span.entered();
                let _reserve = trireme_telemetry::span("reserve").attribute(NODE, node.clone()).start();
                self.reserve(waiting, node, reservations);
            }
            Err((why, victims)) => {
                attempted("unschedulable");
                let message = why.to_string();
                span.fail(message.clone());
                tracing::debug!(pod = %pod.key(), "{message}");
                if let Some(victims) = &victims {
                    self.cache.nominate(pod.clone(), &victims.node);
                }
                let _entered = span.entered();
                self.report_failure(&pod, report::Reason::Unschedulable, message, victims);
                self.queue.failed(waiting, why.plugins, Instant::now());
            }
        }
    }

    /// The span `schedule <pod>`, a child of the write that queued the Pod.
    fn span(&self, waiting: &Waiting) -> tracing::Span {
        let now = i64::try_from(self.parts.clock.now().as_nanosecond()).unwrap_or(i64::MAX);
        let (parent, links) = wake::parent(&waiting.wakes, &waiting.reacted, now, self.parts.trace_window);
        trireme_telemetry::span(format!("schedule {}", waiting.pod.key()))
            .parent(parent)
            .links(&links)
            .attribute(NAMESPACE, waiting.pod.namespace().to_owned())
            .attribute(OBJECT, waiting.pod.name().to_owned())
            .attribute(POD_UID, waiting.pod.uid().to_owned())
            .attribute("attempt", i64::from(waiting.attempts))
            .start()
    }

    /// Finds the best node.
    fn place(&mut self, pod: &SharedPod) -> Result<Choice, (Box<Unschedulable>, Option<Victims>)> {
        let replicas = replicas::of(pod, &self.informers);
        let snapshot = self.cache.snapshot_for(pod);
        let ask = Ask { pod, snapshot: &snapshot, replicas: &replicas };
        let filter = trireme_telemetry::span("filter").attribute("nodes", snapshot.nodes().len() as i64).start();
        let filtered = filter.in_scope(|| {
            let state = CycleState::new(&self.profile, ask)?;
            state.filter(&mut self.start).map(|feasible| (state, feasible))
        });
        let (state, feasible) = match filtered {
            Ok(found) => found,
            Err(mut nowhere) => {
                let victims = self.preempt(ask, &mut nowhere);
                return Err((nowhere, victims));
            }
        };
        drop(filter);
        let score = trireme_telemetry::span("score").attribute("nodes", feasible.nodes.len() as i64).start();
        let node = score.in_scope(|| self.choose(ask, &feasible.nodes));
        Ok((node.name().to_owned(), state.reservations(node)))
    }

    /// The Pod's nominated node if it is feasible, and otherwise the one with the highest score.
    fn choose<'a>(&mut self, ask: Ask<'a>, feasible: &[&'a NodeInfo]) -> &'a NodeInfo {
        let nominated = feasible.iter().find(|node| node.name() == ask.pod.nominated_node());
        match nominated {
            Some(node) => node,
            None => algorithm::score(&self.profile, ask, feasible, self.ties.as_mut()),
        }
    }

    fn preempt(&self, ask: Ask<'_>, nowhere: &mut Unschedulable) -> Option<Victims> {
        if nowhere.no_nodes() || nowhere.refusal.is_some() {
            return None;
        }
        let budgets: Vec<Budget> = self.informers.budgets.store().list().iter().map(budget_of).collect();
        let outcome = preemption::find(&self.profile, ask, nowhere, &budgets);
        nowhere.preemption = outcome.message;
        outcome.victims
    }
}

pub(super) fn attempted(result: &'static str) {
    metrics::counter!("scheduler_schedule_attempts_total", "result" => result).increment(1);
}

fn budget_of(budget: &Arc<PodDisruptionBudget>) -> Budget {
    let wanted = budget.spec.as_ref().and_then(|spec| spec.selector.as_ref());
    Budget {
        namespace: budget.metadata.namespace.clone().unwrap_or_default(),
        selector: selector(wanted),
        allowed: budget.status.as_ref().map_or(0, |status| status.disruptions_allowed.map_or(0, i64::from)),
    }
}
