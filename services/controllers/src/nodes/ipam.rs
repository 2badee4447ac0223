//! Allocates a Pod CIDR of each family to each node.

use std::collections::{BTreeMap, HashSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::RangeInclusive;
use std::sync::Arc;

use ipnet::IpNet;
use k8s_openapi::api::core::v1::Node;
use parking_lot::Mutex;
use serde_json::json;
use trireme_client::{
    Action, Client, Controller, EventRecorder, Object, ObjectKey, Patch, PatchParams, ReconcileError, Reconciler, Store,
};

use super::record_status_event;
use crate::cluster::Cluster;

const NAME: &str = "node-ipam";

/// The default of `--node-cidr-mask-size`.
const DEFAULT_BITS_IPV4: u8 = 24;
const DEFAULT_BITS_IPV6: u8 = 64;

/// The mask sizes of a dual-stack cluster.
#[derive(Debug, Clone, Copy, Default, clap::Args)]
pub(crate) struct MaskSizes {
    /// Mask size of each node's IPv4 Pod CIDR [default: --node-cidr-mask-size].
    #[arg(long, value_name = "BITS")]
    node_cidr_mask_size_ipv4: Option<u8>,
    /// Mask size of each node's IPv6 Pod CIDR [default: 64].
    #[arg(long, value_name = "BITS")]
    node_cidr_mask_size_ipv6: Option<u8>,
}

impl MaskSizes {
    /// Parses `--cluster-cidr`. `general` is `--node-cidr-mask-size`, which applies to IPv6 only if that is the only family.
    pub(crate) fn divide(self, cidrs: &str, general: u8) -> Result<Vec<CidrSet>, String> {
        let general_ipv6 = Some(general).filter(|bits| *bits != DEFAULT_BITS_IPV4 && !cidrs.contains(','));
        let ipv6 = self.node_cidr_mask_size_ipv6.or(general_ipv6).unwrap_or(DEFAULT_BITS_IPV6);
        let bits =
            |cidr: &str| if cidr.contains(':') { ipv6 } else { self.node_cidr_mask_size_ipv4.unwrap_or(general) };
        let sets =
            cidrs.split(',').map(|cidr| CidrSet::parse(cidr.trim(), bits(cidr))).collect::<Result<Vec<_>, _>>()?;
        match sets.as_slice() {
            [_] => Ok(sets),
            [a, b] if a.cluster_cidr.addr().is_ipv4() != b.cluster_cidr.addr().is_ipv4() => Ok(sets),
            _ => Err(format!("--cluster-cidr {cidrs:?}: expected one range, or one of each family")),
        }
    }
}

/// A cluster CIDR, divided into node CIDRs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CidrSet {
    cluster_cidr: IpNet,
    node_bits: u8,
}

fn to_number(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_bits().into(),
        IpAddr::V6(address) => address.to_bits(),
    }
}

impl CidrSet {
    fn parse(cidr: &str, node_bits: u8) -> Result<Self, String> {
        let cluster_cidr =
            cidr.parse::<IpNet>().map_err(|reason| format!("--cluster-cidr {cidr:?}: {reason}"))?.trunc();
        let bits = cluster_cidr.prefix_len();
        if node_bits < bits.max(1) || node_bits > cluster_cidr.max_prefix_len() - 2 || node_bits - bits > 16 {
            return Err(format!("--node-cidr-mask-size {node_bits} does not fit into {cidr}"));
        }
        Ok(Self { cluster_cidr, node_bits })
    }

    fn count(self) -> u32 {
        1 << (self.node_bits - self.cluster_cidr.prefix_len())
    }

    fn host_bits(self) -> u8 {
        self.cluster_cidr.max_prefix_len() - self.node_bits
    }

    fn range(self, index: u32) -> String {
        let address: IpAddr = match self.cluster_cidr.addr() {
            IpAddr::V4(first) => Ipv4Addr::from(first.to_bits() + (index << self.host_bits())).into(),
            IpAddr::V6(first) => Ipv6Addr::from(first.to_bits() + (u128::from(index) << self.host_bits())).into(),
        };
        format!("{address}/{}", self.node_bits)
    }

