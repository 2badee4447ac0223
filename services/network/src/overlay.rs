//! Decides how each other node's Pods are reached: by a plain route, or through VXLAN. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Node;
use trireme_machinery::cidr::Cidr;

use crate::plan::{Plan, internal_ip};

/// Marks a Node as the gateway of the /24 that its InternalIP is in. The value is the address at which nodes outside
/// that subnet reach it. Kubelets cannot set labels with this prefix.
pub const GATEWAY_LABEL: &str = "trireme.node-restriction.kubernetes.io/gateway";
pub(crate) const VXLAN_PORT: u16 = 4789;
pub(crate) const VXLAN_ID: u32 = 117;
/// The outer IPv4, UDP and VXLAN headers, and the inner Ethernet header.
pub(crate) const VXLAN_OVERHEAD: u32 = 50;

/// When traffic between nodes is encapsulated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Encapsulation {
    /// Between nodes in different subnets.
    #[default]
    CrossSubnet,
    /// Also within a subnet, for networks that drop packets with Pod addresses.
    Always,
}

/// The routes to other nodes, each with its next hop.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Paths {
    pub(crate) direct: BTreeMap<Cidr, Ipv4Addr>,
    pub(crate) tunnel: Option<Tunnel>,
}

/// The desired VXLAN device.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Tunnel {
    /// The address at which peers reach this node.
    pub(crate) endpoint: Ipv4Addr,
    /// The source of the node's own packets. It is in the Pod CIDR, so that responses return through the tunnel.
    pub(crate) address: Ipv4Addr,
    pub(crate) routes: BTreeMap<Cidr, Ipv4Addr>,
}

/// A node through which a private subnet of nodes is reached, such as that of `trireme up`.
struct Gateway {
    subnet: Cidr,
    private_ip: Ipv4Addr,
    public_ip: Ipv4Addr,
}

impl Gateway {
    fn from_node(node: &Node) -> Option<Self> {
        let public_ip = node.metadata.labels.as_ref()?.get(GATEWAY_LABEL)?.parse().ok()?;
        let private_ip = internal_ip(node)?;
        let [a, b, c, _] = private_ip.octets();
        Some(Self { subnet: format!("{a}.{b}.{c}.0/24").parse().ok()?, private_ip, public_ip })
    }
}

/// Splits the plan's routes. `links` are the subnets that this node reaches without a router.
pub(crate) fn paths(plan: &Plan, nodes: &[Arc<Node>], links: &[Cidr], encapsulation: Encapsulation) -> Paths {
    let Some(node_ip) = plan.node_ip else { return Paths { direct: plan.routes.clone(), tunnel: None } };
    let gateways: Vec<Gateway> = nodes.iter().filter_map(|node| Gateway::from_node(node)).collect();
    let gateway_of = |address| gateways.iter().find(|gateway| gateway.subnet.has(address));
    let local_gateway = gateway_of(node_ip);
    let is_private = |address| local_gateway.is_some_and(|gateway| gateway.subnet.has(address));
    let next_hop = |peer| match local_gateway {
        _ if is_private(peer) => peer,
        Some(gateway) if gateway.private_ip != node_ip => gateway.private_ip,
        _ => gateway_of(peer).map_or(peer, |gateway| gateway.public_ip),
    };
    let is_direct =
        |hop| is_private(hop) || encapsulation == Encapsulation::CrossSubnet && links.iter().any(|link| link.has(hop));
    let subnets = gateways.iter().filter(|gateway| !gateway.subnet.has(node_ip)).map(|g| (g.subnet, g.private_ip));
    let hops = plan.routes.clone().into_iter().chain(subnets).map(|(range, peer)| (range, next_hop(peer)));
    let (direct, routes): (_, BTreeMap<_, _>) = hops.partition(|(_, hop)| is_direct(*hop));
    let endpoint = local_gateway.map_or(node_ip, |gateway| gateway.public_ip);
    Paths { direct, tunnel: (!routes.is_empty()).then(|| Tunnel { endpoint, address: plan.pod_cidr.first(), routes }) }
}

impl Tunnel {
    pub(crate) fn peers(&self) -> BTreeSet<Ipv4Addr> {
        self.routes.values().copied().collect()
    }

    /// Additions to the agent's table. Only peers may send into the tunnel, and only Pod addresses leave through it.
    pub(crate) fn rules(&self, table: &str, device: &str) -> String {
        let peers = self.peers().iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        format!(
            "add rule ip {table} postrouting oifname \"{device}\" ip saddr != @inside masquerade\n\
             add chain ip {table} input {{ type filter hook input priority 0 ; }}\n\
             add rule ip {table} input udp dport {VXLAN_PORT} @th,96,24 {VXLAN_ID} ip saddr != {{ {peers} }} drop\n"
        )
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::plan::{Settings, plan};

    /// A host of `trireme up` with a second node behind it, a machine on its LAN, and one in another subnet.
    const NODES: [(&str, &str); 4] =
        [("host", "10.200.7.1"), ("behind", "10.200.7.3"), ("lan", "192.0.2.9"), ("far", "198.51.100.9")];

    /// The node's routes, as `RANGE via|vxlan HOP`.
    fn routes(name: &str, links: &[&str], encapsulation: Encapsulation) -> Vec<String> {
        let node = |(n, (name, address)): (usize, &(&str, &str))| {
            let labels = if n == 0 { json!({GATEWAY_LABEL: "192.0.2.1"}) } else { json!({}) };
            let node = json!({
                "metadata": {"name": name, "labels": labels},
                "spec": {"podCIDR": format!("10.244.{n}.0/24")},
                "status": {"addresses": [{"type": "InternalIP", "address": address}]},
            });
            Arc::new(serde_json::from_value(node).unwrap())
        };
        let nodes: Vec<_> = NODES.iter().enumerate().map(node).collect();
        let settings = Settings {
            name: "trireme".to_owned(),
            bridge: "trireme".to_owned(),
            cluster_cidr: None,
            ipam_dir: "/".into(),
            node_name: name.to_owned(),
        };
        let links: Vec<Cidr> = links.iter().map(|link| link.parse().unwrap()).collect();
        let paths = paths(&plan(&nodes, &settings).unwrap(), &nodes, &links, encapsulation);
        let direct = paths.direct.iter().map(|(range, hop)| format!("{range} via {hop}"));
        let tunnelled = paths.tunnel.iter().flat_map(|tunnel| &tunnel.routes);
        direct.chain(tunnelled.map(|(range, hop)| format!("{range} vxlan {hop}"))).collect()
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
