//! The addresses of interfaces.

use std::io;

use ipnet::IpNet;
use netlink_packet_core::Parseable as _;
use netlink_packet_route::address::{AddressAttribute, AddressHeaderFlags, AddressMessage};
use nix::libc::{RTM_DELADDR, RTM_GETADDR, RTM_NEWADDR};

use crate::{
    Netlink, family,
    socket::{REPLACE, context},
};

/// An address of an interface.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Address {
    /// The interface's index.
    pub link: u32,
    /// The address, with its network's prefix length.
    pub network: IpNet,
    /// Whether it will last: it is not a temporary privacy address, deprecated or a duplicate.
    pub is_stable: bool,
}

impl Address {
    fn parse(payload: &[u8]) -> Option<Self> {
        let AddressMessage { header, attributes, .. } = AddressMessage::parse(payload).ok()?;
        // On a point-to-point link `Address` is the peer's. `Local` follows it in IPv4, and precedes it in IPv6.
        let candidates = attributes.iter().filter_map(|attribute| match attribute {
            AddressAttribute::Local(address) => Some((true, *address)),
            AddressAttribute::Address(address) => Some((false, *address)),
            _ => None,
        });
        let (_, address) = candidates.max_by_key(|(is_local, _)| *is_local)?;
        // For IPv6, `Secondary` means temporary.
        let unstable = AddressHeaderFlags::Secondary | AddressHeaderFlags::Deprecated | AddressHeaderFlags::DadFailed;
        let network = IpNet::new(address, header.prefix_len).ok()?;
        Some(Self { link: header.index, network, is_stable: !header.flags.intersects(unstable) })
    }
}

fn message(link: u32, network: IpNet) -> AddressMessage {
    let mut message = AddressMessage::default();
    (message.header.family, message.header.index) = (family(network.addr()), link);
    message.header.prefix_len = network.prefix_len();
    message.header.flags.set(AddressHeaderFlags::NoDad, network.addr().is_ipv6());
    message.attributes = vec![AddressAttribute::Local(network.addr()), AddressAttribute::Address(network.addr())];
    message
}

impl Netlink {
    /// The addresses of all interfaces.
    pub fn addresses(&mut self) -> io::Result<Vec<Address>> {
        let payloads = self.dump(RTM_GETADDR, &AddressMessage::default()).map_err(context("list addresses"))?;
        Ok(payloads.iter().filter_map(|payload| Address::parse(payload)).collect())
    }

    /// Adds an address unless the interface has it. It is usable at once, without duplicate address detection.
    pub fn add_address(&mut self, link: u32, network: IpNet) -> io::Result<()> {
        self.change(RTM_NEWADDR, REPLACE, &message(link, network))
            .map_err(context(format_args!("add address {network}")))
    }

    /// Removes an address.
    pub fn delete_address(&mut self, link: u32, network: IpNet) -> io::Result<()> {
        self.delete(RTM_DELADDR, &message(link, network)).map_err(context(format_args!("delete address {network}")))
    }
}
