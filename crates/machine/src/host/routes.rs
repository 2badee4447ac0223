//! The networks that the host has routes to, such as its LAN and a VPN's, which a cluster must not hide.

use std::{
    fmt, fs,
    net::{IpAddr, Ipv4Addr},
    path::Path,
};

use ipnet::IpNet;
use trireme_netlink::Netlink;

use super::{is_internal, lan_networks, rootless};

/// The file in [`rootless::HOST_DIRECTORY`] that has one [`HostRoute`] on each line.
pub const FILE: &str = "routes";
/// A route with a shorter prefix is a part of a default route, as OpenVPN's 0.0.0.0/1 is.
const MIN_PREFIX: u8 = 8;
/// The network service marks its routes to other nodes' Pods with this number.
const POD_ROUTE_PROTOCOL: u8 = 117;

/// A route to one network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostRoute {
    /// Its destination.
    pub network: IpNet,
    interface: String,
}

impl HostRoute {
    /// Parses the text that it is displayed as, such as `10.0.0.0/8 on tun0`.
    pub fn parse(text: &str) -> Option<Self> {
        let (network, interface) = text.split_once(" on ")?;
        Some(Self { network: network.parse().ok()?, interface: interface.to_owned() })
    }

    /// Whether it leads to any address of `range`.
    pub fn overlaps(&self, range: IpNet) -> bool {
        self.network.contains(&range) || range.contains(&self.network)
    }
}

impl fmt::Display for HostRoute {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} on {}", self.network, self.interface)
    }
}

/// The routes of every table, since Tailscale and WireGuard have their own. Default routes and those of clusters are
/// left out. In the namespaces of a cluster without root, these are still the real host's.
pub fn list() -> Vec<HostRoute> {
    if rootless::is_inside() {
        let text = fs::read_to_string(Path::new(rootless::HOST_DIRECTORY).join(FILE)).unwrap_or_default();
        return text.lines().filter_map(HostRoute::parse).collect();
    }

    // A sandbox without netlink still runs a control plane.
    let read = Netlink::open().and_then(|mut netlink| Ok((netlink.links()?, netlink.routes_of_all_tables()?)));
    let (links, routes) = read.unwrap_or_default();

    let mut found = Vec::new();
    for route in routes {
        let link = links.iter().find(|link| Some(link.index) == route.link);
        let interface = link.map_or("several interfaces", |link| &link.name);
        let is_own = is_internal(interface) || route.protocol == POD_ROUTE_PROTOCOL;
        if route.destination.prefix_len() >= MIN_PREFIX && !is_own {
            found.push(HostRoute { network: route.destination, interface: interface.to_owned() });
        }
    }
    found
}

/// An address of this host that is not on its loopback interface, if possible that of the default route.
pub fn own_address() -> Option<Ipv4Addr> {
    // A lookup of a documentation address, which honors policy routing.
    let default = Netlink::open().and_then(|mut netlink| netlink.route_to([203, 0, 113, 1].into()));
    let others = lan_networks().into_iter().map(|(_, network)| network.addr());
    default.ok().and_then(|route| route.source).into_iter().chain(others).find_map(|address| match address {
        IpAddr::V4(address) if !address.is_loopback() => Some(address),
        _ => None,
    })
}
