//! The addresses that `--load-balancer-pool` names for one family.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::str::FromStr;

use ipnet::{IpNet, Ipv4AddrRange, Ipv4Subnets};

#[derive(Debug, Clone, Copy)]
pub(crate) enum AddressPool {
    Network(IpNet),
    /// The first and the last address, both of which are usable.
    Range(Ipv4Addr, Ipv4Addr),
}

impl AddressPool {
    /// The lowest address, even if it is reserved.
    pub(crate) fn first(self) -> IpAddr {
        match self {
            Self::Network(network) => network.network(),
            Self::Range(first, _) => first.into(),
        }
    }

    fn last(self) -> IpAddr {
        match self {
            Self::Network(network) => network.broadcast(),
            Self::Range(_, last) => last.into(),
        }
    }

    pub(crate) fn is_ipv4(self) -> bool {
        self.first().is_ipv4()
    }

    /// Whether the address is in the pool, even if it is reserved.
    pub(crate) fn contains(self, address: IpAddr) -> bool {
        (self.first()..=self.last()).contains(&address)
    }

    /// Whether a load balancer may have the address. A network of more than two addresses reserves its first and last.
    pub(crate) fn is_usable(self, address: IpAddr) -> bool {
        let reserves_ends = matches!(self, Self::Network(net) if net.max_prefix_len() - net.prefix_len() > 1);
        self.contains(address) && !(reserves_ends && [self.first(), self.last()].contains(&address))
    }

    /// The usable addresses, in ascending order.
    pub(crate) fn addresses(self) -> impl Iterator<Item = IpAddr> {
        let all = match self {
            Self::Network(network) => network.hosts(),
            Self::Range(first, last) => Ipv4AddrRange::new(first, last).into(),
        };
        all.filter(move |address| self.is_usable(*address))
    }

    /// The fewest networks that together have exactly the pool's addresses.
    pub(crate) fn networks(self) -> Vec<IpNet> {
        match self {
            Self::Network(network) => vec![network],
            Self::Range(first, last) => Ipv4Subnets::new(first, last, 0).map(IpNet::V4).collect(),
        }
    }
}

impl FromStr for AddressPool {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const USAGE: &str = "expected a CIDR or an IPv4 range, such as 192.0.2.0/24 or 192.0.2.200-192.0.2.220";
        let Some((first, last)) = text.split_once('-') else {
            return text.parse().map(|network: IpNet| Self::Network(network.trunc())).map_err(|_| USAGE);
        };
        let first: Ipv4Addr = first.trim().parse().map_err(|_| USAGE)?;
        let [a, b, c, _] = first.octets();
        let last = last.trim();
        let completed = format!("{a}.{b}.{c}.{}", last.strip_prefix('.').unwrap_or(last));
        let last: Ipv4Addr = last.parse().or_else(|_| completed.parse()).map_err(|_| USAGE)?;
        if last < first { Err("the range ends before it starts") } else { Ok(Self::Range(first, last)) }
    }
}

impl fmt::Display for AddressPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Network(network) => network.fmt(f),
            Self::Range(first, last) => write!(f, "{first}-{last}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pool(text: &str) -> AddressPool {
        text.parse().unwrap()
    }

    #[test]
    fn only_a_network_reserves_its_ends() {
        for (text, usable) in [
            ("10.0.0.5/30", 5..=6),
            ("10.0.0.6/31", 6..=7),
            ("10.0.0.7/32", 7..=7),
            ("10.0.0.4-10.0.0.7", 4..=7),
            ("10.0.0.4-7", 4..=7),
            ("10.0.0.4 - .7", 4..=7),
            ("10.0.0.4-4", 4..=4),
        ] {
            assert!(pool(text).addresses().eq(usable.map(|last| IpAddr::from([10, 0, 0, last]))), "{text}");
        }
        assert_eq!(pool("fd00::/64").addresses().next(), "fd00::1".parse().ok());
        assert!(!pool("0.0.0.0/0").contains("::1".parse().unwrap()));
    }

    #[test]
    fn the_networks_of_a_range_cover_no_other_address() {
        let networks = Vec::from_iter(pool("10.0.0.200-220").networks().iter().map(IpNet::to_string));
        assert_eq!(networks, ["10.0.0.200/29", "10.0.0.208/29", "10.0.0.216/30", "10.0.0.220/32"]);
    }

    #[test]
    fn malformed_pools_are_rejected() {
        for text in ["10.0.0.9", "10.0.0.9-", "10.0.0.9-8", "10.0.0.9-256", "10.0.0.9-1.9", "fd00::1-fd00::9"] {
            assert!(text.parse::<AddressPool>().is_err(), "{text}");
        }
    }
}
