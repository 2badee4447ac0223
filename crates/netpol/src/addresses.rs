//! Sets of IPv4 addresses.

use std::net::Ipv4Addr;

use trireme_machinery::cidr::Cidr;

/// A set of IPv4 addresses, stored as sorted ranges that neither overlap nor touch.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct AddressSet(Vec<(Ipv4Addr, Ipv4Addr)>);

impl AddressSet {
    /// The addresses of `cidr` that are in none of `exceptions`.
    #[must_use]
    pub fn block(cidr: Cidr, exceptions: &[Cidr]) -> Self {
        let holes = exceptions.iter().filter(|hole| hole.overlaps(cidr));
        let holes: Self = holes.map(|hole| (hole.first(), hole.last())).collect();
        let mut ranges = Vec::new();
        let mut next = Some(cidr.first());
        for (first, last) in holes.ranges() {
            if let Some(start) = next.filter(|start| *start < first) {
                ranges.push((start, Ipv4Addr::from(u32::from(first) - 1)));
            }
            next = successor(last);
        }
        ranges.extend(next.filter(|start| *start <= cidr.last()).map(|start| (start, cidr.last())));
        Self(ranges)
    }

    /// The first and last address of each range.
    pub fn ranges(&self) -> impl Iterator<Item = (Ipv4Addr, Ipv4Addr)> {
        self.0.iter().copied()
    }

    /// Whether the set has this address.
    #[must_use]
    pub fn contains(&self, address: Ipv4Addr) -> bool {
        self.ranges().any(|(first, last)| (first..=last).contains(&address))
    }

    /// Whether the set has no address.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// The union of inclusive ranges.
impl FromIterator<(Ipv4Addr, Ipv4Addr)> for AddressSet {
    fn from_iter<I: IntoIterator<Item = (Ipv4Addr, Ipv4Addr)>>(ranges: I) -> Self {
        let mut sorted: Vec<_> = ranges.into_iter().collect();
        sorted.sort_unstable();
        let mut merged: Vec<(Ipv4Addr, Ipv4Addr)> = Vec::new();
        for (first, last) in sorted {
            match merged.last_mut() {
                Some((_, end)) if successor(*end).is_none_or(|next| first <= next) => *end = last.max(*end),
                _ => merged.push((first, last)),
            }
        }
        Self(merged)
    }
}

fn successor(address: Ipv4Addr) -> Option<Ipv4Addr> {
    u32::from(address).checked_add(1).map(Ipv4Addr::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn block(cidr: &str, exceptions: &[&str]) -> AddressSet {
        let exceptions: Vec<Cidr> = exceptions.iter().map(|cidr| cidr.parse().unwrap()).collect();
        AddressSet::block(cidr.parse().unwrap(), &exceptions)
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
    }

    #[test]
    fn a_union_merges_ranges_that_overlap_or_touch() {
        let blocks = [block("0.0.0.0/0", &["10.0.0.1/32"]), block("10.0.0.1/32", &[]), block("250.0.0.0/8", &[])];
        let union: AddressSet = blocks.iter().flat_map(AddressSet::ranges).collect();
        assert_eq!(text(&union), ["0.0.0.0-255.255.255.255"]);
    }
}
