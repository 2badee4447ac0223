//! The NodePool resource, without I/O. The scheduler sets a pool's size, and the cloud-controller makes it true.

pub mod backoff;
pub mod drain;
pub mod plan;
pub mod protection;

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Node, NodeSpec, NodeStatus, PersistentVolume, Taint};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta, OwnerReference};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use k8s_openapi::{ClusterResourceScope, Metadata, Resource};
use serde::{Deserialize, Serialize};

/// The CustomResourceDefinition, as YAML.
pub const DEFINITION: &str = include_str!("../crd.yaml");
/// The label with the name of a Node's pool.
pub const POOL_LABEL: &str = "trireme.dev/node-pool";
/// The label of a Node that has never been able to run Pods.
pub const STARTING_LABEL: &str = "trireme.dev/starting";
/// The taint of a Node that is being removed.
pub const DRAINING_TAINT: &str = "trireme.dev/draining";
/// The standard label of a Node's zone.
pub const ZONE_LABEL: &str = "topology.kubernetes.io/zone";
/// A pool's annotation with the zone of each node that the scheduler wants, separated by commas.
pub const ZONES_ANNOTATION: &str = "trireme.dev/wanted-zones";
/// A pool's annotation with the node that the scheduler found idle.
pub const IDLE_ANNOTATION: &str = "trireme.dev/idle-node";
/// The reason of the condition Ready while a pool's nodes cannot be created.
pub const CREATE_FAILED: &str = "CreateFailed";

/// A group of identical nodes. `crd.yaml` describes the fields.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[allow(missing_docs)]
pub struct NodePool {
    pub metadata: ObjectMeta,
    pub spec: Spec,
    #[serde(default)]
    pub status: Status,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[allow(missing_docs)]
pub struct Spec {
    pub min_size: usize,
    pub max_size: usize,
    pub replicas: usize,
    pub zones: Vec<String>,
    pub idle_seconds: i64,
    pub unhealthy_seconds: i64,
    template: Template,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
struct Template {
    resources: BTreeMap<String, IntOrString>,
    labels: BTreeMap<String, String>,
    taints: Vec<Taint>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[allow(missing_docs)]
pub struct Status {
    pub observed_generation: Option<i64>,
    pub replicas: usize,
    pub ready_replicas: usize,
    pub conditions: Vec<Condition>,
}

impl Resource for NodePool {
    const API_VERSION: &'static str = "nodes.trireme.dev/v1alpha1";
    const GROUP: &'static str = "nodes.trireme.dev";
    const KIND: &'static str = "NodePool";
    const VERSION: &'static str = "v1alpha1";
    const URL_PATH_SEGMENT: &'static str = "nodepools";
    type Scope = ClusterResourceScope;
}

impl Metadata for NodePool {
    type Ty = ObjectMeta;

