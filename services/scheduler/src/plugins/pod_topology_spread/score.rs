//! Soft constraints: a node scores higher the fewer matching Pods its domains have.

use std::sync::Arc;

use super::constraint::Constraint;
use crate::framework::{MAX_SCORE, SchedulingInput, Scorer};
use crate::model::NodeInfo;
use crate::snapshot::{DomainCounts, TopologyGrouping};

/// The raw score of a node that is left out.
const IGNORED: i64 = i64::MIN;

pub(super) struct SpreadScores {
    constraints: Vec<WeightedConstraint>,
    require_all_keys: bool,
}

struct WeightedConstraint {
    counts: Arc<DomainCounts>,
    max_skew: i64,
    /// Keeps constraints over few domains from dominating the score.
    weight: f64,
}

impl SpreadScores {
    /// With `require_all_keys`, nodes that lack one of the topology keys are left out.
    pub(super) fn new(
        input: SchedulingInput<'_>,
        constraints: &[Constraint],
        require_all_keys: bool,
        feasible: &[&NodeInfo],
    ) -> Self {
        let required = if require_all_keys { constraints } else { &[] };
        let count = |constraint: &Constraint| {
            let grouping = if constraint.is_per_node() {
                TopologyGrouping {
                    topology_key: constraint.topology_key.clone(),
                    per_node: true,
                    ..TopologyGrouping::default()
                }
            } else {
                constraint.grouping(input.pod, required)
            };
            input.snapshot.count(constraint.query(input.pod), grouping)
        };
        let counts: Vec<Arc<DomainCounts>> = constraints.iter().map(count).collect();
        let is_scored =
            |node: &&NodeInfo| !require_all_keys || counts.iter().all(|counts| counts.count_for(node).is_some());
        let weigh = |(constraint, counts): (&Constraint, &Arc<DomainCounts>)| {
            let domains = counts.count_domains(feasible.iter().copied().filter(is_scored));
            WeightedConstraint {
                counts: counts.clone(),
                max_skew: constraint.max_skew,
                weight: ((domains + 2) as f64).ln(),
            }
        };
        Self { constraints: constraints.iter().zip(&counts).map(weigh).collect(), require_all_keys }
    }
}

impl Scorer for SpreadScores {
    fn rate(&self, node: &NodeInfo) -> i64 {
        let mut cost = 0.0;
        for WeightedConstraint { counts, max_skew, weight } in &self.constraints {
            match counts.count_for(node) {
                Some(pods) => cost += pods as f64 * weight + (max_skew - 1) as f64,
                None if self.require_all_keys => return IGNORED,
                None => {}
            }
        }
        cost.round() as i64
    }

    fn normalize(&self, _: &[&NodeInfo], scores: &mut [i64]) {
        let counted = || scores.iter().copied().filter(|score| *score != IGNORED);
        let (min, max) = (counted().min().unwrap_or_default(), counted().max().unwrap_or_default());
        for score in scores {
            *score = match (*score, max) {
                (IGNORED, _) => 0,
                (_, 0) => MAX_SCORE,
                (cost, max) => MAX_SCORE * (max + min - cost) / max,
            };
        }
    }
}
