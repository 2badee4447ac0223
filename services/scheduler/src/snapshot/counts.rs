//! Counts of matching Pods per topology domain, for topology spread and inter-Pod affinity.
//!
//! A count is computed from the indexes when a Pod first needs it, and is then updated whenever a Pod is added or
//! removed. All counts are dropped when the domains may have changed: when a node is added, removed, relabelled or
//! tainted.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use trireme_machinery::labels::Selector;

use super::Namespaces;
use super::pod_index::PlacedPod;
use super::topology::{Topology, TopologyGrouping};
use crate::lru::Lru;
use crate::model::affinity::{ExistingPodTerm, PodTerm};
use crate::model::{NodeInfo, PodInfo};

/// The number of counts that are kept up to date. Each costs one selector match per added or removed Pod.
const MAX_COUNTS: usize = 64;
/// The number of cached topologies. Most counts share those of zones and hostnames.
const MAX_TOPOLOGIES: usize = 32;

/// The Pods to count.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum PodQuery {
    /// The Pods of a namespace that match the selector and are not terminating.
    Spread { namespace: String, selector: Selector },
    /// The Pods that all of these terms select.
    Selected(Vec<PodTerm>),
    /// The Pods that declare this term, once per declaration.
    WithTerm(ExistingPodTerm),
}

/// The number of Pods that match a query in each domain, on eligible nodes.
#[derive(Debug, Clone)]
pub(crate) struct DomainCounts {
    query: PodQuery,
    topology: Arc<Topology>,
    /// The number of matching Pods, indexed by domain.
    pods: Vec<i32>,
    total: i64,
}

/// The most recently used counts. Plugins add to them through a shared snapshot, hence the lock.
#[derive(Debug, Default)]
pub(super) struct Counters(Mutex<CountCache>);

#[derive(Debug, Default)]
struct CountCache {
    counts: Lru<(PodQuery, TopologyGrouping), Arc<DomainCounts>, MAX_COUNTS>,
    topologies: Lru<TopologyGrouping, Arc<Topology>, MAX_TOPOLOGIES>,
}

// === impl PodQuery ===

impl PodQuery {
    /// How many times the Pod counts.
    fn occurrences(&self, pod: &PodInfo, namespaces: &Namespaces) -> i32 {
        match self {
            Self::Spread { namespace, selector } => {
                i32::from(pod.namespace() == namespace && !pod.is_terminating() && selector.matches(pod.labels()))
            }
            Self::Selected(terms) => i32::from(terms.iter().all(|term| term.selects(pod, namespaces))),
            Self::WithTerm(declared) => {
                pod.pod_affinity.terms().map(|(effect, term)| i32::from(declared.equals(effect, term))).sum()
            }
        }
    }

    fn reads_namespace_labels(&self) -> bool {
        matches!(self, Self::Selected(terms) if terms.iter().any(PodTerm::has_namespace_selector))
    }
}

// === impl DomainCounts ===

impl DomainCounts {
    /// The count of the node's domain; `None` if the node lacks the topology key.
    pub(crate) fn count_for(&self, node: &NodeInfo) -> Option<i64> {
        let member = self.topology.member(node.slot);
        member.has_topology_key.then(|| i64::from(self.pods[member.domain as usize]))
    }

    /// The sum over all domains.
    pub(crate) fn total(&self) -> i64 {
        self.total
    }

    /// The number of domains with an eligible node.
    pub(crate) fn eligible_domains(&self) -> usize {
        self.topology.eligible_domains.len()
    }

    /// The lowest count of those domains.
    pub(crate) fn min(&self) -> Option<i64> {
        self.topology.eligible_domains.iter().map(|domain| self.pods[*domain as usize]).min().map(i64::from)
    }

    /// The number of distinct domains of these nodes.
    pub(crate) fn count_domains<'a>(&self, nodes: impl Iterator<Item = &'a NodeInfo>) -> usize {
        let mut seen = vec![false; self.topology.domains];
        nodes
            .filter(|node| !std::mem::replace(&mut seen[self.topology.member(node.slot).domain as usize], true))
            .count()
    }

    /// How much these Pods of the node contribute to the count of its domain.
    pub(crate) fn contribution_of(&self, pods: &[Arc<PodInfo>], node: &NodeInfo, namespaces: &Namespaces) -> i64 {
        pods.iter().map(|pod| i64::from(self.contribution((node.slot, pod), namespaces))).sum()
    }

    fn contribution(&self, (slot, pod): PlacedPod<'_>, namespaces: &Namespaces) -> i32 {
        match self.query.occurrences(pod, namespaces) {
            occurrences @ 1.. if self.topology.member(slot).eligible => occurrences,
            _ => 0,
        }
    }

    fn add(&mut self, slot: usize, amount: i32) {
        self.pods[self.topology.member(slot).domain as usize] += amount;
        self.total += i64::from(amount);
    }
}

// === impl Counters ===

impl Counters {
    /// The cached counts, or else those of `candidates`, which must include every Pod that matches the query.
    pub(super) fn get_or_count<'a>(
        &self,
        query: PodQuery,
        grouping: TopologyGrouping,
        nodes: &[Arc<NodeInfo>],
        namespaces: &Namespaces,
        candidates: impl FnOnce(&PodQuery) -> Vec<PlacedPod<'a>>,
    ) -> Arc<DomainCounts> {
        let CountCache { counts, topologies } = &mut *self.lock();
        let count = |(query, grouping): &(PodQuery, TopologyGrouping)| {
            let build_topology = |grouping: &TopologyGrouping| Arc::new(Topology::new(grouping, nodes));
            let topology = topologies.get_or_insert_with(grouping.clone(), build_topology).clone();
            let mut counts = DomainCounts { query: query.clone(), pods: vec![0; topology.domains], topology, total: 0 };
            for placed @ (slot, _) in candidates(query) {
                counts.add(slot, counts.contribution(placed, namespaces));
            }
            Arc::new(counts)
        };
        counts.get_or_insert_with((query, grouping), count).clone()
    }

    /// Accounts for a Pod that was added (`sign` is 1) or removed (-1).
    pub(super) fn update(&mut self, placed @ (slot, _): PlacedPod<'_>, sign: i32, namespaces: &Namespaces) {
        for counts in self.lock().counts.values_mut() {
            let contribution = counts.contribution(placed, namespaces);
            if contribution != 0 {
                Arc::make_mut(counts).add(slot, sign * contribution);
            }
        }
    }

    pub(super) fn namespaces_changed(&mut self) {
        self.lock().counts.retain(|(query, _)| !query.reads_namespace_labels());
    }

    pub(super) fn evict_idle(&mut self) {
        let mut cache = self.lock();
        cache.counts.evict_idle();
        cache.topologies.evict_idle();
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        let cache = self.lock();
        cache.counts.is_empty() && cache.topologies.is_empty()
    }

    fn lock(&self) -> MutexGuard<'_, CountCache> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A cloned snapshot recomputes its counts.
impl Clone for Counters {
    fn clone(&self) -> Self {
        Self::default()
    }
}
