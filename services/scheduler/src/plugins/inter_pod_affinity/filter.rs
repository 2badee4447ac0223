//! Required terms: counts the matching Pods per topology domain, once for the whole cluster.

use std::collections::HashMap;

use crate::framework::{Check, Rejection, SchedulingInput};
use crate::model::affinity::PodTerm;
use crate::model::{NodeInfo, PodInfo};

/// A topology domain: a node label and its value.
type Domain<'a> = (&'a str, &'a str);

pub(super) struct AffinityCounts<'a> {
    input: SchedulingInput<'a>,
    /// Domains with Pods that match all of the Pod's affinity terms.
    affinity: HashMap<Domain<'a>, i64>,
    /// Domains with Pods that match one of its anti-affinity terms.
    anti_affinity: HashMap<Domain<'a>, i64>,
    /// Domains with Pods whose anti-affinity matches this Pod.
    existing_anti_affinity: HashMap<Domain<'a>, i64>,
}

impl<'a> AffinityCounts<'a> {
    /// `None` if no required term applies.
    pub(super) fn new(input: SchedulingInput<'a>) -> Option<Self> {
        let own = &input.pod.pod_affinity;
        let mut counts = Self {
            input,
            affinity: HashMap::new(),
            anti_affinity: HashMap::new(),
            existing_anti_affinity: HashMap::new(),
        };
        let has_no_terms = own.required.is_empty() && own.required_anti.is_empty();
        for node in input.snapshot.nodes() {
            for other in node.pods() {
                let existing_terms = &other.pod_affinity.required_anti;
                add_to_domain(
                    &mut counts.existing_anti_affinity,
                    node,
                    existing_terms.iter().filter(|term| term.matches(input.pod, input.snapshot)),
                );
                if has_no_terms {
                    continue;
                }
                if counts.matches_all_terms(other) {
                    add_to_domain(&mut counts.affinity, node, own.required.iter());
                }
                let matching = own.required_anti.iter().filter(|term| term.matches(other, input.snapshot));
                add_to_domain(&mut counts.anti_affinity, node, matching);
            }
        }
        (!has_no_terms || !counts.existing_anti_affinity.is_empty()).then_some(counts)
    }

    fn matches_all_terms(&self, other: &PodInfo) -> bool {
        let terms = &self.input.pod.pod_affinity.required;
        !terms.is_empty() && terms.iter().all(|term| term.matches(other, self.input.snapshot))
    }

    fn satisfies_affinity(&self, node: &NodeInfo) -> bool {
        let terms = &self.input.pod.pod_affinity.required;
        let mut satisfied = true;
        for term in terms {
            match term.domain(node) {
                None => return false,
                Some(domain) => satisfied &= self.affinity.contains_key(&(term.topology_key.as_str(), domain)),
            }
        }
        // The first Pod of a group with affinity to itself has nothing to match yet.
        satisfied || (self.affinity.is_empty() && self.matches_all_terms(self.input.pod))
    }
}

fn add_to_domain<'a>(
    domains: &mut HashMap<Domain<'a>, i64>,
    node: &'a NodeInfo,
    terms: impl Iterator<Item = &'a PodTerm>,
) {
    for term in terms {
        if let Some(domain) = term.domain(node) {
            *domains.entry((term.topology_key.as_str(), domain)).or_default() += 1;
        }
    }
}

impl Check for AffinityCounts<'_> {
    fn check(&self, node: &NodeInfo) -> Result<(), Rejection> {
        let own = &self.input.pod.pod_affinity;
        if !self.satisfies_affinity(node) {
            return Err(Rejection::unresolvable("node(s) didn't match pod affinity rules"));
        }
        let anti_affinity = |term: &PodTerm| {
            term.domain(node)
                .is_some_and(|domain| self.anti_affinity.contains_key(&(term.topology_key.as_str(), domain)))
        };
        if own.required_anti.iter().any(anti_affinity) {
            return Err(Rejection::preemptible("node(s) didn't match pod anti-affinity rules"));
        }
        if node
            .labels()
            .iter()
            .any(|(key, value)| self.existing_anti_affinity.contains_key(&(key.as_str(), value.as_str())))
        {
            return Err(Rejection::preemptible("node(s) didn't satisfy existing pods anti-affinity rules"));
        }
        Ok(())
    }
}
