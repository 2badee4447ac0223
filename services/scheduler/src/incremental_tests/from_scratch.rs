//! PodTopologySpread and InterPodAffinity by their definitions: every count visits every Pod.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::TopologySpreadConstraint;
use trireme_machinery::labels::Selector;

use super::random::ZONE;
use crate::framework::{Check, Filter, MAX_SCORE, Prepared, Rejection, SchedulingInput, Score, Scorer};
use crate::hints::ClusterEvent;
use crate::model::affinity::PodTerm;
use crate::model::{HOSTNAME, NodeInfo, PodInfo, selector, taints};
use crate::plugins::Profile;

/// The default profile, with these plugins in place of the incremental ones.
pub(super) fn profile() -> Profile {
    let is_replaced = |name| matches!(name, "PodTopologySpread" | "InterPodAffinity");
    let mut profile = Profile::default();
    profile.filters.retain(|plugin| !is_replaced(plugin.name()));
    profile.filters.push(Box::new(FromScratch));
    profile.scores.retain(|(_, plugin)| !is_replaced(plugin.name()));
    profile.scores.push((2, Box::new(FromScratch)));
    profile
}

struct FromScratch;

#[derive(Clone, Copy)]
struct Attempt<'a>(SchedulingInput<'a>);

/// The final score of each node.
struct Scores<'a>(Vec<(&'a str, i64)>);

/// A spread constraint with its parsed selector.
type Spread = (TopologySpreadConstraint, Selector);

impl Filter for FromScratch {
    fn name(&self) -> &'static str {
        "FromScratch"
    }

    fn prepare<'a>(&self, input: SchedulingInput<'a>) -> Prepared<'a> {
        Prepared::Check(Box::new(Attempt(input)))
    }

    fn helps(&self, _: &PodInfo, _: &ClusterEvent) -> bool {
        true
    }
}

impl Check for Attempt<'_> {
    fn check(&self, node: &NodeInfo) -> Result<(), Rejection> {
        self.check_spread(node).and_then(|()| self.check_affinity(node))
    }
}

impl Score for FromScratch {
    fn name(&self) -> &'static str {
        "FromScratch"
    }

    fn prepare<'a>(&self, input: SchedulingInput<'a>, feasible: &[&'a NodeInfo]) -> Option<Box<dyn Scorer + 'a>> {
        let (spread, affinity) = (Attempt(input).spread_scores(feasible), Attempt(input).affinity_scores(feasible));
        let sums = feasible.iter().enumerate().map(|(at, node)| (node.name(), spread[at] + affinity[at]));
        Some(Box::new(Scores(sums.collect())))
    }
}

impl Scorer for Scores<'_> {
    fn rate(&self, node: &NodeInfo) -> i64 {
        self.0.iter().find(|(name, _)| *name == node.name()).unwrap().1
    }
}

fn has_keys(node: &NodeInfo, constraints: &[Spread]) -> bool {
    constraints.iter().all(|(constraint, _)| node.label(&constraint.topology_key).is_some())
}

fn domain<'n>(node: &'n NodeInfo, (constraint, _): &Spread) -> &'n str {
    node.label(&constraint.topology_key).map_or("", String::as_str)
}

fn share_domain(term: &PodTerm, a: &NodeInfo, b: &NodeInfo) -> bool {
    term.domain(a).is_some() && term.domain(a) == term.domain(b)
}

