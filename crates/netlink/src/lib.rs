//! Interfaces, addresses, routes and neighbors of a network namespace, through rtnetlink.
//!
//! The calls block, but only for as long as the kernel takes to change a table. Errors name the operation. Deleting
//! something that does not exist succeeds.

mod address;
mod forwarding;
mod link;
mod neighbor;
mod route;
mod rule;
mod socket;

use std::net::IpAddr;

use netlink_packet_route::AddressFamily;

pub use self::{
    address::Address,
    forwarding::enable_ipv6_forwarding,
    link::{Link, Mac, Vxlan},
    neighbor::{Neighbor, NeighborTable},
    route::Route,
    rule::Rule,
    socket::Netlink,
};

fn family(address: IpAddr) -> AddressFamily {
    if address.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 }
}

#[cfg(test)]
mod tests;
