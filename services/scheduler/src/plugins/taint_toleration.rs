//! TaintToleration: a taint that the Pod does not tolerate rejects the node or lowers its score.
//!
//! A pool's node that is being drained also rejects the Pods that tolerate its taint, which would be evicted again.

use k8s_openapi::api::core::v1::Toleration;
use trireme_node_pools::drain::Drain;

use crate::framework::{Check, Filter, Prepared, Rejection, SchedulingInput, Score, Scorer, normalize_to_max};
use crate::hints::ClusterEvent;
use crate::model::{NodeInfo, PodInfo, taints};

/// Filters and scores nodes by their taints.
pub(crate) struct TaintToleration;

struct TaintCheck<'a>(&'a PodInfo);

struct TaintScorer<'a>(Vec<&'a Toleration>);

impl Filter for TaintToleration {
    fn name(&self) -> &'static str {
        "TaintToleration"
    }

    fn is_node_local(&self) -> bool {
        true
    }

    fn prepare<'a>(&self, input: SchedulingInput<'a>) -> Prepared<'a> {
        Prepared::Check(Box::new(TaintCheck(input.pod)))
    }

    fn helps(&self, pod: &PodInfo, event: &ClusterEvent) -> bool {
        let is_rejected = |node: &NodeInfo| TaintCheck(pod).check(node).is_err();
        match event {
            ClusterEvent::Node { old, new } => !is_rejected(new) && old.as_deref().is_none_or(is_rejected),
            ClusterEvent::PodItself { old, new } => old.tolerations() != new.tolerations(),
            _ => false,
        }
    }
}

impl Check for TaintCheck<'_> {
    fn check(&self, node: &NodeInfo) -> Result<(), Rejection> {
        if taints::first_untolerated(node.taints(), self.0.tolerations()).is_some() {
            return Err(Rejection::unresolvable("node(s) had untolerated taint(s)"));
        }
        // The Pods that are still there may need a daemon.
        if Drain::of(&node.node).is_some_and(|drain| drain.is_final || !self.0.is_node_bound()) {
            return Err(Rejection::unresolvable("node(s) were being removed from their pool"));
        }
        Ok(())
    }
}

impl Score for TaintToleration {
    fn name(&self) -> &'static str {
        "TaintToleration"
    }

    fn is_node_local(&self) -> bool {
        true
    }

    fn prepare<'a>(&self, input: SchedulingInput<'a>, _: &[&'a NodeInfo]) -> Option<Box<dyn Scorer + 'a>> {
        let covers_soft_taints = |toleration: &&Toleration| {
            toleration.effect.as_deref().is_none_or(|effect| effect.is_empty() || effect == taints::PREFER_NO_SCHEDULE)
        };
        Some(Box::new(TaintScorer(input.pod.tolerations().iter().filter(covers_soft_taints).collect())))
    }
}

impl Scorer for TaintScorer<'_> {
    fn rate(&self, node: &NodeInfo) -> i64 {
        let soft = node.taints().iter().filter(|taint| taint.effect == taints::PREFER_NO_SCHEDULE);
        soft.filter(|taint| !taints::tolerated(taint, self.0.iter().copied())).count() as i64
    }

    fn normalize(&self, _: &[&NodeInfo], scores: &mut [i64]) {
        normalize_to_max(scores, true);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use trireme_machinery::labels::Selector;

    use super::*;
    use crate::plugins::testing::{cluster, run_filter, run_score};
    use crate::testing::{node, pod};

    #[test]
    fn hard_taints_filter_and_soft_taints_score() {
        let snapshot = cluster(
            vec![node("a").taint("k", "NoSchedule"), node("b").taint("k", "PreferNoSchedule"), node("c")],
            vec![],
        );
        let intolerant = pod("p").info();
        let results = run_filter(&TaintToleration, &intolerant, &snapshot);
        assert_eq!(results, [Err(Rejection::unresolvable("node(s) had untolerated taint(s)")), Ok(()), Ok(())]);
        assert_eq!(
            run_score(&TaintToleration, &intolerant, &snapshot, &Selector::everything()),
            Some(vec![100, 0, 100])
        );
        let tolerant = pod("p").set(&["spec", "tolerations"], json!([{"key": "k", "operator": "Exists"}])).info();
        assert!(run_filter(&TaintToleration, &tolerant, &snapshot).iter().all(Result::is_ok));
        assert_eq!(
            run_score(&TaintToleration, &tolerant, &snapshot, &Selector::everything()),
            Some(vec![100, 100, 100])
        );
    }
}
