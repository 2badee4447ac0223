//! IP families, and how the rules of each are spelled.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;

/// An IP family. It displays as Kubernetes spells it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Family {
    Ipv4,
    Ipv6,
}

impl Family {
    pub(crate) const ALL: [Self; 2] = [Self::Ipv4, Self::Ipv6];

    pub(crate) fn of(address: IpAddr) -> Self {
        if address.is_ipv4() { Self::Ipv4 } else { Self::Ipv6 }
    }

    /// Parses an address; `None` if it is malformed or of the other family.
    pub(crate) fn parse_address(self, text: &str) -> Option<IpAddr> {
        text.parse().ok().filter(|address| Self::of(*address) == self)
    }

    pub(crate) fn has(self, range: &IpNet) -> bool {
        Self::of(range.addr()) == self
    }

    pub(crate) fn unspecified(self) -> IpAddr {
        self.select(Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into())
    }

    pub(crate) fn loopback_range(self) -> &'static str {
        self.select("127.0.0.0/8", "::1/128")
    }

    /// The nftables keyword of both the table's family and the packet's header.
    pub(crate) fn nft_keyword(self) -> &'static str {
        self.select("ip", "ip6")
    }

    pub(crate) fn nft_address_type(self) -> &'static str {
        self.select("ipv4_addr", "ipv6_addr")
    }

    /// The `EndpointSlice.addressType`, and the value of the metrics' `ip_family` label.
    pub(crate) fn name(self) -> &'static str {
        self.select("IPv4", "IPv6")
    }

    pub(crate) fn select<T>(self, ipv4: T, ipv6: T) -> T {
        if self == Self::Ipv4 { ipv4 } else { ipv6 }
    }
}

impl fmt::Display for Family {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Parses a CIDR of either family, and clears its host bits.
pub(crate) fn parse_cidr(text: &str) -> Option<IpNet> {
    let (address, bits) = trireme_machinery::cidr::parse(text)?;
    IpNet::new(address, bits).ok().map(|range| range.trunc())
}
