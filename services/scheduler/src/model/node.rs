//! A node with the pods on it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use k8s_openapi::api::core::v1::{Node, Taint};
use trireme_machinery::quantity::Quantity;

use super::{HostPort, LabelMap, PodInfo, Resources, no_labels};

/// A node with the pods on it.
#[derive(Debug, Clone)]
pub(crate) struct NodeInfo {
    /// The node.
    pub(crate) node: Arc<Node>,
    /// Its allocatable resources.
    pub(crate) allocatable: Resources,
    /// Its allocatable number of Pods.
    pub(crate) allowed_pods: i64,
    /// Sizes of the images it has, by name.
    pub(crate) images: Arc<BTreeMap<String, i64>>,
    pods: Vec<Arc<PodInfo>>,
    requested: Resources,
    scoring_requested: Resources,
    /// Its position among the nodes of its snapshot.
    pub(crate) slot: usize,
    generation: u64,
}

fn next_generation() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(1);
    NEXT.fetch_add(1, Ordering::Relaxed)
}

// === impl NodeInfo ===

impl NodeInfo {
    /// A node without pods.
    pub(crate) fn new(node: Arc<Node>) -> Self {
        let status = node.status.as_ref();
        let allocatable = status.and_then(|status| status.allocatable.as_ref());
        let allowed_pods = allocatable
            .and_then(|list| list.get("pods"))
            .and_then(|pods| Quantity::parse(&pods.0).ok())
            .map_or(0, |pods| pods.value());
        let images = status
            .and_then(|status| status.images.as_ref())
            .into_iter()
            .flatten()
            .flat_map(|image| {
                image.names.iter().flatten().map(|name| (name.clone(), image.size_bytes.unwrap_or_default()))
            })
            .collect();
        Self {
            allocatable: Resources::of(allocatable),
            allowed_pods,
            images: Arc::new(images),
            node,
            pods: Vec::new(),
            requested: Resources::default(),
            scoring_requested: Resources::default(),
            slot: 0,
            generation: next_generation(),
        }
    }

    /// Identifies this state of the node and its Pods among all states of all nodes. Never zero.
    pub(crate) fn generation(&self) -> u64 {
        self.generation
    }

    /// The name.
    pub(crate) fn name(&self) -> &str {
        self.node.metadata.name.as_deref().unwrap_or_default()
    }

    /// The labels.
    pub(crate) fn labels(&self) -> &LabelMap {
        self.node.metadata.labels.as_ref().unwrap_or(no_labels())
    }

    /// One label.
    pub(crate) fn label(&self, key: &str) -> Option<&String> {
        self.labels().get(key)
    }

    /// The taints.
    pub(crate) fn taints(&self) -> &[Taint] {
        self.node.spec.as_ref().and_then(|spec| spec.taints.as_deref()).unwrap_or_default()
    }

    /// Whether it is cordoned.
    pub(crate) fn is_unschedulable(&self) -> bool {
        self.node.spec.as_ref().and_then(|spec| spec.unschedulable).unwrap_or_default()
    }

    /// The pods on it.
    pub(crate) fn pods(&self) -> &[Arc<PodInfo>] {
        &self.pods
    }

    /// The sum of the Pods' requests.
    pub(crate) fn requested(&self) -> &Resources {
        &self.requested
    }

    /// The sum of the Pods' requests for scoring, with defaults for missing requests.
    pub(crate) fn scoring_requested(&self) -> &Resources {
        &self.scoring_requested
    }

    /// Whether one of the host ports is in use.
    pub(crate) fn has_port_conflict(&self, requested: &[HostPort]) -> bool {
        !requested.is_empty()
            && self.pods.iter().flat_map(|pod| &pod.ports).any(|used| requested.iter().any(|port| port.conflicts(used)))
    }

    /// Adds a Pod.
    pub(crate) fn add_pod(&mut self, pod: Arc<PodInfo>) {
        self.requested.add(&pod.requests);
        self.scoring_requested.add(&pod.scoring_requests);
        self.pods.push(pod);
        self.generation = next_generation();
    }

    /// Removes a Pod.
    pub(crate) fn remove_pod(&mut self, uid: &str) -> Option<Arc<PodInfo>> {
        self.remove_pod_where(|pod| pod.uid() == uid)
    }

    pub(crate) fn remove_pod_where(&mut self, predicate: impl Fn(&Arc<PodInfo>) -> bool) -> Option<Arc<PodInfo>> {
        let at = self.pods.iter().position(predicate)?;
        self.generation = next_generation();
        let pod = self.pods.remove(at);
        self.requested.sub(&pod.requests);
        self.scoring_requested.sub(&pod.scoring_requests);
        Some(pod)
    }
}
