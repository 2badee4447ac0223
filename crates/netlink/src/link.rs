//! Interfaces.

use std::{fs::File, io, net::IpAddr, os::fd::AsRawFd as _};

use netlink_packet_core::NlasIterator;
use netlink_packet_route::link::{
    InfoBridgePort, InfoData, InfoKind, InfoPortData, InfoPortKind, InfoVeth, InfoVxlan, LinkAttribute, LinkFlags,
    LinkHeader, LinkInfo, LinkMessage,
};
use nix::libc::{self, RTM_DELLINK, RTM_GETLINK, RTM_NEWLINK};

use crate::{
    Netlink,
    socket::{CREATE, context},
};

/// An Ethernet address.
pub type Mac = [u8; 6];

/// An interface.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Link {
    /// Its index, by which addresses, routes and neighbors refer to it.
    pub index: u32,
    /// Its name.
    pub name: String,
    /// Its MTU.
    pub mtu: u32,
    /// Its address, if it has Ethernet's.
    pub mac: Option<Mac>,
    /// Whether it is administratively up.
    pub is_up: bool,
}

/// The settings of a VXLAN device that learns no addresses.
#[derive(Debug, Clone, Copy)]
pub struct Vxlan {
    /// The VXLAN network identifier.
    pub id: u32,
    /// The UDP port.
    pub port: u16,
    /// The source address of its packets.
    pub local: IpAddr,
}

impl Link {
    /// Reads only the attributes that it needs, so that those of a newer kernel cannot hide an interface.
    fn parse(payload: &[u8]) -> Option<Self> {
        let header = LinkHeader::parse(payload).ok()?;
        let mut link = Self { index: header.index, is_up: header.flags.contains(LinkFlags::Up), ..Self::default() };
        for attribute in NlasIterator::new(payload.get(size_of::<libc::ifinfomsg>()..)?).ok()? {
            let value = attribute.value();
            match attribute.kind_bare() {
                libc::IFLA_IFNAME => link.name = String::from_utf8_lossy(value).trim_end_matches('\0').to_owned(),
                libc::IFLA_MTU => link.mtu = u32::from_ne_bytes(value.try_into().ok()?),
                libc::IFLA_ADDRESS => link.mac = value.try_into().ok(),
                _ => {}
            }
        }
        Some(link)
    }
}

fn message(name: &str, attributes: impl IntoIterator<Item = LinkAttribute>) -> LinkMessage {
    let mut message = LinkMessage::default();
    message.attributes.push(LinkAttribute::IfName(name.to_owned()));
    message.attributes.extend(attributes);
    message
}

impl Netlink {
    /// All interfaces.
    pub fn links(&mut self) -> io::Result<Vec<Link>> {
        let payloads = self.dump(RTM_GETLINK, &LinkMessage::default()).map_err(context("list interfaces"))?;
        Ok(payloads.iter().filter_map(|payload| Link::parse(payload)).collect())
    }

    /// The interface of this name, if there is one.
    pub fn find_link(&mut self, name: &str) -> io::Result<Option<Link>> {
        if name.len() >= libc::IFNAMSIZ {
            return Ok(None);
        }
        match self.request(RTM_GETLINK, 0, &message(name, [])) {
            Ok(payloads) => Ok(payloads.first().and_then(|payload| Link::parse(payload))),
            Err(error) if error.raw_os_error() == Some(libc::ENODEV) => Ok(None),
            Err(error) => Err(context(format_args!("look up interface {name}"))(error)),
        }
    }

    /// The interface of this name.
    pub fn link(&mut self, name: &str) -> io::Result<Link> {
        self.find_link(name)?.ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, format!("no interface {name}")))
    }

    /// Creates a bridge.
    pub fn add_bridge(&mut self, name: &str, mac: Mac, mtu: u32) -> io::Result<()> {
        let info = LinkAttribute::LinkInfo(vec![LinkInfo::Kind(InfoKind::Bridge)]);
        let bridge = message(name, [LinkAttribute::Address(mac.into()), info]);
        // A bridge keeps only an MTU that was set after its creation; another follows its ports'.
        self.change(RTM_NEWLINK, CREATE, &bridge)
            .and_then(|()| self.change(RTM_NEWLINK, 0, &message(name, [LinkAttribute::Mtu(mtu)])))
            .map_err(context(format_args!("create bridge {name}")))
    }

    /// Creates a veth pair whose other end is in a network namespace.
    pub fn add_veth(&mut self, name: &str, peer: &str, namespace: &File, mtu: u32) -> io::Result<()> {
        let peer = message(peer, [LinkAttribute::Mtu(mtu), LinkAttribute::NetNsFd(namespace.as_raw_fd())]);
        let info = vec![LinkInfo::Kind(InfoKind::Veth), LinkInfo::Data(InfoData::Veth(vec![InfoVeth::Peer(peer)]))];
        let veth = message(name, [LinkAttribute::Mtu(mtu), LinkAttribute::LinkInfo(info)]);
        self.change(RTM_NEWLINK, CREATE, &veth).map_err(context(format_args!("create veth {name}")))
    }

    /// Creates a VXLAN device.
    pub fn add_vxlan(&mut self, name: &str, mac: Mac, mtu: u32, Vxlan { id, port, local }: Vxlan) -> io::Result<()> {
        let local = match local {
            IpAddr::V4(address) => InfoVxlan::Local(address),
            IpAddr::V6(address) => InfoVxlan::Local6(address),
        };
        let data = InfoData::Vxlan(vec![InfoVxlan::Id(id), InfoVxlan::Port(port), InfoVxlan::Learning(false), local]);
        let info = LinkAttribute::LinkInfo(vec![LinkInfo::Kind(InfoKind::Vxlan), LinkInfo::Data(data)]);
        let vxlan = message(name, [LinkAttribute::Address(mac.into()), LinkAttribute::Mtu(mtu), info]);
        self.change(RTM_NEWLINK, CREATE, &vxlan).map_err(context(format_args!("create VXLAN device {name}")))
    }

    /// Brings an interface up or down.
    pub fn set_up(&mut self, name: &str, is_up: bool) -> io::Result<()> {
        let mut link = message(name, []);
        link.header.change_mask = LinkFlags::Up;
        link.header.flags.set(LinkFlags::Up, is_up);
        let state = if is_up { "up" } else { "down" };
        self.change(RTM_NEWLINK, 0, &link).map_err(context(format_args!("bring {name} {state}")))
    }

    /// Makes an interface a port of a bridge, in hairpin mode: a frame may leave through the port that it came from.
    pub fn attach(&mut self, name: &str, bridge: &Link) -> io::Result<()> {
        let hairpin = InfoPortData::BridgePort(vec![InfoBridgePort::HairpinMode(true)]);
        let info = vec![LinkInfo::PortKind(InfoPortKind::Bridge), LinkInfo::PortData(hairpin)];
        [LinkAttribute::Controller(bridge.index), LinkAttribute::LinkInfo(info)]
            .into_iter()
            .try_for_each(|attribute| self.change(RTM_NEWLINK, 0, &message(name, [attribute])))
            .map_err(context(format_args!("attach {name} to {}", bridge.name)))
    }

    /// Deletes an interface, with its addresses, routes and neighbors.
    pub fn delete_link(&mut self, name: &str) -> io::Result<()> {
        self.delete(RTM_DELLINK, &message(name, [])).map_err(context(format_args!("delete interface {name}")))
    }
}