impl<'a> Attempt<'a> {
    fn explicit_constraints(self) -> &'a [TopologySpreadConstraint] {
        self.0.pod.spec().unwrap().topology_spread_constraints.as_deref().unwrap_or_default()
    }

    fn constraints(self, when: &str) -> Vec<Spread> {
        let matching = self.explicit_constraints().iter().filter(|constraint| constraint.when_unsatisfiable == when);
        matching.map(|constraint| (constraint.clone(), selector(constraint.label_selector.as_ref()))).collect()
    }

    fn eligible(self, (constraint, _): &Spread, required: &[Spread]) -> Vec<&'a NodeInfo> {
        let pod = self.0.pod;
        let is_eligible = |node: &&NodeInfo| {
            has_keys(node, required)
                && (constraint.node_affinity_policy.as_deref() == Some("Ignore") || pod.node_affinity.allows(node))
                && (constraint.node_taints_policy.as_deref() != Some("Honor")
                    || taints::first_untolerated(node.taints(), pod.tolerations()).is_none())
        };
        self.0.snapshot.nodes().map(AsRef::as_ref).filter(is_eligible).collect()
    }

    /// The matching Pods on those of `nodes` that are in the domain of `node`.
    fn count(self, spread @ (_, selector): &Spread, nodes: &[&NodeInfo], node: &NodeInfo) -> i64 {
        let same_domain = nodes.iter().filter(|other| domain(other, spread) == domain(node, spread));
        let pods = same_domain.flat_map(|other| other.pods()).filter(|pod| pod.namespace() == self.0.pod.namespace());
        pods.filter(|pod| !pod.is_terminating() && !selector.is_empty() && selector.matches(pod.labels())).count()
            as i64
    }

    fn check_spread(self, node: &NodeInfo) -> Result<(), Rejection> {
        const REASON: &str = "node(s) didn't match pod topology spread constraints";
        let hard = self.constraints("DoNotSchedule");
        for spread @ (constraint, selector) in &hard {
            if node.label(&constraint.topology_key).is_none() {
                return Err(Rejection::unresolvable(format!("{REASON} (missing required label)")));
            }
            let eligible = self.eligible(spread, &hard);
            let domains: BTreeSet<_> = eligible.iter().map(|other| domain(other, spread)).collect();
            let min = eligible.iter().map(|other| self.count(spread, &eligible, other)).min();
            let min = min.filter(|_| domains.len() as i32 >= constraint.min_domains.unwrap()).unwrap_or(0);
            let pods = self.count(spread, &eligible, node) + i64::from(selector.matches(self.0.pod.labels()));
            if pods - min > i64::from(constraint.max_skew) {
                return Err(Rejection::preemptible(REASON));
            }
        }
        Ok(())
    }

    fn spread_scores(self, feasible: &[&NodeInfo]) -> Vec<i64> {
        let explicit = self.constraints("ScheduleAnyway");
        let defaults = [(HOSTNAME, 3), (ZONE, 5)].map(|(key, max_skew)| {
            let constraint = TopologySpreadConstraint { topology_key: key.to_owned(), max_skew, ..Default::default() };
            (constraint, self.0.replicas.clone())
        });
        let uses_defaults = self.explicit_constraints().is_empty() && !self.0.replicas.is_empty();
        let soft = if uses_defaults { &defaults[..] } else { &explicit };
        let scored: Vec<_> = feasible.iter().filter(|node| !soft.is_empty() && has_keys(node, &explicit)).collect();
        let cost = |node: &NodeInfo| {
            let constraint_cost = |spread @ (constraint, _): &Spread| {
                let nodes =
                    if constraint.topology_key == HOSTNAME { vec![node] } else { self.eligible(spread, &explicit) };
                let domains: BTreeSet<_> = scored.iter().map(|other| domain(other, spread)).collect();
                let weight = ((domains.len() + 2) as f64).ln();
                self.count(spread, &nodes, node) as f64 * weight + f64::from(constraint.max_skew - 1)
            };
            let labelled = soft.iter().filter(|(constraint, _)| node.label(&constraint.topology_key).is_some());
            labelled.map(constraint_cost).sum::<f64>().round() as i64
        };
        let costs = || scored.iter().map(|node| cost(node));
        let (min, max) = (costs().min().unwrap_or(0), costs().max().unwrap_or(0));
        let score = |node: &&NodeInfo| match max {
            _ if !scored.iter().any(|other| other.name() == node.name()) => 0,
            0 => MAX_SCORE,
            _ => MAX_SCORE * (max + min - cost(node)) / max,
        };
        feasible.iter().map(score).collect()
    }

    fn placed_pods(self) -> impl Iterator<Item = (&'a NodeInfo, &'a PodInfo)> {
        self.0.snapshot.nodes().flat_map(|node| node.pods().iter().map(move |pod| (&**node, &**pod)))
    }

    fn check_affinity(self, node: &NodeInfo) -> Result<(), Rejection> {
        let SchedulingInput { pod, snapshot, .. } = self.0;
        let required = &pod.pod_affinity.required;
        let matches_all = |other: &PodInfo| required.iter().all(|term| term.matches(other, snapshot));
        let hosts: Vec<_> = self.placed_pods().filter(|(_, other)| matches_all(other)).map(|(host, _)| host).collect();
        let is_colocated = required.iter().all(|term| hosts.iter().any(|host| share_domain(term, host, node)));
        let is_first =
            |term: &PodTerm| term.domain(node).is_some() && hosts.iter().all(|host| term.domain(host).is_none());
        let excludes = |owner: &PodInfo, target: &PodInfo, host: &NodeInfo| {
            let mut terms = owner.pod_affinity.required_anti.iter();
            terms.any(|term| share_domain(term, host, node) && term.matches(target, snapshot))
        };
        if !(is_colocated || matches_all(pod) && required.iter().all(is_first)) {
            Err(Rejection::unresolvable("node(s) didn't match pod affinity rules"))
        } else if self.placed_pods().any(|(host, other)| excludes(pod, other, host)) {
            Err(Rejection::preemptible("node(s) didn't match pod anti-affinity rules"))
        } else if self.placed_pods().any(|(host, other)| excludes(other, pod, host)) {
            Err(Rejection::preemptible("node(s) didn't satisfy existing pods anti-affinity rules"))
        } else {
            Ok(())
        }
    }

    fn affinity_scores(self, feasible: &[&NodeInfo]) -> Vec<i64> {
        let SchedulingInput { pod, snapshot, .. } = self.0;
        let pair_score = |node: &NodeInfo, host: &NodeInfo, other: &PodInfo| {
            let applies = |term, target| share_domain(term, host, node) && PodTerm::matches(term, target, snapshot);
            let mut sum = other.pod_affinity.required.iter().filter(|term| applies(term, pod)).count() as i64;
            for (owner, target) in [(pod, other), (other, pod)] {
                for (sign, terms) in [(1, &owner.pod_affinity.preferred), (-1, &owner.pod_affinity.preferred_anti)] {
                    sum += sign
                        * terms.iter().filter(|(_, term)| applies(term, target)).map(|(weight, _)| weight).sum::<i64>();
                }
            }
            sum
        };
        let sum = |node: &&NodeInfo| self.placed_pods().map(|(host, other)| pair_score(node, host, other)).sum();
        let sums: Vec<i64> = feasible.iter().map(sum).collect();
        let (min, max) = (*sums.iter().min().unwrap(), *sums.iter().max().unwrap());
        sums.iter().map(|sum| (MAX_SCORE as f64 * ((sum - min) as f64 / (max - min).max(1) as f64)) as i64).collect()
    }
}
