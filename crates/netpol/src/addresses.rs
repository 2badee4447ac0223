//! Sets of IP addresses.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;

/// A set of addresses of both families, stored as sorted ranges that neither overlap nor touch.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct AddressSet(Vec<(IpAddr, IpAddr)>);

impl AddressSet {
    pub(crate) fn ip_block(cidr: IpNet, exceptions: &[IpNet]) -> Self {
        let holes = exceptions.iter().filter(|hole| hole.contains(&cidr) || cidr.contains(*hole));
        let holes = Self::from_ranges(holes.map(|hole| (hole.network(), hole.broadcast())));
        let mut ranges = Vec::new();
        let mut next = Some(cidr.network());
        for (first, last) in holes.ranges() {
            ranges.extend(next.filter(|start| *start < first).zip(offset(first, -1)));
            next = offset(last, 1);
        }
        ranges.extend(next.filter(|start| *start <= cidr.broadcast()).map(|start| (start, cidr.broadcast())));
        Self(ranges)
    }

    /// The union of inclusive ranges, each within one family.
    #[must_use]
    pub fn from_ranges(ranges: impl IntoIterator<Item = (IpAddr, IpAddr)>) -> Self {
        let mut sorted: Vec<_> = ranges.into_iter().collect();
        sorted.sort_unstable();
        let mut merged: Vec<(IpAddr, IpAddr)> = Vec::new();
        for (first, last) in sorted {
            match merged.last_mut() {
                Some((_, end)) if first <= offset(*end, 1).unwrap_or(*end) => *end = last.max(*end),
                _ => merged.push((first, last)),
            }
        }
        Self(merged)
    }

    /// The first and last address of each range, with IPv4 before IPv6.
    pub fn ranges(&self) -> impl Iterator<Item = (IpAddr, IpAddr)> {
        self.0.iter().copied()
    }

    /// Whether the set has this address.
    #[must_use]
    pub fn contains(&self, address: IpAddr) -> bool {
        self.ranges().any(|(first, last)| (first..=last).contains(&address))
    }

    /// Whether the set has no address.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// `None` beyond the ends of the address's family.
fn offset(address: IpAddr, by: i8) -> Option<IpAddr> {
    Some(match address {
        IpAddr::V4(address) => Ipv4Addr::from(address.to_bits().checked_add_signed(by.into())?).into(),
        IpAddr::V6(address) => Ipv6Addr::from(address.to_bits().checked_add_signed(by.into())?).into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn block(cidr: &str, exceptions: &[&str]) -> AddressSet {
        let exceptions: Vec<IpNet> = exceptions.iter().map(|cidr| cidr.parse().unwrap()).collect();
        AddressSet::ip_block(cidr.parse().unwrap(), &exceptions)
    }

    fn text(set: &AddressSet) -> Vec<String> {
        set.ranges().map(|(first, last)| format!("{first}-{last}")).collect()
    }

    #[test]
    fn block_excludes_its_exceptions() {
        let middle = block("10.0.0.0/8", &["10.1.0.0/16", "10.1.2.0/24", "192.168.0.0/16"]);
        assert_eq!(text(&middle), ["10.0.0.0-10.0.255.255", "10.2.0.0-10.255.255.255"]);
        let edges = block("0.0.0.0/0", &["0.0.0.0/8", "255.0.0.0/8"]);
        assert_eq!(text(&edges), ["1.0.0.0-254.255.255.255"]);
        assert!(block("10.0.0.0/24", &["10.0.0.0/25", "10.0.0.128/25"]).is_empty());
        assert!(block("10.0.0.0/24", &["10.0.0.0/8"]).is_empty());
        assert_eq!(text(&block("fd00::/120", &["fd00::10/124", "0.0.0.0/0"])), ["fd00::-fd00::f", "fd00::20-fd00::ff"]);
    }

    #[test]
    fn a_union_merges_ranges_that_overlap_or_touch() {
        let blocks = [block("0.0.0.0/0", &["10.0.0.1/32"]), block("10.0.0.1/32", &[]), block("250.0.0.0/8", &[])];
        let union = AddressSet::from_ranges(blocks.iter().flat_map(AddressSet::ranges));
        assert_eq!(text(&union), ["0.0.0.0-255.255.255.255"]);
        let both = AddressSet::from_ranges(union.ranges().chain(block("::/127", &[]).ranges()));
        assert_eq!(text(&both), ["0.0.0.0-255.255.255.255", "::-::1"]);
    }
}
