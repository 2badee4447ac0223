//! IP families.

use std::net::IpAddr;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Family {
    Ipv4,
    Ipv6,
}

impl Family {
    pub(crate) const ALL: [Self; 2] = [Self::Ipv4, Self::Ipv6];

    pub(crate) fn of(address: IpAddr) -> Self {
        if address.is_ipv4() { Self::Ipv4 } else { Self::Ipv6 }
    }

    pub(crate) fn has(self, address: IpAddr) -> bool {
        Self::of(address) == self
    }

    /// The nftables keyword of both the table's family and the packet's header.
    pub(crate) fn nft_keyword(self) -> &'static str {
        self.select("ip", "ip6")
    }

    pub(crate) fn nft_address_type(self) -> &'static str {
        self.select("ipv4_addr", "ipv6_addr")
    }

    pub(crate) fn select<T>(self, ipv4: T, ipv6: T) -> T {
        if self == Self::Ipv4 { ipv4 } else { ipv6 }
    }
}
