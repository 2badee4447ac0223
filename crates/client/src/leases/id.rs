//! Identifies a lease within its group.

use std::fmt;

use trireme_machinery::shard::PARTS_PER_SHARD;

/// The lease of a shard, or of one part of a split shard. A shard's lease sorts directly before those of its parts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LeaseId {
    pub(crate) shard: u32,
    pub(crate) part: Option<u32>,
}

impl LeaseId {
    /// The shard's own lease.
    pub(crate) fn of_shard(shard: u32) -> Self {
        Self { shard, part: None }
    }

    /// The leases of a split shard's parts.
    pub(super) fn of_parts(shard: u32) -> impl Iterator<Item = Self> {
        (0..PARTS_PER_SHARD).map(move |part| Self { shard, part: Some(part) })
    }

    /// Parses the form that `Display` writes.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let Some((shard, part)) = text.split_once("-part-") else { return text.parse().ok().map(Self::of_shard) };
        Some(Self { shard: shard.parse().ok()?, part: Some(part.parse().ok().filter(|part| *part < PARTS_PER_SHARD)?) })
    }
}

impl fmt::Display for LeaseId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.shard)?;
        self.part.map_or(Ok(()), |part| write!(f, "-part-{part}"))
    }
}
