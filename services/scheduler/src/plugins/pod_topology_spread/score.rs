//! Soft constraints: the fewer pods a node's domains have, the better.

use std::collections::{HashMap, HashSet};

use super::constraint::Constraint;
use super::count;
use crate::framework::{MAX_SCORE, Rate, SchedulingInput};
use crate::model::NodeInfo;

pub(super) struct SpreadScores<'a> {
    namespace: &'a str,
    constraints: Vec<Weighted<'a>>,
    ignored_nodes: HashSet<&'a str>,
}

struct Weighted<'a> {
    constraint: Constraint,
    /// The number of Pods per domain, if a domain can be more than one node.
    pods: HashMap<&'a str, i64>,
    /// Keeps constraints over few domains from dominating the score.
    weight: f64,
}

impl<'a> SpreadScores<'a> {
    /// With `require_all_keys`, nodes that lack one of the topology keys are left out.
    pub(super) fn new(
        input: SchedulingInput<'a>,
        constraints: Vec<Constraint>,
        require_all_keys: bool,
        feasible: &[&'a NodeInfo],
    ) -> Self {
        let complete = |node: &NodeInfo| !require_all_keys || constraints.iter().all(|c| c.domain(node).is_some());
        let ignored_nodes: HashSet<&str> =
            feasible.iter().filter(|node| !complete(node)).map(|node| node.name()).collect();
        let scored: Vec<&&NodeInfo> = feasible.iter().filter(|node| complete(node)).collect();
        let counted: Vec<&'a NodeInfo> =
            input.snapshot.nodes().iter().map(AsRef::as_ref).filter(|node| complete(node)).collect();
        let weighted = constraints
            .iter()
            .map(|constraint| {
                // Nodes without the label form the domain with the empty name.
                let domain = |node: &'a NodeInfo| constraint.domain(node).unwrap_or_default();
                let mut pods: HashMap<&str, i64> = HashMap::new();
                if !constraint.is_by_node() {
                    pods.extend(scored.iter().map(|node| (domain(node), 0)));
                    for node in counted.iter().filter(|node| constraint.includes(input.pod, node)) {
                        if let Some(pods) = pods.get_mut(domain(node)) {
                            *pods += count(node, input.pod.namespace(), constraint);
                        }
                    }
                }
                let domains = if constraint.is_by_node() { scored.len() } else { pods.len() };
                Weighted { constraint: constraint.clone(), pods, weight: ((domains + 2) as f64).ln() }
            })
            .collect();
        Self { namespace: input.pod.namespace(), constraints: weighted, ignored_nodes }
    }
}

impl Rate for SpreadScores<'_> {
    fn rate(&self, node: &NodeInfo) -> i64 {
        if self.ignored_nodes.contains(node.name()) {
            return 0;
        }
        let cost = |weighted: &Weighted<'_>| {
            let domain = weighted.constraint.domain(node)?;
            let pods = if weighted.constraint.is_by_node() {
                count(node, self.namespace, &weighted.constraint)
            } else {
                weighted.pods.get(domain).copied().unwrap_or_default()
            };
            Some(pods as f64 * weighted.weight + (weighted.constraint.max_skew - 1) as f64)
        };
        self.constraints.iter().filter_map(cost).sum::<f64>().round() as i64
    }

    fn normalize(&self, nodes: &[&NodeInfo], scores: &mut [i64]) {
        let scored = |node: &NodeInfo| !self.ignored_nodes.contains(node.name());
        let counted = || nodes.iter().zip(scores.iter()).filter(|(node, _)| scored(node)).map(|(_, score)| *score);
        let (min, max) = (counted().min().unwrap_or_default(), counted().max().unwrap_or_default());
        for (node, score) in nodes.iter().zip(scores.iter_mut()) {
            *score = match (scored(node), max) {
                (false, _) => 0,
                (true, 0) => MAX_SCORE,
                (true, max) => MAX_SCORE * (max + min - *score) / max,
            };
        }
    }
}
