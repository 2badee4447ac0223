//! Decides how each other node's Pods are reached: by a plain route, or through VXLAN. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;
use k8s_openapi::api::core::v1::Node;
use trireme_machinery::cidr::GATEWAY_LABEL;

use crate::family::Family;
use crate::plan::{FamilyPlan, internal_ip};

pub(crate) const VXLAN_PORT: u16 = 4789;
pub(crate) const VXLAN_ID: u32 = 117;

/// When traffic between nodes is encapsulated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Encapsulation {
    /// Between nodes in different subnets.
    #[default]
    CrossSubnet,
    /// Also within a subnet, for networks that drop packets with Pod addresses.
    Always,
}

/// The routes to other nodes, each with its next hop.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Paths {
    pub(crate) direct: BTreeMap<IpNet, IpAddr>,
    pub(crate) tunnels: Vec<Tunnel>,
}

/// The desired VXLAN device of one underlay family. It carries the other family too where a gateway requires that.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Tunnel {
    /// The address at which peers reach this node.
    pub(crate) endpoint: IpAddr,
    /// The sources of the node's own packets. They are in the Pod CIDRs, so that responses return through the tunnel.
    pub(crate) addresses: Vec<IpAddr>,
    pub(crate) routes: BTreeMap<IpNet, IpAddr>,
}

/// A node through which a private subnet of nodes is reached, such as that of `trireme up`.
struct Gateway {
    subnet: IpNet,
    private_ip: IpAddr,
    public_ip: IpAddr,
}

impl Gateway {
    fn from_node(node: &Node, family: Family) -> Option<Self> {
        let public_ip = node.metadata.labels.as_ref()?.get(GATEWAY_LABEL)?.replace('-', ":").parse().ok()?;
        let private_ip = internal_ip(node, family)?;
        Some(Self { subnet: IpNet::new(private_ip, family.select(24, 64)).ok()?.trunc(), private_ip, public_ip })
    }
}

/// Splits the plans' routes. `links` are the subnets that this node reaches without a router.
pub(crate) fn paths(plans: &[FamilyPlan], nodes: &[Arc<Node>], links: &[IpNet], encapsulation: Encapsulation) -> Paths {
    let (mut direct, mut tunnelled, mut endpoints) = (BTreeMap::new(), Vec::new(), Vec::new());
    for plan in plans {
        let Some(node_ip) = plan.node_ip else {
            direct.extend(&plan.routes);
            continue;
        };
        let family = plan.family();
        let is_usable = |gateway: &Gateway| plans.iter().any(|plan| plan.family().has(gateway.public_ip));
        let gateways: Vec<_> =
            nodes.iter().filter_map(|node| Gateway::from_node(node, family)).filter(is_usable).collect();
        let gateway_of = |address: IpAddr| gateways.iter().find(|gateway| gateway.subnet.contains(&address));
        let local_gateway = gateway_of(node_ip);
        let is_private = |address: IpAddr| local_gateway.is_some_and(|gateway| gateway.subnet.contains(&address));
        let next_hop = |peer| match (local_gateway, gateway_of(peer)) {
            _ if is_private(peer) => peer,
            (Some(local), _) if local.private_ip != node_ip => local.private_ip,
            (_, Some(remote)) => remote.public_ip,
            // The peer knows this node only by its public address.
            (Some(local), None) => address_in(Family::of(local.public_ip), peer, nodes),
            (None, None) => peer,
        };
        let is_on_link = |hop: IpAddr| family.has(hop) && links.iter().any(|link| link.contains(&hop));
        let subnets = gateways.iter().filter(|g| !g.subnet.contains(&node_ip)).map(|g| (g.subnet, g.private_ip));
        for (range, peer) in plan.routes.clone().into_iter().chain(subnets) {
            let hop = next_hop(peer);
            if is_private(hop) || encapsulation == Encapsulation::CrossSubnet && is_on_link(hop) {
                direct.insert(range, hop);
            } else {
                tunnelled.push((range, hop));
            }
        }
        endpoints.push(local_gateway.map(|gateway| gateway.public_ip).filter(|ip| family.has(*ip)).unwrap_or(node_ip));
    }
    let tunnels = endpoints.into_iter().filter_map(|endpoint| Tunnel::new(endpoint, &tunnelled, plans));
    Paths { direct, tunnels: tunnels.collect() }
}

/// The address of this family of the node that has `address`, or else `address`.
fn address_in(family: Family, address: IpAddr, nodes: &[Arc<Node>]) -> IpAddr {
    if family.has(address) {
        return address;
    }
    let node = nodes.iter().find(|node| internal_ip(node, Family::of(address)) == Some(address));
    node.and_then(|node| internal_ip(node, family)).unwrap_or(address)
}

impl Tunnel {
    /// The tunnel for those of `routes` whose peers are of the endpoint's family, if there are any.
    fn new(endpoint: IpAddr, routes: &[(IpNet, IpAddr)], plans: &[FamilyPlan]) -> Option<Self> {
        let routes: BTreeMap<_, _> =
            routes.iter().copied().filter(|(_, peer)| Family::of(endpoint).has(*peer)).collect();
        let carried = plans.iter().filter(|plan| routes.keys().any(|range| plan.family().has(range.addr())));
        // The first address of an IPv6 subnet is its routers' anycast address, so the bridge's is used.
        let address = |plan: &FamilyPlan| match plan.pod_cidr.network() {
            IpAddr::V6(network) => IpAddr::V6((network.to_bits() | 1).into()),
            network => network,
        };
        let addresses = carried.map(address).collect();
        (!routes.is_empty()).then_some(Self { endpoint, addresses, routes })
    }

    /// The family of the outer packets.
    pub(crate) fn underlay(&self) -> Family {
        Family::of(self.endpoint)
    }

