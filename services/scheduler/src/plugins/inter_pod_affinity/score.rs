//! Preferred terms: scores each topology domain by the Pods in it.

use std::sync::Arc;

use super::{count_pods_with_term, count_selected};
use crate::framework::{MAX_SCORE, SchedulingInput, Scorer};
use crate::model::NodeInfo;
use crate::model::affinity::Effect;
use crate::snapshot::DomainCounts;

/// The weight of each applicable term, and the per-domain counts of the Pods that it applies to.
pub(super) struct TopologyScores(Vec<(i64, Arc<DomainCounts>)>);

impl TopologyScores {
    /// `None` if no term matches.
    pub(super) fn new(SchedulingInput { pod, snapshot, .. }: SchedulingInput<'_>) -> Option<Self> {
        let incoming = pod
            .pod_affinity
            .preferences()
            .map(|(weight, term)| (weight, count_selected(snapshot, std::slice::from_ref(term), &term.topology_key)));
        let existing = snapshot.terms_selecting(pod).filter_map(|declared| match declared.effect {
            Effect::Score(weight) => Some((weight, count_pods_with_term(snapshot, declared))),
            Effect::Exclude => None,
        });
        let terms: Vec<_> = incoming.chain(existing).filter(|(_, counts)| counts.total() > 0).collect();
        (!terms.is_empty()).then_some(Self(terms))
    }
}

impl Scorer for TopologyScores {
    fn rate(&self, node: &NodeInfo) -> i64 {
        self.0.iter().map(|(weight, counts)| weight * counts.count_for(node).unwrap_or_default()).sum()
    }

    fn normalize(&self, _: &[&NodeInfo], scores: &mut [i64]) {
        let (min, max) =
            (scores.iter().copied().min().unwrap_or_default(), scores.iter().copied().max().unwrap_or_default());
        for score in scores {
            *score =
                if max > min { (MAX_SCORE as f64 * ((*score - min) as f64 / (max - min) as f64)) as i64 } else { 0 };
        }
    }
}