    fn metadata(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn metadata_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

impl NodePool {
    /// Its name.
    #[must_use]
    pub fn name(&self) -> &str {
        self.metadata.name.as_deref().unwrap_or_default()
    }

    /// The number of nodes that it should have.
    #[must_use]
    pub fn size(&self) -> usize {
        let Spec { min_size, max_size, replicas, .. } = self.spec;
        if self.metadata.deletion_timestamp.is_some() { 0 } else { replicas.min(max_size).max(min_size) }
    }

    /// Whether the Node is one of its own. A kubelet can label its Node, but cannot change the owner.
    #[must_use]
    pub fn owns(&self, node: &Node) -> bool {
        node.metadata.owner_references.iter().flatten().any(|owner| Some(&owner.uid) == self.metadata.uid.as_ref())
    }

    /// The value of an annotation, or an empty string.
    #[must_use]
    pub fn annotation(&self, key: &str) -> &str {
        self.metadata.annotations.as_ref().and_then(|annotations| annotations.get(key)).map_or("", String::as_str)
    }

    /// Why its nodes cannot be created.
    #[must_use]
    pub fn failure(&self) -> Option<&str> {
        let condition = self.status.conditions.iter().find(|condition| condition.reason == CREATE_FAILED)?;
        Some(&condition.message)
    }

    /// The CPU and memory that each node offers to Pods.
    #[must_use]
    pub fn resources(&self) -> BTreeMap<String, Quantity> {
        let quantity = |amount: &IntOrString| match amount {
            IntOrString::Int(number) => Quantity(number.to_string()),
            IntOrString::String(text) => Quantity(text.clone()),
        };
        self.spec.template.resources.iter().map(|(name, amount)| (name.clone(), quantity(amount))).collect()
    }

    /// The zone of its next node: one that lacks nodes that the scheduler wants, else the emptiest.
    #[must_use]
    pub fn next_zone(&self, existing: &[impl AsRef<str>]) -> Option<&str> {
        self.spec.zones.iter().map(String::as_str).min_by_key(|zone| {
            let count = existing.iter().filter(|other| other.as_ref() == *zone).count();
            let wanted = self.annotation(ZONES_ANNOTATION).split(',').filter(|other| other == zone).count();
            (count >= wanted, count)
        })
    }

    /// A new Node, before its kubelet has started. Clients expect its resources, but it has no room for Pods yet.
    #[must_use]
    pub fn new_node(&self, name: &str, zone: &str) -> Node {
        let own =
            [(POOL_LABEL, self.name()), (STARTING_LABEL, "true"), (ZONE_LABEL, zone), ("kubernetes.io/hostname", name)];
        let mut labels = self.spec.template.labels.clone();
        labels.extend(own.map(|(key, value)| (key.to_owned(), value.to_owned())));
        let owner = OwnerReference {
            api_version: Self::API_VERSION.to_owned(),
            kind: Self::KIND.to_owned(),
            name: self.name().to_owned(),
            uid: self.metadata.uid.clone().unwrap_or_default(),
            controller: Some(true),
            ..OwnerReference::default()
        };
        let mut resources = self.resources();
        resources.insert("pods".to_owned(), Quantity("0".to_owned()));
        Node {
            metadata: ObjectMeta {
                name: Some(name.to_owned()),
                labels: Some(labels),
                owner_references: Some(vec![owner]),
                ..ObjectMeta::default()
            },
            spec: Some(NodeSpec { taints: Some(self.spec.template.taints.clone()), ..NodeSpec::default() }),
            status: Some(NodeStatus {
                capacity: Some(resources.clone()),
                allocatable: Some(resources),
                ..NodeStatus::default()
            }),
        }
    }
}

/// The value of a Node's label, or an empty string.
#[must_use]
pub fn label<'a>(node: &'a Node, key: &str) -> &'a str {
    node.metadata.labels.as_ref().and_then(|labels| labels.get(key)).map_or("", String::as_str)
}

/// Whether the Node is being removed.
#[must_use]
pub fn is_draining(node: &Node) -> bool {
    drain::Drain::of(node).is_some()
}

fn taints(node: &Node) -> &[Taint] {
    node.spec.as_ref().and_then(|spec| spec.taints.as_deref()).unwrap_or_default()
}

/// The names by which a volume's node affinity may pin it to a node, under any key. Such a node holds its data.
pub fn pinned_nodes(volume: &PersistentVolume) -> impl Iterator<Item = &String> {
    let required = volume.spec.as_ref().and_then(|spec| spec.node_affinity.as_ref()?.required.as_ref());
    let terms = required.into_iter().flat_map(|required| &required.node_selector_terms);
    let requirements = terms.flat_map(|term| term.match_expressions.iter().chain(&term.match_fields).flatten());
    requirements.filter(|requirement| requirement.operator == "In").flat_map(|it| it.values.iter().flatten())
}

/// Whether a Pod with this metadata belongs to its node, as a DaemonSet's or a static one does, and so is not evicted.
#[must_use]
pub fn is_node_bound(pod: &ObjectMeta) -> bool {
    pod.owner_references.iter().flatten().any(|owner| matches!(owner.kind.as_str(), "DaemonSet" | "Node"))
}
