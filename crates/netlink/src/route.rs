//! Routes.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use ipnet::IpNet;
use netlink_packet_core::Parseable as _;
use netlink_packet_route::{
    AddressFamily,
    route::{
        RouteAddress, RouteAttribute, RouteFlags, RouteHeader, RouteMessage, RouteMetric, RouteNextHop,
        RouteNextHopAttribute, RouteScope, RouteType, RouteVia,
    },
};
use nix::libc::{RTM_DELROUTE, RTM_GETROUTE, RTM_NEWROUTE, RTPROT_BOOT};

use crate::{
    Netlink, family,
    socket::{CREATE, REPLACE, context},
};

/// A route.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Route {
    /// The network that it leads to.
    pub destination: IpNet,
    /// None for a network on the link, and several for a multipath route.
    pub gateways: Vec<IpAddr>,
    /// The index of its interface. The kernel can find that of a gateway.
    pub link: Option<u32>,
    /// Whether the gateway counts as on the link although it is outside the link's networks.
    pub is_onlink: bool,
    /// The number that identifies its creator.
    pub protocol: u8,
    /// Of two routes to one network, that with the lower metric applies.
    pub metric: Option<u32>,
    /// The preferred source address.
    pub source: Option<IpAddr>,
    /// Its MTU, if that differs from the interface's.
    pub mtu: Option<u32>,
    /// Its routing table.
    pub table: u8,
}

impl Route {
    /// A route of the main table.
    #[must_use]
    pub fn new(destination: IpNet, gateways: impl IntoIterator<Item = IpAddr>) -> Self {
        Self {
            destination,
            gateways: gateways.into_iter().collect(),
            link: None,
            is_onlink: false,
            protocol: RTPROT_BOOT,
            metric: None,
            source: None,
            mtu: None,
            table: RouteHeader::RT_TABLE_MAIN,
        }
    }

    /// Sets the interface.
    #[must_use]
    pub fn with_link(self, link: u32) -> Self {
        Self { link: Some(link), ..self }
    }

    /// Sets the creator's number.
    #[must_use]
    pub fn with_protocol(self, protocol: u8) -> Self {
        Self { protocol, ..self }
    }

    fn parse(RouteMessage { header, attributes, .. }: RouteMessage) -> Option<Self> {
        let mut destination: IpAddr = match header.address_family {
            AddressFamily::Inet => Ipv4Addr::UNSPECIFIED.into(),
            AddressFamily::Inet6 => Ipv6Addr::UNSPECIFIED.into(),
            _ => return None,
        };
        let mut route = Self::new(destination.into(), gateways(&attributes)).with_protocol(header.protocol.into());
        (route.table, route.is_onlink) = (header.table, header.flags.contains(RouteFlags::OnLink));
        for attribute in &attributes {
            match attribute {
                RouteAttribute::Destination(address) => destination = ip(address)?,
                RouteAttribute::PrefSource(address) => route.source = ip(address),
                RouteAttribute::Oif(link) => route.link = Some(*link),
                RouteAttribute::Priority(metric) => route.metric = Some(*metric),
                RouteAttribute::MultiPath(hops) => {
                    route.gateways.extend(hops.iter().flat_map(hop_gateways));
                }
                RouteAttribute::Metrics(metrics) => {
                    route.mtu = metrics.iter().find_map(|metric| match metric {
                        RouteMetric::Mtu(mtu) => Some(*mtu),
                        _ => None,
                    });
                }
                _ => {}
            }
        }
        route.destination = IpNet::new(destination, header.destination_prefix_length).ok()?;
        Some(route)
    }

    fn message(&self) -> RouteMessage {
        let mut message = lookup(self.destination);
        let RouteMessage { header, attributes, .. } = &mut message;
        (header.table, header.protocol, header.kind) = (self.table, self.protocol.into(), RouteType::Unicast);
        header.scope = if self.gateways.is_empty() { RouteScope::Link } else { RouteScope::Universe };
        header.flags.set(RouteFlags::OnLink, self.is_onlink);
        let gateway = |address: &IpAddr| RouteAttribute::Gateway((*address).into());
        let hop = |address: &IpAddr| {
            let mut hop = RouteNextHop::default();
            hop.attributes.push(RouteNextHopAttribute::Gateway((*address).into()));
            hop
        };
        match self.gateways.as_slice() {
            [_, _, ..] => attributes.push(RouteAttribute::MultiPath(self.gateways.iter().map(hop).collect())),
            gateways => attributes.extend(gateways.iter().map(gateway)),
        }
        attributes.extend(self.link.map(RouteAttribute::Oif));
        attributes.extend(self.metric.map(RouteAttribute::Priority));
        attributes.extend(self.source.map(|source| RouteAttribute::PrefSource(source.into())));
        attributes.extend(self.mtu.map(|mtu| RouteAttribute::Metrics(vec![RouteMetric::Mtu(mtu)])));
        message
    }
}

