//! A view of the cluster, with the indexes that keep a scheduling attempt from visiting every Pod.
//!
//! The cache owns one snapshot and changes it in place. A clone shares its data and is not affected by later changes,
//! because the data is copied on write.

mod cluster;
mod counts;
mod pod_index;
mod term_index;
mod topology;

use std::collections::BTreeMap;
use std::sync::Arc;

use trireme_client::ObjectKey;

use crate::devices::Devices;
use crate::model::affinity::ExistingPodTerm;
use crate::model::{LabelMap, NodeInfo, PodInfo, Storage};
use cluster::Cluster;

pub(crate) use counts::{DomainCounts, PodQuery};
pub(crate) use topology::TopologyGrouping;

/// The labels of each namespace.
pub(crate) type Namespaces = BTreeMap<String, LabelMap>;

/// An immutable view of the cluster. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct Snapshot {
    cluster: Arc<Cluster>,
    namespaces: Arc<Namespaces>,
    storage: Arc<Storage>,
    devices: Arc<Devices>,
}

impl Snapshot {
    /// Creates a snapshot of these nodes and namespace labels.
    #[cfg(test)]
    pub(crate) fn new(nodes: Vec<Arc<NodeInfo>>, namespaces: Arc<BTreeMap<String, LabelMap>>) -> Self {
        let mut snapshot = Self { namespaces, ..Self::default() };
        nodes.into_iter().for_each(|node| snapshot.set_node(Arc::unwrap_or_clone(node)));
        Arc::make_mut(&mut snapshot.cluster).list_by_slot();
        snapshot
    }

    /// A copy with one node replaced. This copies the indexes of all Pods.
    #[must_use]
    pub(crate) fn with_node(&self, node: NodeInfo) -> Self {
        let mut snapshot = self.clone();
        if self.node(node.name()).is_some() {
            snapshot.set_node(node);
        }
        snapshot
    }

    /// The storage objects.
    pub(crate) fn storage(&self) -> &Storage {
        &self.storage
    }

    pub(crate) fn devices(&self) -> &Devices {
        &self.devices
    }

    /// The nodes, sorted by name.
    pub(crate) fn nodes(&self) -> impl ExactSizeIterator<Item = &Arc<NodeInfo>> + Clone {
        self.cluster.nodes()
    }

    /// The node with this name.
    pub(crate) fn node(&self, name: &str) -> Option<&Arc<NodeInfo>> {
        self.cluster.node(name)
    }

    pub(crate) fn namespaces(&self) -> &Namespaces {
        &self.namespaces
    }

    /// The number of matching Pods in each topology domain. The first call counts them; from then on the counts are
    /// updated as Pods are added and removed.
    pub(crate) fn count(&self, query: PodQuery, grouping: TopologyGrouping) -> Arc<DomainCounts> {
        self.cluster.count(query, grouping, &self.namespaces)
    }

    /// The distinct affinity terms of scheduled Pods that select this Pod.
    pub(crate) fn terms_selecting<'a>(&'a self, pod: &'a PodInfo) -> impl Iterator<Item = &'a ExistingPodTerm> {
        self.cluster.terms.candidates(pod).filter(move |declared| declared.term.matches(pod, self))
    }

    /// The number of scheduled Pods that use the claim.
    pub(crate) fn claim_user_count(&self, claim: &ObjectKey) -> usize {
        self.cluster.pods.using_claim(claim).count()
    }

    /// The lowest priority of a scheduled Pod.
    pub(crate) fn lowest_priority(&self) -> Option<i32> {
        self.cluster.pods.lowest_priority()
    }

    /// The Pod's images, each with the fraction of nodes that have it; empty if no node has any of them.
    pub(crate) fn image_spread(&self, pod: &PodInfo) -> Vec<(String, f64)> {
        let with_fraction = |name: String| {
            let fraction = self.cluster.nodes_with_image(&name) as f64 / self.nodes().len().max(1) as f64;
            (name, fraction)
        };
        let spread: Vec<_> = pod.tagged_images().map(with_fraction).collect();
        if spread.iter().any(|(_, fraction)| *fraction > 0.0) { spread } else { Vec::new() }
    }

    /// Adds or replaces a node, with the Pods on it.
    pub(crate) fn set_node(&mut self, node: NodeInfo) {
        Arc::make_mut(&mut self.cluster).set_node(node, &self.namespaces);
    }

    /// Removes a node, with the Pods on it.
    pub(crate) fn remove_node(&mut self, name: &str) -> Option<Arc<NodeInfo>> {
        Arc::make_mut(&mut self.cluster).remove_node(name, &self.namespaces)
    }

    /// Returns false if the node is unknown.
    pub(crate) fn add_pod(&mut self, node: &str, pod: &Arc<PodInfo>) -> bool {
        Arc::make_mut(&mut self.cluster).add_pod(node, pod, &self.namespaces)
    }

    /// Removes a Pod that was added to this node. Returns false if the node is unknown.
    pub(crate) fn remove_pod(&mut self, node: &str, pod: &Arc<PodInfo>) -> bool {
        Arc::make_mut(&mut self.cluster).remove_pod(node, pod, &self.namespaces)
    }

    /// Records a namespace's labels, or with `None` removes it.
    pub(crate) fn set_namespace(&mut self, name: &str, labels: Option<LabelMap>) {
        if self.namespaces.get(name) == labels.as_ref() {
            return;
        }
        let namespaces = Arc::make_mut(&mut self.namespaces);
        match labels {
            Some(labels) => namespaces.insert(name.to_owned(), labels),
            None => namespaces.remove(name),
        };
        Arc::make_mut(&mut self.cluster).counters.namespaces_changed();
    }

    pub(crate) fn storage_mut(&mut self) -> &mut Storage {
        Arc::make_mut(&mut self.storage)
    }

    pub(crate) fn devices_mut(&mut self) -> &mut Devices {
        Arc::make_mut(&mut self.devices)
    }

    /// Frees the counts that were not used since the previous call.
    pub(crate) fn evict_idle(&mut self) {
        Arc::make_mut(&mut self.cluster).counters.evict_idle();
    }

    /// Whether all indexes and counts are empty.
    #[cfg(test)]
    pub(crate) fn has_empty_indexes(&self) -> bool {
        self.cluster.pods.is_empty() && self.cluster.terms.is_empty() && self.cluster.counters.is_empty()
    }
}
