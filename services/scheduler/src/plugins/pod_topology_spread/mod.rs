//! PodTopologySpread: spreads Pods over topology domains by their constraints. The replicas of a Pod without
//! constraints are spread over nodes and zones where possible.

mod constraint;
mod filter;
mod score;

use crate::framework::{Filter, Prepared, SchedulingInput, Score, Scorer};
use crate::hints::ClusterEvent;
use crate::model::{NodeInfo, PodInfo};

use constraint::{Constraint, WhenUnsatisfiable};

/// Spreads Pods over topology domains.
pub(crate) struct PodTopologySpread;

impl Filter for PodTopologySpread {
    fn name(&self) -> &'static str {
        "PodTopologySpread"
    }

    fn discounts_evicted_pods(&self) -> bool {
        true
    }

    fn prepare<'a>(&self, input: SchedulingInput<'a>) -> Prepared<'a> {
        let constraints = Constraint::from_pod(input.pod, WhenUnsatisfiable::DoNotSchedule);
        if constraints.is_empty() {
            Prepared::Skip
        } else {
            Prepared::Check(Box::new(filter::SkewCheck::new(input, &constraints)))
        }
    }

    fn helps(&self, pod: &PodInfo, event: &ClusterEvent) -> bool {
        let constraints = Constraint::from_pod(pod, WhenUnsatisfiable::DoNotSchedule);
        let is_counted = |other: &PodInfo| {
            other.namespace() == pod.namespace()
                && constraints.iter().any(|constraint| constraint.selector.matches(other.labels()))
        };
        let has_all_keys = |node: &NodeInfo| constraints.iter().all(|constraint| constraint.domain(node).is_some());
        match event {
            ClusterEvent::PodBound(other) | ClusterEvent::PodGone { pod: other, .. } => is_counted(other),
            ClusterEvent::PodChanged { old, new } => is_counted(old) != is_counted(new),
            ClusterEvent::PodItself { old, new } => {
                old.labels() != new.labels() || old.tolerations() != new.tolerations()
            }
            ClusterEvent::NodeGone(node) => has_all_keys(node),
            ClusterEvent::Node { old: None, new } => has_all_keys(new),
            ClusterEvent::Node { old: Some(old), new } => {
                let moved = constraints.iter().any(|constraint| constraint.domain(old) != constraint.domain(new));
                has_all_keys(old) != has_all_keys(new) || (has_all_keys(new) && (moved || old.taints() != new.taints()))
            }
        }
    }
}

impl Score for PodTopologySpread {
    fn name(&self) -> &'static str {
        "PodTopologySpread"
    }

    fn prepare<'a>(&self, input: SchedulingInput<'a>, feasible: &[&'a NodeInfo]) -> Option<Box<dyn Scorer + 'a>> {
        let explicit = Constraint::from_pod(input.pod, WhenUnsatisfiable::ScheduleAnyway);
        // A node that lacks one of the Pod's own topology keys is left out; the default keys are optional.
        let (constraints, require_all_keys) = if Constraint::has_any(input.pod) {
            (explicit, true)
        } else {
            (Constraint::defaults(input.replicas), false)
        };
        (!constraints.is_empty()).then(|| {
            Box::new(score::SpreadScores::new(input, &constraints, require_all_keys, feasible)) as Box<dyn Scorer>
        })
    }
}

#[cfg(test)]
mod tests;
