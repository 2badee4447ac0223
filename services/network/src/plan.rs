//! The pure planner: from the cluster's Nodes to this node's desired network.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use ipnet::IpNet;
use k8s_openapi::api::core::v1::Node;
use serde_json::{Value, json};
use trireme_machinery::cidr;

use crate::family::Family;

/// The newest version that Debian's plugins and containerd 1.6 support.
const CNI_VERSION: &str = "1.0.0";

/// The agent's configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Settings {
    /// Name of the network and of the rules' table.
    pub(crate) name: String,
    /// Name of the bridge.
    pub(crate) bridge: String,
    /// The cluster CIDR of each family that the agent may serve; empty if they are unknown.
    pub(crate) cluster_cidrs: Vec<IpNet>,
    /// Where host-local records the allocated addresses.
    pub(crate) ipam_dir: PathBuf,
    /// This node.
    pub(crate) node_name: String,
}

/// This node's desired network in one IP family.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FamilyPlan {
    pub(crate) pod_cidr: IpNet,
    /// The cluster CIDR, if it is known.
    pub(crate) cluster_cidr: Option<IpNet>,
    /// This node's own IP address, if it has one.
    pub(crate) node_ip: Option<IpAddr>,
    /// The other nodes' Pod CIDRs, with their next hops.
    pub(crate) routes: BTreeMap<IpNet, IpAddr>,
    /// Nodes whose Pod CIDR is rejected, with the reason.
    pub(crate) refused: BTreeMap<String, String>,
    /// The nftables table, as one transaction.
    pub(crate) rules: String,
}

impl FamilyPlan {
    pub(crate) fn family(&self) -> Family {
        Family::of(self.pod_cidr.addr())
    }
}

/// Plans each family of this node's Pod CIDRs, in their order; `None` while it has none, or an invalid one. If there
/// are cluster CIDRs, only their families are planned.
pub(crate) fn plan_families(nodes: &[Arc<Node>], settings: &Settings) -> Option<Vec<FamilyPlan>> {
    let cluster_cidrs = &settings.cluster_cidrs;
    let local_node = nodes.iter().find(|node| name(node) == settings.node_name)?;
    let mut plans: Vec<FamilyPlan> = Vec::new();
    for family in pod_cidrs(local_node).map(|range| Family::of(range.addr())) {
        let cluster_cidr = cluster_cidrs.iter().copied().find(|range| family.has(range.addr()));
        if (cluster_cidr.is_some() || cluster_cidrs.is_empty()) && plans.iter().all(|plan| plan.family() != family) {
            match plan_family(nodes, settings, family, cluster_cidr) {
                // Nobody has asked for IPv6, so it must not cost the node its IPv4.
                None if cluster_cidrs.is_empty() && family == Family::Ipv6 => {}
                plan => plans.push(plan?),
            }
        }
    }
    if let (Some(range), []) = (pod_cidrs(local_node).next(), plans.as_slice()) {
        tracing::warn!(%range, "invalid Pod CIDR for this node: --cluster-cidr has no range of its IP family");
    }
    (!plans.is_empty()).then_some(plans)
}

