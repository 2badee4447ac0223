//! A range of addresses.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use rand::RngExt as _;

/// How many random addresses are tried before the range is scanned.
const MAX_ATTEMPTS: usize = 64;

/// The addresses of a network, excluding the network address and (IPv4) the broadcast address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct AddressRange {
    base: u128,
    /// The number of addresses after the network address.
    size: u128,
    prefix_len: u8,
    v4: bool,
}

impl AddressRange {
    /// Parses `10.96.0.0/16`.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let invalid = || format!("{text:?} is not a CIDR range (for example 10.96.0.0/16)");
        let (address, prefix_len) = text.trim().split_once('/').ok_or_else(invalid)?;
        let address: IpAddr = address.parse().map_err(|_| invalid())?;
        let prefix_len: u8 = prefix_len.parse().map_err(|_| invalid())?;
        let v4 = address.is_ipv4();
        let width: u8 = if v4 { 32 } else { 128 };
        if prefix_len > width - 2 {
            return Err(format!("{text:?} is too small"));
        }
        let host_bits = u32::from(width - prefix_len).min(112);
        let mask = (1u128 << host_bits) - 1;
        let number = to_number(address);
        let base = number & !mask;
        let last = mask - u128::from(v4);
        Ok(Self { base, size: last, prefix_len, v4 })
    }

    /// `IPv4` or `IPv6`.
    #[must_use]
    pub(crate) fn family(&self) -> &'static str {
        if self.v4 { "IPv4" } else { "IPv6" }
    }

    /// Whether an address can be allocated from this range.
    #[must_use]
    pub(crate) fn contains(&self, address: IpAddr) -> bool {
        address.is_ipv4() == self.v4
            && to_number(address).checked_sub(self.base).is_some_and(|offset| (1..=self.size).contains(&offset))
    }

    /// The address at this offset; the first is 1.
    #[must_use]
    pub(crate) fn nth(&self, offset: u128) -> IpAddr {
        let number = self.base + offset;
        if self.v4 {
            IpAddr::V4(Ipv4Addr::from(u32::try_from(number & u128::from(u32::MAX)).unwrap_or_default()))
        } else {
            IpAddr::V6(Ipv6Addr::from(number))
        }
    }

    /// Picks a free address. The lower band is reserved for explicit requests as long as other addresses are free.
    pub(crate) fn pick(&self, is_allocated: impl Fn(IpAddr) -> bool) -> Option<IpAddr> {
        let reserved = (self.size / 16).clamp(16, 256).min(self.size);
        let mut rng = rand::rng();
        if reserved < self.size {
            for _ in 0..MAX_ATTEMPTS {
                let address = self.nth(rng.random_range(reserved + 1..=self.size));
                if !is_allocated(address) {
                    return Some(address);
                }
            }
        }
        let upper = reserved + 1..=self.size;
        upper.chain(1..=reserved).map(|offset| self.nth(offset)).find(|address| !is_allocated(*address))
    }
}

impl fmt::Display for AddressRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.nth(0), self.prefix_len)
    }
}

fn to_number(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(v4) => u128::from(u32::from(v4)),
        IpAddr::V6(v6) => u128::from(v6),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn excludes_network_and_broadcast_addresses() {
        let range = AddressRange::parse("10.96.0.0/16").unwrap();
        assert_eq!(range.to_string(), "10.96.0.0/16");
        for (address, inside) in [
            ("10.96.0.0", false),
            ("10.96.0.1", true),
            ("10.96.255.254", true),
            ("10.96.255.255", false),
            ("10.97.0.1", false),
        ] {
            assert_eq!(range.contains(address.parse().unwrap()), inside, "{address}");
        }
        assert_eq!(range.nth(1).to_string(), "10.96.0.1");
        assert!(AddressRange::parse("10.96.0.0").is_err());
    }

    #[test]
    fn picks_a_free_address() {
        let range = AddressRange::parse("10.0.0.0/29").unwrap();
        let free: IpAddr = "10.0.0.3".parse().unwrap();
        assert_eq!(range.pick(|address| address != free), Some(free));
        assert_eq!(range.pick(|_| true), None);
        let wide = AddressRange::parse("10.96.0.0/16").unwrap();
        for _ in 0..100 {
            let IpAddr::V4(address) = wide.pick(|_| false).unwrap() else { unreachable!() };
            assert!(u32::from(address) & 0xffff > 256, "{address} is in the band reserved for explicit requests");
        }
    }

    #[test]
    fn supports_ipv6() {
        let range = AddressRange::parse("fd00::/112").unwrap();
        assert!(range.contains("fd00::1".parse().unwrap()) && range.contains("fd00::ffff".parse().unwrap()));
        assert_eq!(range.family(), "IPv6");
    }
}
