//! Tracks which shards an informer holds, and the revision of each. No I/O.
//!
//! A new shard is listed while the others are still watched, so their revisions differ. The next watch starts from the
//! oldest, and events that a shard has already seen are skipped.

use std::collections::BTreeMap;
use std::sync::Arc;

use trireme_machinery::shard::{Range, Selector};

use crate::leases::Holdings;

/// The revision of an informer that has not listed yet.
pub(super) const UNSYNCED: i64 = -1;

/// A shard and its epoch.
pub(super) type ShardEpoch = (u32, i64);

/// The shards that an informer has listed, and their revisions.
#[derive(Debug)]
pub(super) struct Coverage {
    /// The holdings that the shards belong to.
    holdings: Arc<Holdings>,
    shards: BTreeMap<u32, ListedShard>,
    /// Every shard is current up to this revision.
    revision: i64,
}

#[derive(Debug, Clone, Copy)]
struct ListedShard {
    epoch: i64,
    /// The shard's revision when the watch was opened, or when it was listed later.
    revision: i64,
}

impl Coverage {
    pub(super) fn new(holdings: Arc<Holdings>) -> Self {
        Self { holdings, shards: BTreeMap::new(), revision: UNSYNCED }
    }

    /// The coverage of an informer that has listed the `covered` shards and watched them up to `revision`.
    pub(super) fn resume(covered: Arc<Holdings>, revision: i64) -> Self {
        let shards: Vec<ShardEpoch> = covered.iter().collect();
        let mut coverage = Self::new(covered);
        coverage.mark_listed(&shards, revision);
        coverage
    }

    /// Whether there is no shard to list or watch.
    pub(super) fn is_empty(&self) -> bool {
        self.shards.is_empty() && self.holdings.iter().next().is_none()
    }

    pub(super) fn revision(&self) -> i64 {
        self.revision
    }

    /// The shards, each with the epoch in which it was listed.
    pub(super) fn shards(&self) -> impl Iterator<Item = ShardEpoch> {
        self.shards.iter().map(|(shard, state)| (*shard, state.epoch))
    }

    /// Applies new holdings. Drops the shards that were lost or reacquired, and returns whether there were any.
    pub(super) fn set_holdings(&mut self, holdings: Arc<Holdings>) -> bool {
        let before = self.shards.len();
        let renumbered = holdings.shards() != self.holdings.shards();
        self.shards.retain(|shard, state| !renumbered && holdings.epoch(*shard) == Some(state.epoch));
        self.holdings = holdings;
        self.shards.len() < before
    }

    /// The listed shards, as holdings.
    pub(super) fn holdings(&self) -> Holdings {
        Holdings::new(self.holdings.shards(), self.shards())
    }

    /// Whether the shard is held in this epoch.
    pub(super) fn is_held(&self, (shard, epoch): &ShardEpoch) -> bool {
        self.holdings.epoch(*shard) == Some(*epoch)
    }

    /// The shards that are held and have not been listed yet.
    pub(super) fn unsynced_shards(&self) -> Vec<ShardEpoch> {
        self.holdings.iter().filter(|(shard, _)| !self.shards.contains_key(shard)).collect()
    }

    /// The listed and the missing shards.
    pub(super) fn all(&self) -> Vec<ShardEpoch> {
        self.shards().chain(self.unsynced_shards()).collect()
    }

    /// The shard selector for a request, or `None` for everything.
    pub(super) fn selector(&self, shards: &[ShardEpoch]) -> Option<Selector> {
        let ranges = shards.iter().map(|(shard, _)| self.holdings.range(*shard)).collect::<Vec<_>>();
        Some(Selector::from(ranges)).filter(|selector| *selector != Selector::from(Range::EVERYTHING))
    }

    /// The shard of a partition key.
    pub(super) fn shard_of(&self, partition_key: &str) -> u32 {
        self.holdings.shard_of(partition_key)
    }

    pub(super) fn contains(&self, shard: u32) -> bool {
        self.shards.contains_key(&shard)
    }

    /// Whether an event is new: its shard is listed, and at an earlier revision.
    pub(super) fn is_new_event(&self, shard: u32, revision: i64) -> bool {
        self.shards.get(&shard).is_some_and(|state| state.revision < revision)
    }

    /// Records that these shards were listed at a revision. The watch must then be reopened.
    pub(super) fn mark_listed(&mut self, shards: &[ShardEpoch], revision: i64) {
        for state in self.shards.values_mut() {
            state.revision = state.revision.max(self.revision);
        }
        self.shards.extend(shards.iter().map(|(shard, epoch)| (*shard, ListedShard { epoch: *epoch, revision })));
        self.revision = self.shards.values().map(|state| state.revision).min().unwrap_or(revision);
    }

    /// Records that the watch has reached a revision.
    pub(super) fn advance(&mut self, revision: i64) {
        self.revision = self.revision.max(revision);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn holdings(shards: &[ShardEpoch]) -> Arc<Holdings> {
        Arc::new(Holdings::new(4, shards.iter().copied()))
    }

    #[test]
    fn a_new_shard_has_its_own_revision() {
        let mut coverage = Coverage::new(holdings(&[(0, 5)]));
        assert_eq!((coverage.unsynced_shards(), coverage.revision()), (vec![(0, 5)], UNSYNCED));
        coverage.mark_listed(&[(0, 5)], 10);
        coverage.advance(20);
        assert!(!coverage.set_holdings(holdings(&[(0, 5), (2, 12)])));
        assert_eq!(coverage.unsynced_shards(), [(2, 12)]);
        // The watch advanced during the list.
        coverage.advance(30);
        coverage.mark_listed(&[(2, 12)], 15);
        assert_eq!(coverage.revision(), 15, "the next watch starts at the new shard's revision");
        assert!(!coverage.is_new_event(0, 25) && !coverage.is_new_event(0, 30) && coverage.is_new_event(0, 31));
        assert!(!coverage.is_new_event(2, 15) && coverage.is_new_event(2, 16) && !coverage.is_new_event(3, 99));
        coverage.advance(40);
        coverage.mark_listed(&[(1, 13)], 50);
        assert_eq!(coverage.revision(), 40);
        assert!(!coverage.is_new_event(2, 40) && coverage.is_new_event(2, 41));
    }

    #[test]
    fn a_reacquired_shard_is_relisted() {
        let mut coverage = Coverage::new(holdings(&[(0, 5), (1, 6)]));
        coverage.mark_listed(&[(0, 5), (1, 6)], 10);
        assert!(coverage.set_holdings(holdings(&[(0, 11), (1, 6)])));
        assert_eq!((coverage.unsynced_shards(), coverage.all()), (vec![(0, 11)], vec![(1, 6), (0, 11)]));
        // With another shard count, the same number covers different keys.
        assert!(coverage.set_holdings(Arc::new(Holdings::new(8, [(1, 6)]))));
        assert_eq!((coverage.contains(1), coverage.unsynced_shards()), (false, vec![(1, 6)]));
    }

    #[test]
    fn a_selector_is_used_only_for_a_subset_of_shards() {
        let coverage = Coverage::new(holdings(&[]));
        assert!(coverage.selector(&[(0, 1), (1, 1), (2, 1), (3, 1)]).is_none());
        assert!(coverage.selector(&[(2, 1)]).is_some_and(|selector| !selector.contains_key("")));
        assert!(Coverage::new(Arc::new(Holdings::new(1, []))).selector(&[(0, 1)]).is_none());
    }
}