/// Plans one family; `None` while the node has no valid Pod CIDR of it.
///
/// A node can set its own Pod CIDR when it registers, so each one is validated. A CIDR outside the cluster's, or one
/// that is already in use, would divert other traffic to that node.
fn plan_family(
    nodes: &[Arc<Node>],
    settings: &Settings,
    family: Family,
    cluster_cidr: Option<IpNet>,
) -> Option<FamilyPlan> {
    let pod_cidr_of = |node: &Node| pod_cidrs(node).find(|range| family.has(range.addr()));
    let local_node = nodes.iter().find(|node| name(node) == settings.node_name)?;
    let pod_cidr = pod_cidr_of(local_node)?;
    let addresses: Vec<IpAddr> = nodes.iter().filter_map(|node| internal_ip(node, family)).collect();
    if let Some(reason) = cidr_error(pod_cidr, &addresses, cluster_cidr) {
        tracing::warn!(range = %pod_cidr, "invalid Pod CIDR for this node: {reason}");
        return None;
    }
    let (mut routes, mut rejected) = (BTreeMap::new(), BTreeMap::new());
    let mut allocated = vec![(settings.node_name.clone(), pod_cidr)];
    // Of two nodes with overlapping CIDRs, the older one wins.
    let mut others: Vec<&Arc<Node>> = nodes.iter().filter(|node| name(node) != settings.node_name).collect();
    others.sort_by_key(|node| (node.metadata.creation_timestamp.as_ref().map(|at| at.0), name(node).to_owned()));
    for node in others {
        let Some(range) = pod_cidr_of(node) else { continue };
        let overlap = || {
            let conflict = allocated.iter().find(|(_, other)| other.contains(&range) || range.contains(other));
            conflict.map(|(name, other)| format!("{range} overlaps {other} of node {name}"))
        };
        if let Some(reason) = cidr_error(range, &addresses, cluster_cidr).or_else(overlap) {
            rejected.insert(name(node).to_owned(), reason);
            continue;
        }
        allocated.push((name(node).to_owned(), range));
        if let Some(address) = internal_ip(node, family) {
            routes.insert(range, address);
        }
    }
    let rules = rules(pod_cidr, cluster_cidr, &routes, &settings.name);
    Some(FamilyPlan {
        pod_cidr,
        cluster_cidr,
        node_ip: internal_ip(local_node, family),
        routes,
        refused: rejected,
        rules,
    })
}

/// Returns the reason why a range cannot be a Pod CIDR, if there is one.
fn cidr_error(range: IpNet, node_ips: &[IpAddr], cluster_cidr: Option<IpNet>) -> Option<String> {
    match cluster_cidr {
        Some(cluster) if !cluster.contains(&range) => {
            return Some(format!("{range} is not within --cluster-cidr {cluster}"));
        }
        _ => {}
    }
    let node_ip = node_ips.iter().find(|address| range.contains(*address))?;
    Some(format!("{range} contains the node address {node_ip}"))
}

fn name(node: &Node) -> &str {
    node.metadata.name.as_deref().unwrap_or_default()
}

/// The CNI configuration list: a bridge with an address from each of this node's Pod CIDRs, and host ports.
pub(crate) fn conflist(pod_cidrs: &[IpNet], settings: &Settings, mtu: Option<u32>) -> Value {
    let ranges: Vec<Value> = pod_cidrs.iter().map(|range| json!([{ "subnet": range.to_string() }])).collect();
    let mut bridge = json!({
        "type": "bridge",
        "bridge": settings.bridge,
        "isGateway": true,
        "isDefaultGateway": true,
        "forceAddress": true,
        // The agent's rules masquerade instead, since the plugin knows only this node's Pod CIDR.
        "ipMasq": false,
        // Lets a Pod reach itself through its Service.
        "hairpinMode": true,
        "promiscMode": false,
        "ipam": {
            "type": "host-local",
            "dataDir": settings.ipam_dir,
            "ranges": ranges,
        },
    });
    if let Some(mtu) = mtu {
        bridge["mtu"] = json!(mtu);
    }
    json!({
        "cniVersion": CNI_VERSION,
        "name": settings.name,
        "plugins": [
            bridge,
            { "type": "portmap", "snat": true, "capabilities": { "portMappings": true } },
        ],
    })
}

/// Masquerades traffic that leaves the Pod network.
fn rules(pod_cidr: IpNet, cluster_cidr: Option<IpNet>, routes: &BTreeMap<IpNet, IpAddr>, table: &str) -> String {
    let family = Family::of(pod_cidr.addr());
    let (ip, address_type) = (family.nft_keyword(), family.nft_address_type());
    let multicast = family.select("224.0.0.0/4", "ff00::/8");
    let ranges: BTreeSet<IpNet> = match cluster_cidr {
        Some(range) => BTreeSet::from([range]),
        None => routes.keys().copied().chain([pod_cidr]).collect(),
    };
    let pod_cidrs: Vec<String> = ranges.iter().map(ToString::to_string).collect();
    let pod_cidrs = pod_cidrs.join(", ");
    format!(
        "add table {ip} {table}\n\
         delete table {ip} {table}\n\
         add table {ip} {table}\n\
         add set {ip} {table} inside {{ type {address_type} ; flags interval ; elements = {{ {pod_cidrs} }} ; }}\n\
         add chain {ip} {table} postrouting {{ type nat hook postrouting priority 100 ; }}\n\
         add rule {ip} {table} postrouting {ip} saddr {pod_cidr} {ip} daddr != @inside \
         {ip} daddr != {multicast} masquerade\n"
    )
}

