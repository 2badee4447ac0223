//! Allocates a Pod CIDR of each family to each node.

use std::collections::{BTreeMap, BTreeSet};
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
/// The index of Nodes by their Pod CIDRs.
pub(crate) const INDEX: &str = "pod-cidr";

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
    fn overlapping_indexes(self, used: IpNet) -> Option<RangeInclusive<usize>> {
        let all = self.cluster_cidr;
        let overlap = if all.contains(&used) { used } else { used.contains(&all).then_some(all)? };
        let index = |address| usize::try_from((to_number(address) - to_number(all.addr())) >> self.host_bits()).ok();
        Some(index(overlap.network())?..=index(overlap.broadcast())?)
    }

    /// The first free range from `start` on, wrapping around, and its index.
    fn find_free(
        self,
        nodes: &Store<Node>,
        start: u32,
        is_assigned: impl Fn(&String) -> bool,
    ) -> Option<(u32, String)> {
        // A range of this size is found by its text. Others are rare: they predate a change of the flags.
        let other_sizes = (0..=self.cluster_cidr.max_prefix_len()).filter(|bits| *bits != self.node_bits);
        let others = other_sizes.flat_map(|bits| nodes.by_index(INDEX, &size_value(self.cluster_cidr, bits)));
        let covered = others.flat_map(|node| Vec::from_iter(pod_cidrs(&node)));
        let covered = Vec::from_iter(covered.filter_map(|used| self.overlapping_indexes(used)));
        let indexes = (0..self.count()).map(|offset| (start + offset) % self.count());
        let uncovered = indexes.filter(|index| !covered.iter().any(|indexes| indexes.contains(&(*index as usize))));
        let mut candidates = uncovered.map(|index| (index, self.range(index)));
        candidates.find(|(_, range)| nodes.count_by_index(INDEX, range) == 0 && !is_assigned(range))
    }
}

fn pod_cidrs(node: &Node) -> impl Iterator<Item = IpNet> {
    let texts = node.spec.iter().flat_map(|spec| spec.pod_cidrs.iter().flatten().chain(&spec.pod_cidr));
    texts.filter_map(|text| text.parse().ok()).map(|range: IpNet| range.trunc())
}

fn size_value(family: IpNet, bits: u8) -> String {
    format!("{bits} of {}", family.max_prefix_len())
}

/// A Node's values in [`INDEX`]: each of its ranges, and the size of each.
pub(crate) fn index_values(node: &Node) -> Vec<String> {
    let values = pod_cidrs(node).flat_map(|range| [range.to_string(), size_value(range, range.prefix_len())]);
    BTreeSet::from_iter(values).into_iter().collect()
}

#[derive(Default)]
struct Allocations {
    /// The assignments that the informer has not seen yet, by node.
    pending: BTreeMap<String, Vec<String>>,
    /// For each family, the index after the last assignment. As upstream, a released range is reused last.
    next: [u32; 2],
}