fn lookup(destination: IpNet) -> RouteMessage {
    let mut message = RouteMessage::default();
    message.header.address_family = family(destination.addr());
    message.header.destination_prefix_length = destination.prefix_len();
    message.attributes.push(RouteAttribute::Destination(destination.network().into()));
    message
}

fn ip(address: &RouteAddress) -> Option<IpAddr> {
    match address {
        RouteAddress::Inet(address) => Some((*address).into()),
        RouteAddress::Inet6(address) => Some((*address).into()),
        _ => None,
    }
}

fn gateways(attributes: &[RouteAttribute]) -> impl Iterator<Item = IpAddr> {
    attributes.iter().filter_map(|attribute| match attribute {
        RouteAttribute::Gateway(address) => ip(address),
        // An IPv4 route through an IPv6 router.
        RouteAttribute::Via(RouteVia::Inet6(address)) => Some((*address).into()),
        _ => None,
    })
}

/// Like [`gateways`], for one of a route's several next hops.
fn hop_gateways(hop: &RouteNextHop) -> impl Iterator<Item = IpAddr> {
    hop.attributes.iter().filter_map(|attribute| match attribute {
        RouteNextHopAttribute::Gateway(address) => ip(address),
        RouteNextHopAttribute::Via(RouteVia::Inet6(address)) => Some((*address).into()),
        _ => None,
    })
}

impl Netlink {
    /// The unicast routes of the main table, of both families.
    pub fn routes(&mut self) -> io::Result<Vec<Route>> {
        let mut routes = self.routes_of_all_tables()?;
        routes.retain(|route| route.table == RouteHeader::RT_TABLE_MAIN);
        Ok(routes)
    }

    /// The unicast routes of every table, of both families.
    pub fn routes_of_all_tables(&mut self) -> io::Result<Vec<Route>> {
        let payloads = self.dump(RTM_GETROUTE, &RouteMessage::default()).map_err(context("list routes"))?;
        let is_listed = |RouteMessage { header, .. }: &RouteMessage| {
            header.kind == RouteType::Unicast && !header.flags.contains(RouteFlags::Cloned)
        };
        let messages = payloads.iter().filter_map(|payload| RouteMessage::parse(payload.as_slice()).ok());
        Ok(messages.filter(is_listed).filter_map(Route::parse).collect())
    }

    /// The route that a packet to this address would take. Nothing is sent.
    pub fn route_to(&mut self, address: IpAddr) -> io::Result<Route> {
        let parse = |payloads: Vec<Vec<u8>>| Route::parse(RouteMessage::parse(payloads.first()?.as_slice()).ok()?);
        self.request(RTM_GETROUTE, 0, &lookup(address.into()))
            .and_then(|payloads| parse(payloads).ok_or_else(|| io::ErrorKind::InvalidData.into()))
            .map_err(context(format_args!("find a route to {address}")))
    }

    /// Adds a route. Fails if there is one with its destination and metric.
    pub fn add_route(&mut self, route: &Route) -> io::Result<()> {
        self.change(RTM_NEWROUTE, CREATE, &route.message())
            .map_err(context(format_args!("add a route to {}", route.destination)))
    }

    /// Adds a route, or replaces that with its destination and metric.
    pub fn replace_route(&mut self, route: &Route) -> io::Result<()> {
        self.change(RTM_NEWROUTE, REPLACE, &route.message())
            .map_err(context(format_args!("set the route to {}", route.destination)))
    }

    /// Deletes the first route with this destination and protocol, and with the other fields that are set.
    pub fn delete_route(&mut self, route: &Route) -> io::Result<()> {
        let mut message = route.message();
        // This matches any scope.
        message.header.scope = RouteScope::Nowhere;
        self.delete(RTM_DELROUTE, &message).map_err(context(format_args!("delete the route to {}", route.destination)))
    }
}
