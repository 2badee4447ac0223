//! IP address ranges in CIDR notation.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::str::FromStr;

/// Marks a Node as the gateway of the /24 or /64 that each of its InternalIPs is in. The value is the address at which
/// nodes outside those subnets reach it, with `-` for each `:` of an IPv6 address. Kubelets cannot set labels with this
/// prefix.
pub const GATEWAY_LABEL: &str = "trireme.node-restriction.kubernetes.io/gateway";

/// Parses `10.244.3.4/16` into the unmasked address and the prefix length. As in Kubernetes, the length may not have
/// leading zeros.
#[must_use]
pub fn parse(text: &str) -> Option<(IpAddr, u8)> {
    let (address, bits) = text.split_once('/')?;
    let address: IpAddr = address.parse().ok()?;
    let max_bits = if address.is_ipv4() { 32 } else { 128 };
    let well_formed = bits.bytes().all(|b| b.is_ascii_digit()) && (bits == "0" || !bits.starts_with('0'));
    let bits: u8 = bits.parse().ok().filter(|bits| well_formed && *bits <= max_bits)?;
    Some((address, bits))
}

/// The network address for an address and a prefix length.
#[must_use]
pub fn network(address: IpAddr, bits: u8) -> IpAddr {
    match address {
        IpAddr::V4(address) => Cidr::containing(address, bits).first.into(),
        IpAddr::V6(address) => {
            let mask = u128::MAX.checked_shl(128 - u32::from(bits)).unwrap_or(0);
            IpAddr::from((u128::from(address) & mask).to_be_bytes())
        }
    }
}

/// A range of IPv4 addresses; the bits after the prefix are zero.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Cidr {
    first: Ipv4Addr,
    bits: u8,
}

impl Cidr {
    fn containing(address: Ipv4Addr, bits: u8) -> Self {
        Self { first: Ipv4Addr::from(u32::from(address) & mask(bits)), bits }
    }

    /// The first address of the range.
    #[must_use]
    pub fn first(self) -> Ipv4Addr {
        self.first
    }

    /// The last address of the range.
    #[must_use]
    pub fn last(self) -> Ipv4Addr {
        Ipv4Addr::from(u32::from(self.first) | !mask(self.bits))
    }

    /// The prefix length.
    #[must_use]
    pub fn bits(self) -> u8 {
        self.bits
    }

    /// Whether the range contains the address.
    #[must_use]
    pub fn has(self, address: Ipv4Addr) -> bool {
        Self::containing(address, self.bits) == self
    }

    /// Whether the range contains all of `other`.
    #[must_use]
    pub fn contains(self, other: Self) -> bool {
        other.bits >= self.bits && self.has(other.first)
    }
}

fn mask(bits: u8) -> u32 {
    u32::MAX.checked_shl(32 - u32::from(bits)).unwrap_or(0)
}

impl FromStr for Cidr {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match parse(text) {
            Some((IpAddr::V4(address), bits)) => Ok(Self::containing(address, bits)),
            _ => Err("must be a range of IPv4 addresses (e.g. 10.244.0.0/16)".to_owned()),
        }
    }
}

impl fmt::Display for Cidr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.first, self.bits)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(text: &str) -> Cidr {
        text.parse().unwrap()
    }

    #[test]
    fn host_bits_are_masked() {
        for (text, first, last) in [
            ("10.1.2.3/8", "10.0.0.0", "10.255.255.255"),
            ("0.0.0.0/0", "0.0.0.0", "255.255.255.255"),
            ("10.1.2.3/32", "10.1.2.3", "10.1.2.3"),
        ] {
            assert_eq!([range(text).first(), range(text).last()].map(|a| a.to_string()), [first, last]);
        }
        assert_eq!(range("10.244.3.4/16").to_string(), "10.244.0.0/16");
        let network = |text: &str| parse(text).map(|(address, bits)| network(address, bits).to_string());
        assert_eq!(network("2001:db8::1/32").unwrap(), "2001:db8::");
        assert_eq!(network("2001:db8::1/0").unwrap(), "::");
    }

    #[test]
    fn rejects_invalid_cidrs() {
        for bad in ["10.0.0.0", "10.0.0.0/33", "10.0.0.0/08", "10.0.0.0/+8", "10.0.0.0/", "x/8"] {
            assert!(parse(bad).is_none(), "{bad}");
        }
        assert!("fd00::/8".parse::<Cidr>().is_err());
    }

    #[test]
    fn contains_ranges_and_addresses() {
        let cluster = range("10.244.0.0/16");
        assert!(cluster.contains(range("10.244.9.0/24")) && cluster.contains(cluster));
        assert!(!cluster.contains(range("10.0.0.0/8")));
        assert!(!cluster.contains(range("10.245.0.0/24")));
        assert!(cluster.has(Ipv4Addr::new(10, 244, 255, 255)) && !cluster.has(Ipv4Addr::new(10, 245, 0, 0)));
    }
}
