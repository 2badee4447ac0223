//! An immutable view of the cluster for one scheduling attempt.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::model::{LabelMap, NodeInfo, Storage, no_labels};

/// An immutable view of the cluster. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Snapshot {
    nodes: Vec<Arc<NodeInfo>>,
    namespaces: Arc<BTreeMap<String, LabelMap>>,
    storage: Arc<Storage>,
}

// === impl Snapshot ===

impl Snapshot {
    /// These nodes, and the labels of the namespaces.
    pub fn new(nodes: Vec<Arc<NodeInfo>>, namespaces: Arc<BTreeMap<String, LabelMap>>) -> Self {
        Self { nodes, namespaces, storage: Arc::default() }
    }

    /// The same cluster with these storage objects.
    #[must_use]
    pub fn with_storage(self, storage: Arc<Storage>) -> Self {
        Self { storage, ..self }
    }

    /// The storage objects.
    pub fn storage(&self) -> &Storage {
        &self.storage
    }

    /// The nodes, in a fixed order.
    pub fn nodes(&self) -> &[Arc<NodeInfo>] {
        &self.nodes
    }

    /// One node.
    pub fn node(&self, name: &str) -> Option<&Arc<NodeInfo>> {
        self.nodes.iter().find(|node| node.name() == name)
    }

    /// The labels of a namespace; empty if it is unknown.
    pub fn namespace_labels(&self, name: &str) -> &LabelMap {
        self.namespaces.get(name).unwrap_or(no_labels())
    }

    /// A copy with one node replaced, for simulating preemption.
    #[must_use]
    pub fn with_node(&self, node: NodeInfo) -> Self {
        let mut snapshot = self.clone();
        if let Some(place) = snapshot.nodes.iter_mut().find(|own| own.name() == node.name()) {
            *place = Arc::new(node);
        }
        snapshot
    }
}
