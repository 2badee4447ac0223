//! Maintains the node's VXLAN devices, with their routes, neighbours and forwarding entries.
//!
//! A device's MAC address is derived from its node's address, so nodes exchange nothing and nothing is flooded or
//! learned.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;
use sha2::{Digest as _, Sha256};
use trireme_netlink::{Mac, Neighbor, NeighborTable, Netlink, Route, Vxlan};

use crate::family::Family;
use crate::overlay::{Tunnel, VXLAN_ID, VXLAN_PORT};
use crate::plan::Settings;
use crate::{Error, routes};

const ETHERNET_MTU: u32 = 1500;
/// The kernel's limit on an interface's name.
const MAX_NAME_LEN: usize = 15;

/// The name of an underlay's device: `trx` or `trx6`, followed by `-INSTANCE` if there is one.
pub(crate) fn device_name(settings: &Settings, underlay: Family) -> String {
    settings.name.replacen("trireme", underlay.select("trx", "trx6"), 1).chars().take(MAX_NAME_LEN).collect()
}

/// The largest packet that fits into the tunnel.
pub(crate) fn mtu(tunnel: &Tunnel) -> Result<u32, Error> {
    // The outer IP, UDP and VXLAN headers, and the inner Ethernet header.
    let overhead = tunnel.underlay().select(50, 70);
    Ok(routes::interface_mtu(tunnel.endpoint)?.unwrap_or(ETHERNET_MTU).saturating_sub(overhead))
}

/// Removes the routes that a device no longer carries, or the device if there is no tunnel. Returns whether anything
/// changed.
pub(crate) fn prune(device: &str, tunnel: Option<&Tunnel>) -> Result<bool, Error> {
    let Some(tunnel) = tunnel else { return routes::delete_link(device) };
    routes::with_netlink(|netlink| {
        let Some(link) = netlink.find_link(device)? else { return Ok(false) };
        let is_stale =
            |route: &Route| is_peer_route(route, link.index) && !tunnel.routes.contains_key(&route.destination);
        routes::replace(netlink, is_stale, std::iter::empty())
    })
}

/// The kernel's own routes on the device have no gateway.
fn is_peer_route(route: &Route, link: u32) -> bool {
    route.link == Some(link) && !route.gateways.is_empty()
}

/// Returns whether anything changed.
pub(crate) fn apply(device: &str, tunnel: &Tunnel, mtu: u32) -> Result<bool, Error> {
    // Behind one-to-one NAT the endpoint is not a local address, and the kernel chooses the source.
    let source = match routes::interface_mtu(tunnel.endpoint)? {
        Some(_) => tunnel.endpoint,
        None => tunnel.underlay().select(Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()),
    };
    routes::with_netlink(|netlink| {
        let created = ensure_device(netlink, device, tunnel, source, mtu)?;
        let link = netlink.link(device)?.index;
        let peers = tunnel.peers().into_iter().map(|peer| (peer, mac(peer)));
        let forwarding = replace_neighbors(netlink, NeighborTable::Forwarding, link, &peers.collect());
        let hops = tunnel.routes.iter().map(|(range, peer)| (next_hop(*range, *peer), mac(*peer)));
        let neighbors = replace_neighbors(netlink, NeighborTable::Neighbors, link, &hops.collect());
        let desired = tunnel.routes.iter().map(|(range, peer)| {
            let mut route = Route::new(*range, [next_hop(*range, *peer)]).with_link(link);
            route.is_onlink = range.addr().is_ipv4();
            route
        });
        let routes = routes::replace(netlink, |route| is_peer_route(route, link), desired);
        Ok(created | forwarding? | neighbors? | routes?)
    })
}

/// Creates the device, or recreates one that differs.
fn ensure_device(netlink: &mut Netlink, device: &str, tunnel: &Tunnel, source: IpAddr, mtu: u32) -> io::Result<bool> {
    let mac = mac(tunnel.endpoint);
    if let Some(link) = netlink.find_link(device)? {
        let current = netlink.addresses()?;
        let has = |address: &IpAddr| current.iter().any(|it| it.link == link.index && it.network.addr() == *address);
        if link.is_up && link.mac == Some(mac) && link.mtu == mtu && tunnel.addresses.iter().all(has) {
            return Ok(false);
        }
        netlink.delete_link(device)?;
    }
    netlink.add_vxlan(device, mac, mtu, Vxlan { id: VXLAN_ID, port: VXLAN_PORT, local: source })?;
    let link = netlink.link(device)?.index;
    tunnel.addresses.iter().try_for_each(|address| netlink.add_address(link, (*address).into()))?;
    netlink.set_up(device, true).map(|()| true)
}

/// The MAC address of the device whose endpoint has this address.
fn mac(endpoint: IpAddr) -> Mac {
    match endpoint {
        IpAddr::V4(address) => {
            let [a, b, c, d] = address.octets();
            [0x02, 0x75, a, b, c, d]
        }
        IpAddr::V6(address) => {
            let hash = Sha256::digest(address.octets());
            [0x06, hash[0], hash[1], hash[2], hash[3], hash[4]]
        }
    }
}

/// The gateway of a route through the tunnel. It only selects the neighbor entry with the peer's MAC address.
fn next_hop(range: IpNet, peer: IpAddr) -> IpAddr {
    match (range, peer) {
        (IpNet::V4(_), IpAddr::V4(_)) => peer,
        (IpNet::V4(_), IpAddr::V6(_)) => range.network(),
        // The kernel rejects a global gateway that another interface has a route to.
        (IpNet::V6(_), _) => {
            let [a, b, c, d, e, f] = mac(peer);
            [0xfe, 0x80, 0, 0, 0, 0, 0, 0, 0, 0, a, b, c, d, e, f].into()
        }
    }
}

/// Makes a device's entries equal to `desired`, and returns whether any changed. All are attempted, even if one fails.
fn replace_neighbors(
    netlink: &mut Netlink,
    table: NeighborTable,
    link: u32,
    desired: &BTreeSet<Neighbor>,
) -> io::Result<bool> {
    let current: BTreeSet<Neighbor> = netlink.neighbors(table, link)?.into_iter().collect();
    let mut outcome = Ok(current != *desired);
    for neighbor in current.difference(desired) {
        outcome = netlink.delete_neighbor(table, link, *neighbor).and(outcome);
    }
    for neighbor in desired.difference(&current) {
        outcome = netlink.add_neighbor(table, link, *neighbor).and(outcome);
    }
    outcome
}
