//! Hard constraints: counts the Pods per domain, and rejects nodes where one more would exceed the skew.

use std::collections::HashMap;

use super::constraint::Constraint;
use super::count;
use crate::framework::{Check, Rejection, SchedulingInput};
use crate::model::NodeInfo;

pub(super) struct Skew<'a> {
    constraints: Vec<(Constraint, Domains<'a>)>,
}

struct Domains<'a> {
    pods: HashMap<&'a str, i64>,
    min_pods: i64,
    /// Whether the Pod matches the constraint's own selector.
    counts_itself: bool,
}

impl<'a> Skew<'a> {
    pub(super) fn new(input: SchedulingInput<'a>, constraints: Vec<Constraint>) -> Self {
        let mut pods: Vec<HashMap<&'a str, i64>> = vec![HashMap::new(); constraints.len()];
        for node in input.snapshot.nodes() {
            if !constraints.iter().all(|constraint| constraint.domain(node).is_some()) {
                continue;
            }
            for (constraint, pods) in constraints.iter().zip(&mut pods) {
                if let Some(domain) = constraint.domain(node).filter(|_| constraint.includes(input.pod, node)) {
                    *pods.entry(domain).or_default() += count(node, input.pod.namespace(), constraint);
                }
            }
        }
        let with_domains = |(constraint, pods): (Constraint, HashMap<&'a str, i64>)| {
            let few = pods.len() < constraint.min_domains;
            let min_pods = if few { 0 } else { pods.values().copied().min().unwrap_or(i64::from(i32::MAX)) };
            let counts_itself = constraint.selector.matches(input.pod.labels());
            (constraint, Domains { pods, min_pods, counts_itself })
        };
        Self { constraints: constraints.into_iter().zip(pods).map(with_domains).collect() }
    }
}

impl Check for Skew<'_> {
    fn check(&self, node: &NodeInfo) -> Result<(), Rejection> {
        const REASON: &str = "node(s) didn't match pod topology spread constraints";
        for (constraint, domains) in &self.constraints {
            let Some(domain) = constraint.domain(node) else {
                return Err(Rejection::unresolvable(format!("{REASON} (missing required label)")));
            };
            let pods = domains.pods.get(domain).copied().unwrap_or_default();
            if pods + i64::from(domains.counts_itself) - domains.min_pods > constraint.max_skew {
                return Err(Rejection::preemptible(REASON));
            }
        }
        Ok(())
    }
}
