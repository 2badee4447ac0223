//! Allocates a Pod CIDR to each node.

use std::collections::{BTreeMap, HashSet};
use std::net::Ipv4Addr;
use std::ops::RangeInclusive;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Node;
use parking_lot::Mutex;
use serde_json::json;
use trireme_client::{
    Action, Client, Controller, EventRecorder, Object, ObjectKey, Patch, PatchParams, ReconcileError, Reconciler, Store,
};
use trireme_machinery::cidr::Cidr;

use super::record_status_event;
use crate::cluster::Cluster;

const NAME: &str = "node-ipam";

/// The cluster CIDR, divided into node CIDRs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CidrSet {
    cluster_cidr: Cidr,
    node_bits: u8,
}

impl CidrSet {
    /// Parses `--cluster-cidr` and `--node-cidr-mask-size`.
    pub(crate) fn parse(cidr: &str, node_bits: u8) -> Result<Self, String> {
        let cluster_cidr: Cidr = cidr.parse().map_err(|reason| format!("--cluster-cidr {cidr:?}: {reason}"))?;
        if node_bits < cluster_cidr.bits() || node_bits > 30 || node_bits - cluster_cidr.bits() > 16 {
            return Err(format!("--node-cidr-mask-size {node_bits} does not fit into {cidr}"));
        }
        Ok(Self { cluster_cidr, node_bits })
    }

    fn count(self) -> u32 {
        1 << (self.node_bits - self.cluster_cidr.bits())
    }

    fn range(self, index: u32) -> String {
        let address = u32::from(self.cluster_cidr.first()) + (index << (32 - u32::from(self.node_bits)));
        format!("{}/{}", Ipv4Addr::from(address), self.node_bits)
    }

    /// The indexes of the node CIDRs that a range of any size overlaps.
    fn overlapping_indexes(self, cidr: &str) -> Option<RangeInclusive<usize>> {
        let used = cidr.parse().ok().filter(|used| self.cluster_cidr.overlaps(*used))?;
        let start = u32::from(self.cluster_cidr.first());
        let index = |address: Ipv4Addr| (u32::from(address) - start) >> (32 - u32::from(self.node_bits));
        let (first, last) = (used.first().max(self.cluster_cidr.first()), used.last().min(self.cluster_cidr.last()));
        Some(index(first) as usize..=index(last) as usize)
    }

    /// The first unused range.
    pub(crate) fn first_free<'a>(self, used: impl IntoIterator<Item = &'a str>) -> Option<String> {
        let mut is_used = vec![false; self.count() as usize];
        used.into_iter()
            .filter_map(|cidr| self.overlapping_indexes(cidr))
            .for_each(|indexes| is_used[indexes].fill(true));
        (0..self.count()).find(|index| !is_used[*index as usize]).map(|index| self.range(index))
    }
}

struct Ipam {
    client: Client,
    events: EventRecorder,
    nodes: Store<Node>,
    ranges: CidrSet,
    /// The assignments that the informer has not seen yet.
    assigned: Mutex<BTreeMap<String, String>>,
}

/// Builds the controller and its reconciler.
pub(crate) fn controller(cluster: &Cluster, ranges: CidrSet) -> (Controller, Arc<dyn Reconciler>) {
    let nodes = cluster.nodes();
    let controller = cluster.leader_controller(NAME).watch(&nodes, |node| vec![node.key()]);
    let reconciler = Ipam {
        client: cluster.client.clone(),
        events: cluster.event_recorder("cidrAllocator"),
        nodes: nodes.store(),
        ranges,
        assigned: Mutex::default(),
    };
    (controller, Arc::new(reconciler))
}

fn pod_cidr(node: &Node) -> Option<&str> {
    node.spec.as_ref()?.pod_cidr.as_deref().filter(|c| !c.is_empty())
}

