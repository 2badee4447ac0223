//! The nodes and their Pods. Every change goes through here, so that the indexes and counts stay consistent with them.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use super::Namespaces;
use super::counts::{Counters, DomainCounts, PodQuery};
use super::pod_index::{PlacedPod, PodIndex};
use super::term_index::TermIndex;
use super::topology::TopologyGrouping;
use crate::model::{NodeInfo, PodInfo};

#[derive(Debug, Clone, Default)]
pub(super) struct Cluster {
    /// A node's position here is its *slot*, which indexes all per-node tables.
    nodes: Vec<Arc<NodeInfo>>,
    slots: HashMap<String, usize>,
    /// The slots in the order in which nodes are listed, which is by name.
    order: Vec<usize>,
    /// The number of nodes that have each image.
    images: BTreeMap<String, usize>,
    pub(super) pods: PodIndex,
    pub(super) terms: TermIndex,
    pub(super) counters: Counters,
}

impl Cluster {
    pub(super) fn nodes(&self) -> impl ExactSizeIterator<Item = &Arc<NodeInfo>> + Clone {
        self.order.iter().map(|slot| &self.nodes[*slot])
    }

    /// Lists the nodes in the order in which they were added.
    #[cfg(test)]
    pub(super) fn list_by_slot(&mut self) {
        self.order.sort_unstable();
    }

    pub(super) fn node(&self, name: &str) -> Option<&Arc<NodeInfo>> {
        self.slots.get(name).map(|slot| &self.nodes[*slot])
    }

    pub(super) fn nodes_with_image(&self, image: &str) -> usize {
        self.images.get(image).copied().unwrap_or_default()
    }

    pub(super) fn count(
        &self,
        query: PodQuery,
        grouping: TopologyGrouping,
        namespaces: &Namespaces,
    ) -> Arc<DomainCounts> {
        self.counters.get_or_count(query, grouping, &self.nodes, namespaces, |query| self.candidates(query))
    }

    /// A superset of the Pods that match the query.
    fn candidates(&self, query: &PodQuery) -> Vec<PlacedPod<'_>> {
        let indexed = match query {
            PodQuery::Spread { namespace, selector } => self.pods.candidates(Some(namespace), selector),
            PodQuery::Selected(terms) => {
                terms.iter().find_map(|term| self.pods.candidates(term.only_namespace(), term.selector()))
            }
            PodQuery::WithTerm(declared) => Some(self.terms.pods_with_term(declared)),
        };
        let all_pods = || self.nodes.iter().flat_map(|node| node.pods().iter().map(|pod| (node.slot, pod))).collect();
        indexed.unwrap_or_else(all_pods)
    }

    pub(super) fn set_node(&mut self, mut node: NodeInfo, namespaces: &Namespaces) {
        node.slot = *self.slots.entry(node.name().to_owned()).or_insert(self.nodes.len());
        let node = Arc::new(node);
        let Some(existing) = self.nodes.get_mut(node.slot) else {
            self.counters = Counters::default();
            self.add_images(&node);
            self.index_pods(&node, namespaces);
            let position = self.order.partition_point(|slot| self.nodes[*slot].name() < node.name());
            self.order.insert(position, node.slot);
            return self.nodes.push(node);
        };
        let old = std::mem::replace(existing, node.clone());
        if old.labels() != node.labels() || old.taints() != node.taints() {
            self.counters = Counters::default();
        }
        if old.images != node.images {
            self.remove_images(&old);
            self.add_images(&node);
        }
        if !old.pods().iter().map(Arc::as_ptr).eq(node.pods().iter().map(Arc::as_ptr)) {
            self.unindex_pods(&old, namespaces);
            self.index_pods(&node, namespaces);
        }
    }

    /// The last node takes over the freed slot.
    pub(super) fn remove_node(&mut self, name: &str, namespaces: &Namespaces) -> Option<Arc<NodeInfo>> {
        let slot = self.slots.remove(name)?;
        let removed = self.nodes.swap_remove(slot);
        self.order.retain(|other| *other != slot);
        if let Some(moved) = self.order.iter_mut().find(|other| **other == self.nodes.len()) {
            *moved = slot;
        }
        self.counters = Counters::default();
        self.remove_images(&removed);
        self.unindex_pods(&removed, namespaces);
        if let Some(last) = self.nodes.get(slot).cloned() {
            self.unindex_pods(&last, namespaces);
            let mut moved = NodeInfo::clone(&last);
            moved.slot = slot;
            self.index_pods(&moved, namespaces);
            self.slots.insert(moved.name().to_owned(), slot);
            self.nodes[slot] = Arc::new(moved);
        }
        Some(removed)
    }

    pub(super) fn add_pod(&mut self, node: &str, pod: &Arc<PodInfo>, namespaces: &Namespaces) -> bool {
        let Some(&slot) = self.slots.get(node) else { return false };
        Arc::make_mut(&mut self.nodes[slot]).add_pod(pod.clone());
        self.index((slot, pod), namespaces);
        true
    }

    pub(super) fn remove_pod(&mut self, node: &str, pod: &Arc<PodInfo>, namespaces: &Namespaces) -> bool {
        let Some(&slot) = self.slots.get(node) else { return false };
        if Arc::make_mut(&mut self.nodes[slot]).remove_pod_where(|other| Arc::ptr_eq(other, pod)).is_some() {
            self.unindex((slot, pod), namespaces);
        }
        true
    }

    fn index(&mut self, placed: PlacedPod<'_>, namespaces: &Namespaces) {
        self.pods.insert(placed);
        self.terms.insert(placed);
        self.counters.update(placed, 1, namespaces);
    }

    fn unindex(&mut self, placed: PlacedPod<'_>, namespaces: &Namespaces) {
        self.pods.remove(placed);
        self.terms.remove(placed);
        self.counters.update(placed, -1, namespaces);
    }

    fn index_pods(&mut self, node: &NodeInfo, namespaces: &Namespaces) {
        node.pods().iter().for_each(|pod| self.index((node.slot, pod), namespaces));
    }

    fn unindex_pods(&mut self, node: &NodeInfo, namespaces: &Namespaces) {
        node.pods().iter().for_each(|pod| self.unindex((node.slot, pod), namespaces));
    }

    fn add_images(&mut self, node: &NodeInfo) {
        node.images.keys().for_each(|image| *self.images.entry(image.clone()).or_default() += 1);
    }

    fn remove_images(&mut self, node: &NodeInfo) {
        for image in node.images.keys() {
            match self.images.get_mut(image) {
                Some(count @ 2..) => *count -= 1,
                _ => drop(self.images.remove(image)),
            }
        }
    }
}