/// Parses a CIDR of either family, and clears its host bits.
pub(crate) fn parse_cidr(text: &str) -> Option<IpNet> {
    let (address, bits) = cidr::parse(text)?;
    IpNet::new(address, bits).ok().map(|range| range.trunc())
}

fn pod_cidrs(node: &Node) -> impl Iterator<Item = IpNet> {
    let ranges = node.spec.iter().flat_map(|spec| spec.pod_cidrs.iter().flatten().chain(&spec.pod_cidr));
    ranges.filter_map(|range| parse_cidr(range))
}

pub(crate) fn internal_ip(node: &Node, family: Family) -> Option<IpAddr> {
    let addresses = node.status.as_ref()?.addresses.as_ref()?.iter().filter(|address| address.type_ == "InternalIP");
    addresses.filter_map(|address| address.address.parse().ok()).find(|address| family.has(*address))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(name: &str, range: Option<&str>, address: Option<&str>) -> Arc<Node> {
        let mut value = json!({ "metadata": { "name": name } });
        if let Some(range) = range {
            value["spec"] = json!({ "podCIDR": range, "podCIDRs": [range, "fd00:1::/64"] });
        }
        if let Some(address) = address {
            value["status"] = json!({ "addresses": [{ "type": "InternalIP", "address": address }] });
        }
        Arc::new(serde_json::from_value(value).unwrap())
    }

    fn settings() -> Settings {
        Settings {
            name: "trireme-a".to_owned(),
            bridge: "tri-a".to_owned(),
            cluster_cidrs: Vec::new(),
            ipam_dir: "/var/lib/cni/networks".into(),
            node_name: "n1".to_owned(),
        }
    }

    /// The plan of the first family, which is IPv4.
    fn plan(nodes: &[Arc<Node>], settings: &Settings) -> Option<FamilyPlan> {
        plan_families(nodes, settings)?.into_iter().next()
    }

    #[test]
    fn no_plan_without_a_pod_cidr() {
        assert_eq!(plan(&[], &settings()), None);
        assert_eq!(plan(&[node("n1", None, Some("192.168.7.1"))], &settings()), None);
        assert_eq!(plan(&[node("n2", Some("10.244.1.0/24"), Some("192.168.7.2"))], &settings()), None);
    }

    #[test]
    fn adds_routes_to_other_nodes() {
        let nodes = [
            node("n1", Some("10.244.0.0/24"), Some("192.168.7.1")),
            node("n2", Some("10.244.1.0/24"), Some("192.168.7.2")),
            node("n3", Some("10.244.2.0/24"), None),
            node("n4", None, Some("192.168.7.4")),
        ];
        let planned = plan(&nodes, &settings()).unwrap();
        assert_eq!(planned.pod_cidr.to_string(), "10.244.0.0/24");
        assert_eq!(planned.node_ip, Some([192, 168, 7, 1].into()));
        let routes: Vec<_> = planned.routes.iter().map(|(range, via)| format!("{range} {via}")).collect();
        assert_eq!(routes, ["10.244.1.0/24 192.168.7.2"]);
        assert!(planned.rules.contains("elements = { 10.244.0.0/24, 10.244.1.0/24 }"), "{}", planned.rules);
        let with_cidr = Settings { cluster_cidrs: vec!["10.244.0.0/16".parse().unwrap()], ..settings() };
        assert!(plan(&nodes, &with_cidr).unwrap().rules.contains("elements = { 10.244.0.0/16 }"));
    }

    #[test]
    fn plans_the_nodes_families_that_the_cluster_cidr_has() {
        let families = |cluster_cidrs: &[&str]| {
            let cluster_cidrs = cluster_cidrs.iter().map(|range| range.parse().unwrap()).collect();
            let plans =
                plan_families(&[node("n1", Some("10.244.0.0/24"), None)], &Settings { cluster_cidrs, ..settings() })?;
            Some(plans.iter().map(FamilyPlan::family).collect::<Vec<_>>())
        };
        assert_eq!(families(&[]).unwrap(), Family::ALL);
        assert_eq!(families(&["fd00:1::/56", "10.244.0.0/16"]).unwrap(), Family::ALL);
        assert_eq!(families(&["10.244.0.0/16"]).unwrap(), [Family::Ipv4]);
        assert_eq!(families(&["10.244.0.0/16", "fd00:2::/56"]), None, "the IPv6 CIDR is outside the cluster's");
    }

    #[test]
    fn renders_the_cni_conflist() {
        let planned = plan(&[node("n1", Some("10.244.0.0/24"), None)], &settings()).unwrap();
        let list = conflist(&[planned.pod_cidr], &settings(), Some(1450));
        assert_eq!(list["plugins"][0]["ipam"]["ranges"][0][0]["subnet"], "10.244.0.0/24");
        assert_eq!(list["plugins"][0]["mtu"], 1450);
        assert_eq!(list["plugins"][0]["bridge"], "tri-a");
        assert!(conflist(&[planned.pod_cidr], &settings(), None)["plugins"][0].get("mtu").is_none());
    }

    #[test]
    fn rejects_invalid_and_overlapping_pod_cidrs() {
        let node_created_at = |name: &str, range: &str, address: &str, created: &str| {
            let mut node = (*node(name, Some(range), Some(address))).clone();
            let created = serde_json::from_value(json!(created)).unwrap();
            node.metadata.creation_timestamp = Some(created);
            Arc::new(node)
        };
        let nodes = [
            node_created_at("n1", "10.244.0.0/24", "192.168.7.1", "2026-01-01T00:00:00Z"),
            node_created_at("n9", "10.244.1.0/24", "192.168.7.2", "2026-01-02T00:00:00Z"),
            node_created_at("all", "0.0.0.0/0", "192.168.7.3", "2026-01-03T00:00:00Z"),
            node_created_at("lan", "192.168.7.0/24", "192.168.7.4", "2026-01-03T00:00:00Z"),
            node_created_at("services", "10.96.0.0/16", "192.168.7.5", "2026-01-03T00:00:00Z"),
            node_created_at("ours", "10.244.0.128/25", "192.168.7.6", "2026-01-03T00:00:00Z"),
            node_created_at("a-late", "10.244.1.0/25", "192.168.7.7", "2026-01-03T00:00:00Z"),
        ];
        let with_cidr = Settings { cluster_cidrs: vec!["10.244.0.0/16".parse().unwrap()], ..settings() };
        let planned = plan(&nodes, &with_cidr).unwrap();
        assert_eq!(planned.routes.keys().map(ToString::to_string).collect::<Vec<_>>(), ["10.244.1.0/24"]);
        let rejected: Vec<&str> = planned.refused.keys().map(String::as_str).collect();
        assert_eq!(rejected, ["a-late", "all", "lan", "ours", "services"]);
        assert_eq!(planned.refused["a-late"], "10.244.1.0/25 overlaps 10.244.1.0/24 of node n9");
        // Without a cluster CIDR, only evidently invalid Pod CIDRs are rejected.
        let without_cidr = plan(&nodes, &settings()).unwrap();
        assert_eq!(without_cidr.refused.keys().collect::<Vec<_>>(), ["a-late", "all", "lan", "ours"]);
        assert_eq!(
            plan(&[node("n1", Some("10.96.0.0/24"), None)], &with_cidr),
            None,
            "this node's own CIDR is validated too"
        );
    }
}
