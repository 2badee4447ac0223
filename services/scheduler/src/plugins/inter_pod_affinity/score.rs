//! Preferred terms: scores each topology domain by the Pods in it.

use std::collections::HashMap;

use crate::framework::{MAX_SCORE, Rate, SchedulingInput};
use crate::model::affinity::PodTerm;
use crate::model::{NodeInfo, PodInfo};

/// The weight of a running Pod's required affinity term for the Pods that it matches (`hardPodAffinityWeight`).
const REQUIRED_WEIGHT: i64 = 1;

pub(super) struct TopologyScores<'a> {
    domains: HashMap<&'a str, HashMap<&'a str, i64>>,
}

impl<'a> TopologyScores<'a> {
    /// `None` if no term matches.
    pub(super) fn new(input: SchedulingInput<'a>) -> Option<Self> {
        let own = &input.pod.pod_affinity;
        let mut topology = Self { domains: HashMap::new() };
        for node in input.snapshot.nodes().iter().filter(|node| !node.labels().is_empty()) {
            for other in node.pods() {
                let theirs = &other.pod_affinity;
                let mut count = |terms: &'a [(i64, PodTerm)], target: &PodInfo, sign: i64| {
                    for (weight, term) in terms.iter().filter(|(_, term)| term.matches(target, input.snapshot)) {
                        topology.add_to_domain(node, term, sign * weight);
                    }
                };
                count(&own.preferred, other, 1);
                count(&own.preferred_anti, other, -1);
                count(&theirs.preferred, input.pod, 1);
                count(&theirs.preferred_anti, input.pod, -1);
                for term in theirs.required.iter().filter(|term| term.matches(input.pod, input.snapshot)) {
                    topology.add_to_domain(node, term, REQUIRED_WEIGHT);
                }
            }
        }
        (!topology.domains.is_empty()).then_some(topology)
    }

    fn add_to_domain(&mut self, node: &'a NodeInfo, term: &'a PodTerm, weight: i64) {
        if let Some(domain) = term.domain(node) {
            *self.domains.entry(&term.topology_key).or_default().entry(domain).or_default() += weight;
        }
    }
}

impl Rate for TopologyScores<'_> {
    fn rate(&self, node: &NodeInfo) -> i64 {
        let domain_score =
            |(key, domains): (&&str, &HashMap<&str, i64>)| Some(*domains.get(node.label(key)?.as_str())?);
        self.domains.iter().filter_map(domain_score).sum()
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