    pub(crate) fn peers(&self) -> BTreeSet<IpAddr> {
        self.routes.values().copied().collect()
    }

    /// Additions to the agent's table of one family. Only peers may send into the tunnel, and only Pod addresses leave
    /// through it.
    pub(crate) fn rules(&self, family: Family, table: &str, device: &str) -> String {
        let ip = family.nft_keyword();
        let mut rules = String::new();
        if self.addresses.iter().any(|address| family.has(*address)) {
            rules +=
                &format!("add rule {ip} {table} postrouting oifname \"{device}\" {ip} saddr != @inside masquerade\n");
        }
        if self.underlay() == family {
            let peers = self.peers().iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
            rules += &format!(
                "add chain {ip} {table} input {{ type filter hook input priority 0 ; }}\n\
                 add rule {ip} {table} input udp dport {VXLAN_PORT} @th,96,24 {VXLAN_ID} \
                 {ip} saddr != {{ {peers} }} drop\n"
            );
        }
        rules
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::plan::{Settings, plan_families};

    /// A host of `trireme up` with a second node behind it, a machine on its LAN, and one in another subnet.
    const NODES: [(&str, &str); 4] =
        [("host", "10.200.7.1"), ("behind", "10.200.7.3"), ("lan", "192.0.2.9"), ("far", "198.51.100.9")];

    fn routes(name: &str, links: &[&str], encapsulation: Encapsulation) -> Vec<String> {
        family_routes(Family::Ipv4, name, links, encapsulation)
    }

    /// The node's routes of one family, as `RANGE via|vxlan HOP`.
    fn family_routes(family: Family, name: &str, links: &[&str], encapsulation: Encapsulation) -> Vec<String> {
        let node = |(n, (name, address)): (usize, &(&str, &str))| {
            let labels = if n == 0 { json!({GATEWAY_LABEL: "192.0.2.1"}) } else { json!({}) };
            let ipv6 = ["fd07::1", "fd07::3", "2001:db8:1::9", "2001:db8:2::9"][n];
            let addresses = [*address, ipv6].map(|address| json!({"type": "InternalIP", "address": address}));
            let node = json!({
                "metadata": {"name": name, "labels": labels},
                "spec": {"podCIDRs": [format!("10.244.{n}.0/24"), format!("fd0{n}::/64")]},
                "status": {"addresses": addresses},
            });
            Arc::new(serde_json::from_value(node).unwrap())
        };
        let nodes: Vec<_> = NODES.iter().enumerate().map(node).collect();
        let settings = Settings {
            name: "trireme".to_owned(),
            bridge: "trireme".to_owned(),
            cluster_cidrs: Vec::new(),
            ipam_dir: "/".into(),
            node_name: name.to_owned(),
        };
        let links: Vec<IpNet> = links.iter().map(|link| link.parse().unwrap()).collect();
        let paths = paths(&plan_families(&nodes, &settings).unwrap(), &nodes, &links, encapsulation);
        let direct = paths.direct.iter().map(|route| (route, "via"));
        let tunnelled = paths.tunnels.iter().flat_map(|tunnel| &tunnel.routes).map(|route| (route, "vxlan"));
        let routes = direct.chain(tunnelled).filter(|((range, _), _)| family.has(range.addr()));
        routes.map(|((range, hop), kind)| format!("{range} {kind} {hop}")).collect()
    }

    #[test]
    fn only_nodes_in_other_subnets_are_tunnelled() {
        assert_eq!(
            routes("host", &["10.200.7.0/24", "192.0.2.0/24"], Encapsulation::CrossSubnet),
            ["10.244.1.0/24 via 10.200.7.3", "10.244.2.0/24 via 192.0.2.9", "10.244.3.0/24 vxlan 198.51.100.9"]
        );
        assert_eq!(
            routes("host", &["10.200.7.0/24", "192.0.2.0/24"], Encapsulation::Always),
            ["10.244.1.0/24 via 10.200.7.3", "10.244.2.0/24 vxlan 192.0.2.9", "10.244.3.0/24 vxlan 198.51.100.9"]
        );
    }

    #[test]
    fn ipv6_passes_an_ipv4_gateway_in_its_tunnel() {
        let routes = |name| family_routes(Family::Ipv6, name, &["192.0.2.0/24"], Encapsulation::CrossSubnet);
        assert_eq!(
            routes("host"),
            ["fd01::/64 via fd07::3", "fd02::/64 vxlan 192.0.2.9", "fd03::/64 vxlan 198.51.100.9"]
        );
        assert_eq!(routes("behind"), ["fd00::/64 via fd07::1", "fd02::/64 via fd07::1", "fd03::/64 via fd07::1"]);
        let through_gateway = ["fd00::/64 vxlan 192.0.2.1", "fd01::/64 vxlan 192.0.2.1", "fd07::/64 vxlan 192.0.2.1"];
        assert_eq!(routes("lan"), [&through_gateway[..], &["fd03::/64 vxlan 2001:db8:2::9"]].concat());
    }

    #[test]
    fn a_private_subnet_is_entered_and_left_through_its_gateway() {
        assert_eq!(
            routes("behind", &["10.200.7.0/24"], Encapsulation::Always),
            ["10.244.0.0/24 via 10.200.7.1", "10.244.2.0/24 via 10.200.7.1", "10.244.3.0/24 via 10.200.7.1"]
        );
        assert_eq!(
            routes("lan", &["192.0.2.0/24"], Encapsulation::CrossSubnet),
            [
                "10.200.7.0/24 via 192.0.2.1",
                "10.244.0.0/24 via 192.0.2.1",
                "10.244.1.0/24 via 192.0.2.1",
                "10.244.3.0/24 vxlan 198.51.100.9"
            ]
        );
    }
}