    /// The indexes of the node CIDRs that a range of any size overlaps.
    fn overlapping_indexes(self, cidr: &str) -> Option<RangeInclusive<usize>> {
        let (used, all): (IpNet, _) = (cidr.parse().ok()?, self.cluster_cidr);
        let overlap = if all.contains(&used) { used } else { used.contains(&all).then_some(all)? };
        let index = |address| usize::try_from((to_number(address) - to_number(all.addr())) >> self.host_bits()).ok();
        Some(index(overlap.network())?..=index(overlap.broadcast())?)
    }

    /// The first unused range.
    fn first_free<'a>(self, used: impl IntoIterator<Item = &'a str>) -> Option<String> {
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
    ranges: Vec<CidrSet>,
    /// The assignments that the informer has not seen yet.
    assigned: Mutex<BTreeMap<String, Vec<String>>>,
}

/// Builds the controller and its reconciler.
pub(crate) fn controller(cluster: &Cluster, ranges: Vec<CidrSet>) -> (Controller, Arc<dyn Reconciler>) {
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
        let Some(ranges) = self.allocate(&key.name) else {
            record_status_event(&self.events, &node, "CIDRNotAvailable");
            return Err(ReconcileError::other("no Pod CIDR is available"));
        };
        let patch = json!({
            "metadata": {"uid": node.uid(), "resourceVersion": node.metadata.resource_version},
            "spec": {"podCIDR": ranges.first(), "podCIDRs": ranges},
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
    fn allocate(&self, name: &str) -> Option<Vec<String>> {
        allocate(&self.ranges, &self.nodes.list(), &mut self.assigned.lock(), name)
    }
}

/// The ranges that are already assigned to this node, or else a free one of each family.
fn allocate(
    sets: &[CidrSet],
    nodes: &[Arc<Node>],
    assigned: &mut BTreeMap<String, Vec<String>>,
    name: &str,
) -> Option<Vec<String>> {
    // This worker may have missed the deletion of a node, or another worker's assignment.
    let unassigned = nodes.iter().filter(|n| pod_cidr(n).is_none()).filter_map(|n| n.metadata.name.as_deref());
    let unassigned: HashSet<&str> = unassigned.collect();
    assigned.retain(|node, _| unassigned.contains(node.as_str()));
    let specs = || nodes.iter().flat_map(|node| &node.spec);
    let in_use = || specs().flat_map(|spec| spec.pod_cidrs.iter().flatten().chain(&spec.pod_cidr));
    // Another worker may have assigned one to another node while this worker was not the leader.
    if let Some(ranges) = assigned.get(name).filter(|ranges| !in_use().any(|used| ranges.contains(used))) {
        return Some(ranges.clone());
    }
    let free = |set: &CidrSet| set.first_free(in_use().chain(assigned.values().flatten()).map(String::as_str));
    let ranges: Vec<String> = sets.iter().map(free).collect::<Option<_>>()?;
    assigned.insert(name.to_owned(), ranges.clone());
    Some(ranges)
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
        let mut allocate = |nodes: &[Arc<Node>], name: &str| {
            allocate(&[ranges], nodes, &mut assigned, name).map(|ranges| ranges.concat())
        };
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
    fn a_node_gets_a_range_of_each_family_in_the_order_of_the_flag() {
        let spec = json!({"podCIDR": "fd00::/64", "podCIDRs": ["fd00::/64", "10.1.0.0/24"]});
        let nodes = [Arc::new(serde_json::from_value(json!({"metadata": {"name": "a"}, "spec": spec})).unwrap())];
        let next = |cidrs, general| {
            allocate(&MaskSizes::default().divide(cidrs, general).unwrap(), &nodes, &mut BTreeMap::new(), "b")
        };
        assert_eq!(next("fd00::/56,10.1.0.0/16", 24).unwrap(), ["fd00:0:0:1::/64", "10.1.1.0/24"]);
        assert_eq!(next("fd01::/112", 120).unwrap(), ["fd01::/120"]);
        assert_eq!(next("10.1.0.0/16,fd00::/64", 24), None, "one family is exhausted");
        assert!(MaskSizes::default().divide("10.1.0.0/16,10.2.0.0/16", 24).unwrap_err().contains("each family"));
    }

    #[test]
    fn parse_errors_name_the_flag() {
        assert!(CidrSet::parse("10.244.0.0", 24).unwrap_err().contains("--cluster-cidr"));
        assert!(CidrSet::parse("10.244.0.0/25", 24).unwrap_err().contains("--node-cidr-mask-size"));
    }
}