struct Ipam {
    client: Client,
    events: EventRecorder,
    nodes: Store<Node>,
    ranges: Vec<CidrSet>,
    allocations: Mutex<Allocations>,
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
        allocations: Mutex::default(),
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
            self.allocations.lock().pending.remove(&key.name);
            return Ok(Action::Done);
        };
        let allocated = self.allocations.lock().allocate(&self.ranges, &self.nodes, &key.name);
        let Some(ranges) = allocated else {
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

impl Allocations {
    /// The ranges that are already assigned to this node, or else a free one of each family.
    fn allocate(&mut self, sets: &[CidrSet], nodes: &Store<Node>, name: &str) -> Option<Vec<String>> {
        // This worker may have missed the deletion of a node, or another worker's assignment.
        self.pending
            .retain(|node, _| nodes.get(&ObjectKey::cluster(node)).is_some_and(|node| pod_cidr(&node).is_none()));
        // Another worker may have assigned one to another node while this worker was not the leader.
        let is_unused = |ranges: &&Vec<String>| ranges.iter().all(|range| nodes.count_by_index(INDEX, range) == 0);
        if let Some(ranges) = self.pending.get(name).filter(is_unused) {
            return Some(ranges.clone());
        }
        let is_assigned = |range: &String| self.pending.values().any(|ranges| ranges.contains(range));
        let free = sets.iter().zip(self.next).map(|(set, start)| set.find_free(nodes, start, is_assigned));
        let (indexes, ranges): (Vec<u32>, Vec<String>) = free.collect::<Option<_>>()?;
        self.next.iter_mut().zip(indexes).for_each(|(next, index)| *next = index + 1);
        self.pending.insert(name.to_owned(), ranges.clone());
        Some(ranges)
    }
}

#[cfg(test)]
mod tests {
    use trireme_client::informer::IndexFn;

    use super::*;

    /// Nodes with their comma-separated ranges.
    fn nodes(nodes: &[(&str, &str)]) -> Store<Node> {
        let node = |(name, ranges): &(&str, &str)| {
            let ranges = Vec::from_iter(ranges.split_terminator(','));
            let spec = json!({"podCIDR": ranges.first(), "podCIDRs": ranges});
            serde_json::from_value(json!({"metadata": {"name": name}, "spec": spec})).unwrap()
        };
        let index: IndexFn<Node> = Arc::new(index_values);
        Store::of(vec![(INDEX, index)], nodes.iter().map(node))
    }

    #[test]
    fn a_node_gets_the_first_free_range_of_each_family() {
        for (cidrs, bits, used, expected) in [
            ("10.244.0.0/16", 24, "", Some("10.244.0.0/24")),
            ("10.244.0.0/16", 24, "10.244.0.0/24", Some("10.244.1.0/24")),
            ("10.244.0.0/16", 24, "10.244.0.0/23", Some("10.244.2.0/24")),
            ("10.244.0.0/16", 24, "10.244.0.128/25", Some("10.244.1.0/24")),
            ("10.244.0.0/16", 24, "192.168.0.0/23", Some("10.244.0.0/24")),
            ("10.244.0.0/16", 24, "10.0.0.0/8", None),
            ("fd00::/56,10.1.0.0/16", 24, "fd00:0::/64,10.1.0.0/24", Some("fd00:0:0:1::/64,10.1.1.0/24")),
            ("fd01::/112", 120, "", Some("fd01::/120")),
            ("10.1.0.0/16,fd00::/64", 24, "fd00::/64", None),
        ] {
            let sets = MaskSizes::default().divide(cidrs, bits).unwrap();
            let ranges = Allocations::default().allocate(&sets, &nodes(&[("a", used)]), "b");
            assert_eq!(ranges.map(|ranges| ranges.join(",")).as_deref(), expected, "{cidrs} with {used}");
        }
    }

    #[test]
    fn the_range_of_a_deleted_node_is_released() {
        let (set, mut allocations) = (CidrSet::parse("10.1.0.0/24", 25).unwrap(), Allocations::default());
        let mut allocate = |all: &[(&str, &str)], name: &str| {
            allocations.allocate(&[set], &nodes(all), name).map(|found| found.concat())
        };
        let (first, second, new) = ("10.1.0.0/25", "10.1.0.128/25", [("a", ""), ("b", ""), ("c", "")]);
        assert_eq!(allocate(&new, "a").as_deref(), Some(first));
        assert_eq!(allocate(&new, "a").as_deref(), Some(first), "the assignment is stable");
        assert_eq!(allocate(&new, "b").as_deref(), Some(second));
        assert_eq!(allocate(&new, "c"), None);
        // Another worker handled the deletion of "a".
        assert_eq!(allocate(&[("b", second), ("c", "")], "c").as_deref(), Some(first));
    }

    #[test]
    fn parse_errors_name_the_flag() {
        assert!(CidrSet::parse("10.244.0.0", 24).unwrap_err().contains("--cluster-cidr"));
        assert!(CidrSet::parse("10.244.0.0/25", 24).unwrap_err().contains("--node-cidr-mask-size"));
        assert!(MaskSizes::default().divide("10.1.0.0/16,10.2.0.0/16", 24).unwrap_err().contains("each family"));
    }
}
