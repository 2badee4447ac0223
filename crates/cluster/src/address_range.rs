//! Consecutive IPv4 addresses, such as the pool of load balancers.

use std::{
    fmt,
    net::{IpAddr, Ipv4Addr},
};

use ipnet::{IpNet, Ipv4Net};
use serde::{Deserialize, Serialize};
use trireme_machinery::cidr;

/// An IPv4 network in CIDR notation, or an inclusive range such as `192.0.2.200-192.0.2.220` or `192.0.2.200-220`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(try_from = "String", into = "String")]
pub struct AddressRange {
    first: Ipv4Addr,
    last: Ipv4Addr,
    /// The prefix length, if the range was written as a CIDR.
    bits: Option<u8>,
}

impl AddressRange {
    /// The lowest address.
    #[must_use]
    pub fn first(self) -> Ipv4Addr {
        self.first
    }

    /// Whether the address is in the range.
    #[must_use]
    pub fn contains(self, address: Ipv4Addr) -> bool {
        (self.first..=self.last).contains(&address)
    }

    /// The number of addresses.
    pub(crate) fn size(self) -> u64 {
        u64::from(self.last.to_bits() - self.first.to_bits()) + 1
    }

    /// Whether it shares an address with the network.
    pub(crate) fn overlaps(self, other: IpNet) -> bool {
        matches!(other, IpNet::V4(other) if other.network() <= self.last && self.first <= other.broadcast())
    }
}

/// Parses `FIRST-LAST`, where the last address may be shortened to its last number.
fn parse_bounds(text: &str) -> Option<(Ipv4Addr, Ipv4Addr)> {
    let (first, last) = text.split_once('-').map(|(first, last)| (first.trim(), last.trim()))?;
    let (prefix, _) = first.rsplit_once('.')?;
    let completed = format!("{prefix}.{}", last.strip_prefix('.').unwrap_or(last));
    Some((first.parse().ok()?, last.parse().or_else(|_| completed.parse()).ok()?))
}

impl TryFrom<String> for AddressRange {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        if let Some((IpAddr::V4(address), bits)) = cidr::parse(&text) {
            let network = Ipv4Net::new_assert(address, bits);
            return Ok(Self { first: network.network(), last: network.broadcast(), bits: Some(bits) });
        }
        let usage = "expected an IPv4 range, such as 192.0.2.200/29 or 192.0.2.200-192.0.2.220";
        let (first, last) = parse_bounds(&text).ok_or(usage)?;
        if last < first {
            return Err("the range ends before it starts".to_owned());
        }
        Ok(Self { first, last, bits: None })
    }
}

impl From<AddressRange> for String {
    fn from(range: AddressRange) -> Self {
        range.to_string()
    }
}

impl fmt::Display for AddressRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.bits {
            Some(bits) => write!(f, "{}/{bits}", self.first),
            None => write!(f, "{}-{}", self.first, self.last),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<AddressRange, String> {
        text.to_owned().try_into()
    }

    #[test]
    fn every_form_has_one_text() {
        for (text, canonical, size) in [
            ("192.0.2.203/29", "192.0.2.200/29", 8),
            ("192.0.2.200-192.0.2.220", "192.0.2.200-192.0.2.220", 21),
            ("192.0.2.200-220", "192.0.2.200-192.0.2.220", 21),
            ("192.0.2.200 - .220", "192.0.2.200-192.0.2.220", 21),
            ("192.0.2.7-7", "192.0.2.7-192.0.2.7", 1),
            ("10.0.0.250-10.0.1.5", "10.0.0.250-10.0.1.5", 12),
            ("0.0.0.0-255.255.255.255", "0.0.0.0-255.255.255.255", 1 << 32),
        ] {
            let range = parse(text).unwrap();
            assert_eq!(range.to_string(), canonical);
            assert_eq!((range.size(), parse(canonical)), (size, Ok(range)));
        }
    }

    #[test]
    fn both_ends_are_included() {
        for (text, last) in [("192.0.2.200-220", 220), ("192.0.2.200/29", 207)] {
            let range = parse(text).unwrap();
            assert_eq!(range.first(), Ipv4Addr::new(192, 0, 2, 200));
            assert!((0..=255).filter(|n| range.contains(Ipv4Addr::new(192, 0, 2, *n))).eq(200..=last), "{text}");
        }
    }

    #[test]
    fn malformed_ranges_are_rejected() {
        for end in ["", "-", "-256", "-2.220", "-..220", "-+220", "-0220", "-210-220", "/29-220", "-220/24"] {
            assert!(parse(&format!("192.0.2.200{end}")).unwrap_err().starts_with("expected an IPv4 range"), "{end}");
        }
        assert!(parse(".200-.220").is_err() && parse("fd00::1-fd00::9").is_err());
        assert_eq!(parse("192.0.2.200-20").unwrap_err(), "the range ends before it starts");
    }
}
