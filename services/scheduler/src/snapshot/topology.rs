//! Numbers the topology domains of the nodes, so that a node's domain is found without comparing strings.

use std::collections::HashMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Toleration;

use crate::model::affinity::NodeSelection;
use crate::model::{NodeInfo, taints};

/// How nodes are grouped into domains, and which of them are *eligible*: only their Pods are counted.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct TopologyGrouping {
    /// Nodes with the same value of this label form a domain. A missing label counts as the empty value.
    pub(crate) topology_key: String,
    /// If set, each node is its own domain instead.
    pub(crate) per_node: bool,
    /// An eligible node has all of these labels.
    pub(crate) required_keys: Vec<String>,
    /// An eligible node matches this node selector and affinity.
    pub(crate) selection: Option<NodeSelection>,
    /// An eligible node has only hard taints that these tolerations tolerate.
    pub(crate) tolerations: Option<Vec<Toleration>>,
}

/// A [`TopologyGrouping`] applied to the current nodes.
#[derive(Debug)]
pub(super) struct Topology {
    /// Each node's membership, indexed by its slot.
    members: Vec<Member>,
    /// The number of domains.
    pub(super) domains: usize,
    /// The domains that have an eligible node.
    pub(super) eligible_domains: Vec<u32>,
}

/// A node's membership in a [`Topology`].
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Member {
    pub(super) domain: u32,
    /// Whether it has the topology key.
    pub(super) has_topology_key: bool,
    pub(super) eligible: bool,
}

// === impl TopologyGrouping ===

impl TopologyGrouping {
    /// Groups the nodes that have this label by its value.
    pub(crate) fn by_label(key: &str) -> Self {
        Self { topology_key: key.to_owned(), required_keys: vec![key.to_owned()], ..Self::default() }
    }

    fn is_eligible(&self, node: &NodeInfo) -> bool {
        self.required_keys.iter().all(|key| node.label(key).is_some())
            && self.selection.as_ref().is_none_or(|selection| selection.allows(node))
            && self
                .tolerations
                .as_ref()
                .is_none_or(|tolerations| taints::first_untolerated(node.taints(), tolerations).is_none())
    }
}

// === impl Topology ===

impl Topology {
    pub(super) fn new(grouping: &TopologyGrouping, nodes: &[Arc<NodeInfo>]) -> Self {
        let mut domain_ids: HashMap<&str, u32> = HashMap::new();
        let mut members = Vec::with_capacity(nodes.len());
        for node in nodes {
            let value = node.label(&grouping.topology_key).map(String::as_str);
            let name = if grouping.per_node { node.name() } else { value.unwrap_or_default() };
            let next = domain_ids.len() as u32;
            let domain = *domain_ids.entry(name).or_insert(next);
            members.push(Member { domain, has_topology_key: value.is_some(), eligible: grouping.is_eligible(node) });
        }
        let mut eligible_domains: Vec<u32> =
            members.iter().filter(|member| member.eligible).map(|member| member.domain).collect();
        eligible_domains.sort_unstable();
        eligible_domains.dedup();
        Self { members, domains: domain_ids.len(), eligible_domains }
    }

    pub(super) fn member(&self, slot: usize) -> Member {
        self.members.get(slot).copied().unwrap_or_default()
    }
}
