//! Required terms: rejects nodes by the number of matching Pods in their topology domains.

use std::sync::Arc;

use super::{count_pods_with_term, count_selected};
use crate::framework::{Check, Rejection, SchedulingInput, Violation};
use crate::model::affinity::{Effect, PodTerm};
use crate::model::{NodeInfo, PodInfo};
use crate::snapshot::{DomainCounts, Namespaces};

const AFFINITY: Violation = Violation::unresolvable("node(s) didn't match pod affinity rules");
const ANTI_AFFINITY: Violation = Violation::preemptible("node(s) didn't match pod anti-affinity rules");
const EXISTING_ANTI_AFFINITY: Violation =
    Violation::preemptible("node(s) didn't satisfy existing pods anti-affinity rules");

pub(super) struct AffinityCounts<'a> {
    /// For each of the Pod's affinity terms, the Pods that match all of them.
    affinity: Vec<Arc<DomainCounts>>,
    /// Whether the Pod itself matches all of them.
    selects_itself: bool,
    /// For each of its anti-affinity terms, the Pods that match it.
    anti_affinity: Vec<Arc<DomainCounts>>,
    /// For each anti-affinity term that matches the Pod, the Pods that declare it.
    existing_anti_affinity: Vec<Arc<DomainCounts>>,
    namespaces: &'a Namespaces,
}

impl<'a> AffinityCounts<'a> {
    /// `None` if no required term applies.
    pub(super) fn new(SchedulingInput { pod, snapshot, .. }: SchedulingInput<'a>) -> Option<Self> {
        let terms = &pod.pod_affinity;
        let count_affinity = |term: &PodTerm| count_selected(snapshot, &terms.required, &term.topology_key);
        let count_anti_affinity =
            |term: &PodTerm| count_selected(snapshot, std::slice::from_ref(term), &term.topology_key);
        let existing = snapshot.terms_selecting(pod).filter(|declared| declared.effect == Effect::Exclude);
        let counts = Self {
            affinity: terms.required.iter().map(count_affinity).collect(),
            selects_itself: terms.required.iter().all(|term| term.matches(pod, snapshot)),
            anti_affinity: terms.required_anti.iter().map(count_anti_affinity).collect(),
            existing_anti_affinity: existing.map(|declared| count_pods_with_term(snapshot, declared)).collect(),
            namespaces: snapshot.namespaces(),
        };
        let groups = [&counts.affinity, &counts.anti_affinity, &counts.existing_anti_affinity];
        groups.iter().any(|group| !group.is_empty()).then_some(counts)
    }

    fn evaluate(&self, node: &NodeInfo, evicted: &[Arc<PodInfo>]) -> Result<(), Violation> {
        let freed = |counts: &DomainCounts| counts.contribution_of(evicted, node, self.namespaces);
        let is_occupied = |counts: &Arc<DomainCounts>| counts.count_for(node).is_some_and(|pods| pods > freed(counts));
        // The first Pod of a group with affinity to itself has nothing to match yet.
        let starts_group =
            |counts: &Arc<DomainCounts>| counts.count_for(node).is_some() && counts.total() == freed(counts);
        if !(self.affinity.iter().all(is_occupied) || self.selects_itself && self.affinity.iter().all(starts_group)) {
            Err(AFFINITY)
        } else if self.anti_affinity.iter().any(is_occupied) {
            Err(ANTI_AFFINITY)
        } else if self.existing_anti_affinity.iter().any(is_occupied) {
            Err(EXISTING_ANTI_AFFINITY)
        } else {
            Ok(())
        }
    }
}

impl Check for AffinityCounts<'_> {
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
