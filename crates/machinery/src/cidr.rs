//! IP address ranges in CIDR notation.

use std::net::IpAddr;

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
        IpAddr::V4(address) => {
            let mask = u32::MAX.checked_shl(32 - u32::from(bits)).unwrap_or(0);
            IpAddr::from((u32::from(address) & mask).to_be_bytes())
        }
        IpAddr::V6(address) => {
            let mask = u128::MAX.checked_shl(128 - u32::from(bits)).unwrap_or(0);
            IpAddr::from((u128::from(address) & mask).to_be_bytes())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_bits_are_masked() {
        let network = |text: &str| parse(text).map(|(address, bits)| network(address, bits).to_string());
        for (text, expected) in [("10.1.2.3/8", "10.0.0.0"), ("10.1.2.3/0", "0.0.0.0"), ("10.1.2.3/32", "10.1.2.3")] {
            assert_eq!(network(text).unwrap(), expected);
        }
        assert_eq!(network("2001:db8::1/32").unwrap(), "2001:db8::");
        assert_eq!(network("2001:db8::1/0").unwrap(), "::");
    }

    #[test]
    fn rejects_invalid_cidrs() {
        for bad in ["10.0.0.0", "10.0.0.0/33", "10.0.0.0/08", "10.0.0.0/+8", "10.0.0.0/", "x/8"] {
            assert!(parse(bad).is_none(), "{bad}");
        }
    }
}