#[async_trait::async_trait]
impl Reconciler for Ipam {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        let node = self.nodes.get(key).filter(|n| !n.is_deleting() && pod_cidr(n).is_none());
        let Some(node) = node else {
            self.assigned.lock().remove(&key.name);
            return Ok(Action::Done);
        };
        let Some(range) = self.allocate(&key.name) else {
            record_status_event(&self.events, &node, "CIDRNotAvailable");
            return Err(ReconcileError::other("no Pod CIDR is available"));
        };
        let patch = json!({
            "metadata": {"uid": node.uid(), "resourceVersion": node.metadata.resource_version},
            "spec": {"podCIDR": range, "podCIDRs": [range]},
        });
        match self.client.api::<Node>().patch(&key.name, &PatchParams::default(), &Patch::Merge(patch)).await {
            Ok(_) => Ok(Action::Done),
            Err(error) => {
                if !error.is_conflict() && !error.is_outcome_unknown() {
                    record_status_event(&self.events, &node, "CIDRAssignmentFailed");
                }
                Err(error.into())
            }
        }
    }
}

impl Ipam {
    fn allocate(&self, name: &str) -> Option<String> {
        allocate(self.ranges, &self.nodes.list(), &mut self.assigned.lock(), name)
    }
}

/// The range that is already assigned to this node, or else a free one.
fn allocate(
    ranges: CidrSet,
    nodes: &[Arc<Node>],
    assigned: &mut BTreeMap<String, String>,
    name: &str,
) -> Option<String> {
    // This worker may have missed the deletion of a node, or another worker's assignment.
    let unassigned = nodes.iter().filter(|n| pod_cidr(n).is_none()).filter_map(|n| n.metadata.name.as_deref());
    let unassigned: HashSet<&str> = unassigned.collect();
    assigned.retain(|node, _| unassigned.contains(node.as_str()));
    let in_use = || nodes.iter().filter_map(|n| pod_cidr(n));
    // Another worker may have assigned it to another node while this worker was not the leader.
    if let Some(range) = assigned.get(name).filter(|range| !in_use().any(|used| used == *range)) {
        return Some(range.clone());
    }
    let range = ranges.first_free(in_use().chain(assigned.values().map(String::as_str)))?;
    assigned.insert(name.to_owned(), range.clone());
    Some(range)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_allocated_in_order_and_once() {
        let ranges = CidrSet::parse("10.244.0.0/16", 24).unwrap();
        assert_eq!(ranges.first_free([]).unwrap(), "10.244.0.0/24");
        assert_eq!(ranges.first_free(["10.244.0.0/24", "10.244.2.0/24"]).unwrap(), "10.244.1.0/24");
        assert_eq!(ranges.first_free(["10.244.0.0/23", "192.168.0.0/24"]).unwrap(), "10.244.2.0/24");
        assert_eq!(ranges.first_free(["10.0.0.0/8"]), None);
    }

    #[test]
    fn a_small_range_is_exhausted() {
        let ranges = CidrSet::parse("10.1.0.0/25", 26).unwrap();
        assert_eq!(ranges.first_free(["10.1.0.0/26"]).unwrap(), "10.1.0.64/26");
        assert_eq!(ranges.first_free(["10.1.0.0/26", "10.1.0.64/26"]), None);
    }

    #[test]
    fn the_range_of_a_deleted_node_is_released() {
        let node = |name: &str, range: Option<&str>| -> Arc<Node> {
            Arc::new(serde_json::from_value(json!({"metadata": {"name": name}, "spec": {"podCIDR": range}})).unwrap())
        };
        let (ranges, mut assigned) = (CidrSet::parse("10.1.0.0/24", 25).unwrap(), BTreeMap::new());
        let mut allocate = |nodes: &[Arc<Node>], name: &str| allocate(ranges, nodes, &mut assigned, name);
        let (first, second) = ("10.1.0.0/25", "10.1.0.128/25");
        assert_eq!(allocate(&[node("a", None), node("b", None)], "a").as_deref(), Some(first));
        assert_eq!(
            allocate(&[node("a", None), node("b", None)], "a").as_deref(),
            Some(first),
            "the assignment is stable"
        );
        assert_eq!(allocate(&[node("a", None), node("b", None)], "b").as_deref(), Some(second));
        assert_eq!(allocate(&[node("a", None), node("b", None), node("c", None)], "c"), None);
        // Another worker handled the deletion of "a".
        assert_eq!(allocate(&[node("b", Some(second)), node("c", None)], "c").as_deref(), Some(first));
    }

    #[test]
    fn parse_errors_name_the_flag() {
        assert!(CidrSet::parse("10.244.0.0", 24).unwrap_err().contains("--cluster-cidr"));
        assert!(CidrSet::parse("10.244.0.0/25", 24).unwrap_err().contains("--node-cidr-mask-size"));
    }
}
