//! Hard constraints: rejects the nodes in whose domain one more Pod would exceed the skew.

use std::sync::Arc;

use super::constraint::Constraint;
use crate::framework::{Check, Rejection, SchedulingInput, Violation};
use crate::model::{NodeInfo, PodInfo};
use crate::snapshot::{DomainCounts, Namespaces};

const SKEWED: Violation = Violation::preemptible("node(s) didn't match pod topology spread constraints");
const MISSING_LABEL: Violation =
    Violation::unresolvable("node(s) didn't match pod topology spread constraints (missing required label)");

pub(super) struct SkewCheck<'a> {
    limits: Vec<Limit>,
    namespaces: &'a Namespaces,
}

struct Limit {
    counts: Arc<DomainCounts>,
    /// The global minimum: the count of the emptiest eligible domain, or zero if there are too few domains.
    min_pods: i64,
    /// By how much a domain may exceed it before the Pod is added.
    headroom: i64,
}

impl<'a> SkewCheck<'a> {
    pub(super) fn new(input: SchedulingInput<'a>, constraints: &[Constraint]) -> Self {
        let limit = |constraint: &Constraint| {
            let counts = input.snapshot.count(constraint.query(input.pod), constraint.grouping(input.pod, constraints));
            let too_few_domains = counts.eligible_domains() < constraint.min_domains;
            let min_pods = if too_few_domains { 0 } else { counts.min().unwrap_or(i64::from(i32::MAX)) };
            let self_match = constraint.selector.matches(input.pod.labels());
            Limit { counts, min_pods, headroom: constraint.max_skew - i64::from(self_match) }
        };
        Self { limits: constraints.iter().map(limit).collect(), namespaces: input.snapshot.namespaces() }
    }

    fn evaluate(&self, node: &NodeInfo, evicted: &[Arc<PodInfo>]) -> Result<(), Violation> {
        for Limit { counts, min_pods, headroom } in &self.limits {
            let freed = counts.contribution_of(evicted, node, self.namespaces);
            let pods = counts.count_for(node).ok_or(MISSING_LABEL)? - freed;
            let min_pods = if freed > 0 { pods.min(*min_pods) } else { *min_pods };
            if pods - min_pods > *headroom {
                return Err(SKEWED);
            }
        }
        Ok(())
    }
}

impl Check for SkewCheck<'_> {
    fn check(&self, node: &NodeInfo) -> Result<(), Rejection> {
        self.check_after_eviction(node, &[])
    }

    fn passes(&self, node: &NodeInfo) -> bool {
        self.evaluate(node, &[]).is_ok()
    }

    fn check_after_eviction(&self, node: &NodeInfo, evicted: &[Arc<PodInfo>]) -> Result<(), Rejection> {
        Ok(self.evaluate(node, evicted)?)
    }
}
