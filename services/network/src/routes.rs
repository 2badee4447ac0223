//! Reads the node's interfaces, and changes its routes, through netlink.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;

use ipnet::IpNet;
use trireme_netlink::{Netlink, Route};

use crate::Error;
use crate::family::Family;

/// Identifies the agent's routes. No routing daemon uses this number.
const ROUTE_PROTOCOL: u8 = 117;

/// Runs `work` on a connection in this thread's network namespace.
pub(crate) fn with_netlink<T>(work: impl FnOnce(&mut Netlink) -> io::Result<T>) -> Result<T, Error> {
    let result = Netlink::open().and_then(|mut netlink| work(&mut netlink));
    result.map_err(|error| Error::Failed { command: "netlink".to_owned(), reason: error.to_string() })
}

/// Makes the agent's routes of these families equal to `desired`, and returns whether any changed.
pub(crate) fn set_direct(families: &[Family], desired: &BTreeMap<IpNet, IpAddr>) -> Result<bool, Error> {
    let route = |(range, via): (&IpNet, &IpAddr)| Route::new(*range, [*via]).with_protocol(ROUTE_PROTOCOL);
    let is_own =
        |route: &Route| route.protocol == ROUTE_PROTOCOL && families.contains(&Family::of(route.destination.addr()));
    with_netlink(|netlink| replace(netlink, is_own, desired.iter().map(route)))
}

/// Replaces the routes for which `is_own` holds, and returns whether any changed. Another route for a desired CIDR
/// stays, and is an error; the remaining routes are still updated.
pub(crate) fn replace(
    netlink: &mut Netlink,
    is_own: impl Fn(&Route) -> bool,
    desired: impl Iterator<Item = Route>,
) -> io::Result<bool> {
    let mut missing: BTreeMap<IpNet, Route> = desired.map(|route| (route.destination, route)).collect();
    let (mut changed, mut outcome) = (false, Ok(()));
    for route in netlink.routes()?.into_iter().filter(is_own) {
        if missing.get(&route.destination).is_some_and(|desired| desired.gateways == route.gateways) {
            missing.remove(&route.destination);
        } else {
            changed = true;
            outcome = outcome.and(netlink.delete_route(&route));
        }
    }
    for route in missing.values() {
        changed = true;
        outcome = outcome.and(netlink.add_route(route));
    }
    outcome.map(|()| changed)
}

/// The subnets that this node reaches without a router.
pub(crate) fn connected_subnets() -> Result<Vec<IpNet>, Error> {
    let routes = with_netlink(Netlink::routes)?;
    Ok(routes.iter().filter(|route| route.gateways.is_empty()).map(|route| route.destination).collect())
}

/// The MTU of the interface with this address.
pub(crate) fn interface_mtu(address: IpAddr) -> Result<Option<u32>, Error> {
    with_netlink(|netlink| {
        let index = netlink.addresses()?.iter().find(|found| found.network.addr() == address).map(|found| found.link);
        // The loopback's MTU exceeds that of any real interface.
        Ok(netlink.links()?.iter().find(|link| Some(link.index) == index && link.name != "lo").map(|link| link.mtu))
    })
}

/// Deletes an interface, and returns whether it existed.
pub(crate) fn delete_link(name: &str) -> Result<bool, Error> {
    with_netlink(|netlink| match netlink.find_link(name)? {
        Some(_) => netlink.delete_link(name).map(|()| true),
        None => Ok(false),
    })
}
