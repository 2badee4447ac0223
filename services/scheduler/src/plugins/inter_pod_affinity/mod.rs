//! InterPodAffinity: places a Pod by its own affinity and anti-affinity to other Pods, and by theirs to it.

mod filter;
mod score;

use std::sync::Arc;

use crate::framework::{Filter, Prepared, Rate, SchedulingInput, Score};
use crate::hints::ClusterEvent;
use crate::model::affinity::{DeclaredTerm, PodTerm};
use crate::model::{NodeInfo, PodInfo};
use crate::snapshot::{DomainCounts, Namespaces, Partition, PodQuery, Snapshot};

/// Places a Pod by inter-Pod affinity and anti-affinity.
pub(crate) struct InterPodAffinity;

impl Filter for InterPodAffinity {
    fn name(&self) -> &'static str {
        "InterPodAffinity"
    }

    fn prepare<'a>(&self, input: SchedulingInput<'a>) -> Prepared<'a> {
        match filter::AffinityCounts::new(input) {
            Some(counts) => Prepared::Check(Box::new(counts)),
            None => Prepared::Skip,
        }
    }

    /// Namespace labels are not available here, so a term with a namespace selector is assumed to match.
    fn helps(&self, pod: &PodInfo, event: &ClusterEvent) -> bool {
        let own = &pod.pod_affinity;
        let unknown = Namespaces::new();
        let all =
            |terms: &[PodTerm], other: &PodInfo| !terms.is_empty() && terms.iter().all(|t| t.selects(other, &unknown));
        let any = |terms: &[PodTerm], other: &PodInfo| terms.iter().any(|term| term.selects(other, &unknown));
        match event {
            ClusterEvent::PodBound(other) => all(&own.required, other),
            ClusterEvent::PodGone { pod: other, .. } => {
                any(&own.required_anti, other) || any(&other.pod_affinity.required_anti, pod)
            }
            ClusterEvent::PodChanged { old, new } => {
                (!all(&own.required, old) && all(&own.required, new))
                    || (any(&own.required_anti, old) && !any(&own.required_anti, new))
            }
            ClusterEvent::PodItself { old, new } => old.labels() != new.labels(),
            ClusterEvent::Node { old: None, new } => {
                !own.required_anti.is_empty() || own.required.iter().any(|term| term.domain(new).is_some())
            }
            ClusterEvent::Node { old: Some(old), new } => {
                own.required.iter().chain(&own.required_anti).any(|term| term.domain(old) != term.domain(new))
            }
            ClusterEvent::NodeGone(_) => false,
        }
    }
}

impl Score for InterPodAffinity {
    fn name(&self) -> &'static str {
        "InterPodAffinity"
    }

    fn prepare<'a>(&self, input: SchedulingInput<'a>, _: &[&'a NodeInfo]) -> Option<Box<dyn Rate + 'a>> {
        score::TopologyScores::new(input).map(|topology| Box::new(topology) as Box<dyn Rate>)
    }
}

/// The Pods that all of the terms select, by the value of the topology key.
fn count_selected(snapshot: &Snapshot, terms: &[PodTerm], topology_key: &str) -> Arc<DomainCounts> {
    snapshot.count(PodQuery::Selected(terms.to_vec()), Partition::by_label(topology_key))
}

/// The Pods that declare the term, by its topology domains.
fn count_declaring(snapshot: &Snapshot, declared: &DeclaredTerm) -> Arc<DomainCounts> {
    snapshot.count(PodQuery::Declaring(declared.clone()), Partition::by_label(&declared.term.topology_key))
}

#[cfg(test)]
mod tests;
