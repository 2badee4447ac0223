//! Permanent neighbors, a VXLAN device's forwarding database, and proxy entries.

use std::{io, net::IpAddr};

use netlink_packet_core::{Parseable as _, parse_ip};
use netlink_packet_route::{
    AddressFamily,
    neighbour::{NeighbourAddress, NeighbourAttribute, NeighbourFlags, NeighbourMessage, NeighbourState},
    neighbour_table::{NeighbourTableAttribute, NeighbourTableMessage, NeighbourTableParameter},
};
use nix::libc::{RTM_DELNEIGH, RTM_GETNEIGH, RTM_NEWNEIGH, RTM_SETNEIGHTBL};

use crate::{
    Mac, Netlink, family,
    socket::{REPLACE, context},
};

/// A table that pairs IP addresses with Ethernet addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NeighborTable {
    /// ARP's or neighbor discovery's: the Ethernet address of a next hop.
    Neighbors,
    /// A VXLAN device's forwarding database: the tunnel endpoint of an Ethernet address.
    Forwarding,
}

/// An entry of a [`NeighborTable`].
pub type Neighbor = (IpAddr, Mac);

fn message(link: u32, address: IpAddr) -> NeighbourMessage {
    let mut message = NeighbourMessage::default();
    (message.header.family, message.header.ifindex) = (family(address), link);
    message.header.state = NeighbourState::Permanent;
    message.attributes.push(NeighbourAttribute::Destination(address.into()));
    message
}

fn entry(table: NeighborTable, link: u32, (address, mac): Neighbor) -> NeighbourMessage {
    let mut message = message(link, address);
    message.attributes.push(NeighbourAttribute::LinkLayerAddress(mac.into()));
    if table == NeighborTable::Forwarding {
        (message.header.family, message.header.flags) = (AddressFamily::Bridge, NeighbourFlags::Own);
    }
    message
}

fn proxy(link: u32, address: IpAddr) -> NeighbourMessage {
    let mut message = message(link, address);
    message.header.flags = NeighbourFlags::Proxy;
    message
}

fn parse(attributes: Vec<NeighbourAttribute>) -> Option<Neighbor> {
    let (mut address, mut mac) = (None, None);
    for attribute in attributes {
        match attribute {
            NeighbourAttribute::Destination(NeighbourAddress::Inet(ip)) => address = Some(ip.into()),
            NeighbourAttribute::Destination(NeighbourAddress::Inet6(ip)) => address = Some(ip.into()),
            NeighbourAttribute::Destination(NeighbourAddress::Other(bytes)) => address = parse_ip(&bytes).ok(),
            NeighbourAttribute::LinkLayerAddress(bytes) => mac = bytes.try_into().ok(),
            _ => {}
        }
    }
    address.zip(mac)
}

impl Netlink {
    /// An interface's permanent entries.
    pub fn neighbors(&mut self, table: NeighborTable, link: u32) -> io::Result<Vec<Neighbor>> {
        let mut request = NeighbourMessage::default();
        if table == NeighborTable::Forwarding {
            request.header.family = AddressFamily::Bridge;
        }
        let payloads = self.dump(RTM_GETNEIGH, &request).map_err(context("list neighbors"))?;
        let is_listed = |NeighbourMessage { header, .. }: &NeighbourMessage| {
            header.ifindex == link && u16::from(header.state) & u16::from(NeighbourState::Permanent) != 0
        };
        let messages = payloads.iter().filter_map(|payload| NeighbourMessage::parse(payload.as_slice()).ok());
        Ok(messages.filter(is_listed).filter_map(|message| parse(message.attributes)).collect())
    }

    /// Adds or replaces a permanent entry.
    pub fn add_neighbor(&mut self, table: NeighborTable, link: u32, neighbor: Neighbor) -> io::Result<()> {
        self.change(RTM_NEWNEIGH, REPLACE, &entry(table, link, neighbor))
            .map_err(context(format_args!("add neighbor {}", neighbor.0)))
    }

    /// Deletes an entry.
    pub fn delete_neighbor(&mut self, table: NeighborTable, link: u32, neighbor: Neighbor) -> io::Result<()> {
        self.delete(RTM_DELNEIGH, &entry(table, link, neighbor))
            .map_err(context(format_args!("delete neighbor {}", neighbor.0)))
    }

    /// Makes an interface respond to requests for an address that this host routes.
    pub fn add_proxy(&mut self, link: u32, address: IpAddr) -> io::Result<()> {
        self.change(RTM_NEWNEIGH, REPLACE, &proxy(link, address)).map_err(context(format_args!("announce {address}")))
    }

    /// Reverts [`Self::add_proxy`].
    pub fn delete_proxy(&mut self, link: u32, address: IpAddr) -> io::Result<()> {
        self.delete(RTM_DELNEIGH, &proxy(link, address)).map_err(context(format_args!("withdraw {address}")))
    }

    /// Removes the delay of up to 0.8 s before a proxied ARP response. Unlike the sysctl, this works in a container.
    pub fn disable_proxy_arp_delay(&mut self, link: u32) -> io::Result<()> {
        let parameters = vec![NeighbourTableParameter::IfIndex(link), NeighbourTableParameter::ProxyDelay(0)];
        let mut table = NeighbourTableMessage::default();
        table.header.family = AddressFamily::Inet;
        table.attributes =
            vec![NeighbourTableAttribute::Name("arp_cache".to_owned()), NeighbourTableAttribute::Params(parameters)];
        self.change(RTM_SETNEIGHTBL, 0, &table).map_err(context("disable the delay of proxy ARP"))
    }
}
