//! The `ip` commands that program load balancers. Each is idempotent.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use trireme_machinery::cidr::Cidr;

/// Marks the load balancers' routes. No routing daemon uses this number.
pub(super) const PROTOCOL: u8 = 118;
/// The routing table that ARP requests are looked up in, and the priority of its rule.
const ARP_TABLE: u8 = 118;

/// The next hops of each address.
pub(super) type Routes = BTreeMap<Ipv4Addr, BTreeSet<Ipv4Addr>>;

/// The commands that turn `current` into `desired`. With an interface, each routed address also gets a proxy ARP entry.
pub(super) fn update(current: &Routes, desired: &Routes, interface: Option<&str>) -> Vec<String> {
    let mut commands = Vec::new();
    for address in current.keys().filter(|address| !desired.contains_key(address)) {
        commands.push(format!("route flush exact {address}/32 proto {PROTOCOL}"));
        if let Some(interface) = interface {
            // Deleting an entry that does not exist would fail.
            commands.extend(["replace", "delete"].map(|verb| format!("neigh {verb} proxy {address} dev {interface}")));
        }
    }
    for (address, nodes) in desired.iter().filter(|(address, nodes)| current.get(address) != Some(nodes)) {
        let next_hops: Vec<String> = nodes.iter().map(|node| format!("nexthop via {node}")).collect();
        commands.push(format!("route replace {address}/32 proto {PROTOCOL} {}", next_hops.join(" ")));
        commands.extend(interface.map(|interface| format!("neigh replace proxy {address} dev {interface}")));
    }
    commands
}

/// Prints nothing unless [`arp_setup`] has added its rules.
pub(super) fn show_arp_rule() -> String {
    format!("rule show pref {ARP_TABLE}")
}

/// The commands that make proxy ARP work although the nodes are on the requester's own network.
///
/// Linux answers only for an address that it would route out of another interface. The lookup for an ARP request has no
/// IP protocol, so rules send real traffic to the main table and everything else to a route through `lo`.
pub(super) fn arp_setup(pool: Cidr, interface: &str, has_rules: bool) -> Vec<String> {
    let mut commands = vec![
        format!("ntable change name arp_cache dev {interface} proxy_delay 0"),
        format!("route replace {pool} dev lo table {ARP_TABLE}"),
    ];
    if !has_rules {
        // By number (TCP, UDP, SCTP), because a slim image has no /etc/protocols.
        let traffic = |protocol| format!("rule add pref {} to {pool} ipproto {protocol} lookup main", ARP_TABLE - 1);
        commands.extend([6, 17, 132].map(traffic));
        commands.push(format!("rule add pref {ARP_TABLE} iif {interface} lookup {ARP_TABLE}"));
    }
    commands
}

#[cfg(test)]
mod tests {
    use super::*;

    fn routes(entries: &[(u8, &[u8])]) -> Routes {
        let nodes = |nodes: &[u8]| nodes.iter().map(|last| Ipv4Addr::new(10, 0, 0, *last)).collect();
        entries.iter().map(|(last, next_hops)| (Ipv4Addr::new(10, 0, 1, *last), nodes(next_hops))).collect()
    }

    #[test]
    fn only_differences_are_written() {
        let current = routes(&[(1, &[1]), (2, &[1]), (3, &[1])]);
        let desired = routes(&[(1, &[1]), (2, &[1, 2])]);
        let expected = [
            "route flush exact 10.0.1.3/32 proto 118",
            "route replace 10.0.1.2/32 proto 118 nexthop via 10.0.0.1 nexthop via 10.0.0.2",
        ];
        assert_eq!(update(&current, &desired, None), expected);
        assert!(update(&desired, &desired, Some("eth0")).is_empty());
    }

    #[test]
    fn an_address_is_announced_only_while_it_has_a_route() {
        let (empty, single) = (routes(&[]), routes(&[(1, &[1])]));
        assert_eq!(update(&empty, &single, Some("eth0")).last().unwrap(), "neigh replace proxy 10.0.1.1 dev eth0");
        assert_eq!(update(&single, &empty, Some("eth0")).last().unwrap(), "neigh delete proxy 10.0.1.1 dev eth0");
    }
}
