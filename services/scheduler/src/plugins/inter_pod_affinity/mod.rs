//! InterPodAffinity: places a Pod by its own affinity and anti-affinity terms, and by those of existing Pods that
//! select it.

mod filter;
mod score;

use std::sync::Arc;

use crate::framework::{Filter, Prepared, SchedulingInput, Score, Scorer};
use crate::hints::ClusterEvent;
use crate::model::affinity::{ExistingPodTerm, PodTerm};
use crate::model::{NodeInfo, PodInfo};
use crate::snapshot::{DomainCounts, PodQuery, Snapshot, TopologyGrouping};

/// Places a Pod by inter-Pod affinity and anti-affinity.
pub(crate) struct InterPodAffinity;

impl Filter for InterPodAffinity {
    fn name(&self) -> &'static str {
        "InterPodAffinity"
    }

    fn discounts_evicted_pods(&self) -> bool {
        true
    }

    fn prepare<'a>(&self, input: SchedulingInput<'a>) -> Prepared<'a> {
        match filter::AffinityCounts::new(input) {
            Some(counts) => Prepared::Check(Box::new(counts)),
            None => Prepared::Skip,
        }
    }

    /// Namespace labels are not available here, so a term with a namespace selector is assumed to match.
    fn helps(&self, pod: &PodInfo, event: &ClusterEvent) -> bool {
        let affinity = &pod.pod_affinity;
        let matches_all =
            |terms: &[PodTerm], other: &PodInfo| !terms.is_empty() && terms.iter().all(|t| t.may_select(other));
        let matches_any = |terms: &[PodTerm], other: &PodInfo| terms.iter().any(|term| term.may_select(other));
        match event {
            ClusterEvent::PodBound(other) => matches_all(&affinity.required, other),
            ClusterEvent::PodGone { pod: other, .. } => {
                matches_any(&affinity.required_anti, other) || matches_any(&other.pod_affinity.required_anti, pod)
            }
            ClusterEvent::PodChanged { old, new } => {
                (!matches_all(&affinity.required, old) && matches_all(&affinity.required, new))
                    || affinity.required_anti.iter().any(|term| term.may_select(old) && !term.may_select(new))
            }
            ClusterEvent::PodItself { old, new } => old.labels() != new.labels(),
            ClusterEvent::Node { old: None, new } => {
                !affinity.required_anti.is_empty() || affinity.required.iter().any(|term| term.domain(new).is_some())
            }
            ClusterEvent::Node { old: Some(old), new } => {
                affinity.required.iter().chain(&affinity.required_anti).any(|term| term.domain(old) != term.domain(new))
            }
            ClusterEvent::NodeGone(_) => false,
        }
    }
}

impl Score for InterPodAffinity {
    fn name(&self) -> &'static str {
        "InterPodAffinity"
    }

    fn prepare<'a>(&self, input: SchedulingInput<'a>, _: &[&'a NodeInfo]) -> Option<Box<dyn Scorer + 'a>> {
        score::TopologyScores::new(input).map(|topology| Box::new(topology) as Box<dyn Scorer>)
    }
}

/// The Pods that all of the terms select, by the value of the topology key.
fn count_selected(snapshot: &Snapshot, terms: &[PodTerm], topology_key: &str) -> Arc<DomainCounts> {
    snapshot.count(PodQuery::Selected(terms.to_vec()), TopologyGrouping::by_label(topology_key))
}

/// The Pods that declare the term, by its topology domains.
fn count_pods_with_term(snapshot: &Snapshot, declared: &ExistingPodTerm) -> Arc<DomainCounts> {
    snapshot.count(PodQuery::WithTerm(declared.clone()), TopologyGrouping::by_label(&declared.term.topology_key))
}

#[cfg(test)]
mod tests;
