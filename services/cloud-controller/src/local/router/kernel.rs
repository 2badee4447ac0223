//! Programs the routes of load balancers. Each function is idempotent.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;

use ipnet::IpNet;
use trireme_netlink::{Netlink, Route, Rule};

use crate::address_pool::AddressPool;

/// Marks the load balancers' routes. No routing daemon uses this number.
const PROTOCOL: u8 = 118;
/// The routing table that ARP requests are looked up in, and the priority of its rule.
const ARP_TABLE: u8 = 118;
const MAIN_TABLE: u8 = 254;
/// TCP, UDP and SCTP.
const IP_PROTOCOLS: [u8; 3] = [6, 17, 132];

/// The next hops of each address.
pub(super) type Routes = BTreeMap<IpAddr, BTreeSet<IpAddr>>;

/// The pool's addresses that have a route.
pub(super) fn routed(pool: AddressPool) -> io::Result<Vec<IpAddr>> {
    let routes = Netlink::open()?.routes()?.into_iter();
    let own = routes.filter(|route| route.protocol == PROTOCOL && pool.contains(route.destination.addr()));
    Ok(own.map(|route| route.destination.addr()).collect())
}

/// The addresses whose route differs, with their new next hops. One without any is to be withdrawn.
fn changes(current: &Routes, desired: &Routes) -> Routes {
    let removed = current.keys().filter(|address| !desired.contains_key(address));
    let changed = desired.iter().filter(|(address, nodes)| current.get(address) != Some(nodes));
    let changed = changed.map(|(address, nodes)| (*address, nodes.clone()));
    removed.map(|address| (*address, BTreeSet::new())).chain(changed).collect()
}

/// Turns `current` into `desired`. With an interface, each routed address also has a proxy ARP entry.
pub(super) fn update(current: &Routes, desired: &Routes, interface: Option<&str>) -> io::Result<()> {
    let changes = changes(current, desired);
    if changes.is_empty() {
        return Ok(());
    }
    let mut netlink = Netlink::open()?;
    let link = interface.map(|name| netlink.link(name)).transpose()?;
    // IPv6 rejects a local next hop. A node on this host translates the packets before they are routed.
    let mut local = BTreeSet::from_iter(netlink.addresses()?.iter().map(|own| own.network.addr()));
    local.retain(IpAddr::is_ipv6);
    for (address, nodes) in changes {
        let route = Route::new(address.into(), nodes.difference(&local).copied()).with_protocol(PROTOCOL);
        if route.gateways.is_empty() {
            netlink.delete_route(&route)?;
            link.iter().try_for_each(|link| netlink.delete_proxy(link.index, address))?;
        } else {
            netlink.replace_route(&route)?;
            link.iter().try_for_each(|link| netlink.add_proxy(link.index, address))?;
        }
    }
    Ok(())
}

/// Makes proxy ARP work although the nodes are on the requester's own network.
///
/// Linux answers only for an address that it would route out of another interface. The lookup for an ARP request has no
/// IP protocol, so rules send real traffic to the main table and everything else to a route through `lo`.
pub(super) fn set_up_proxy_arp(pool: IpNet, interface: &str) -> io::Result<()> {
    let mut netlink = Netlink::open()?;
    let (link, loopback) = (netlink.link(interface)?, netlink.link("lo")?);
    netlink.disable_proxy_arp_delay(link.index)?;
    let mut elsewhere = Route::new(pool, []).with_link(loopback.index);
    elsewhere.table = ARP_TABLE;
    netlink.replace_route(&elsewhere)?;
    for protocol in IP_PROTOCOLS {
        let mut traffic = Rule::new(u32::from(ARP_TABLE) - 1, pool, MAIN_TABLE);
        traffic.ip_protocol = Some(protocol);
        netlink.add_rule(&traffic)?;
    }
    let mut requests = Rule::new(ARP_TABLE.into(), pool, ARP_TABLE);
    requests.input = Some(link.name);
    netlink.add_rule(&requests)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn routes(entries: &[(u8, &[u8])]) -> Routes {
        let nodes = |nodes: &[u8]| nodes.iter().map(|last| IpAddr::from([10, 0, 0, *last])).collect();
        entries.iter().map(|(last, next_hops)| (IpAddr::from([10, 0, 1, *last]), nodes(next_hops))).collect()
    }

    #[test]
    fn only_differences_are_written() {
        let current = routes(&[(1, &[1]), (2, &[1]), (3, &[1])]);
        let desired = routes(&[(1, &[1]), (2, &[1, 2])]);
        assert_eq!(changes(&current, &desired), routes(&[(2, &[1, 2]), (3, &[])]));
        assert!(changes(&desired, &desired).is_empty());
    }
}
