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

/// A shard and its epoch: the revision at which its lease was acquired.
pub(super) type ShardEpoch = (u32, i64);

/// The shards that an informer has listed, and their revisions.
#[derive(Debug)]
pub(super) struct ShardRevisions {
    /// The holdings that the shards belong to.
    holdings: Arc<Holdings>,
    /// The number of shards in `holdings`.
    held: usize,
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

impl ShardRevisions {
    pub(super) fn new(holdings: Arc<Holdings>) -> Self {
        Self { held: holdings.iter().count(), holdings, shards: BTreeMap::new(), revision: UNSYNCED }
    }

    /// The state of an informer that has listed the `covered` shards and watched them up to `revision`.
    pub(super) fn resume(covered: Arc<Holdings>, revision: i64) -> Self {
        let shards: Vec<ShardEpoch> = covered.iter().collect();
        let mut shard_revisions = Self::new(covered);
        shard_revisions.mark_listed(&shards, revision);
        shard_revisions
    }

    /// Whether there is no shard to list or watch.
    pub(super) fn is_empty(&self) -> bool {
        self.shards.is_empty() && self.held == 0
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
        self.held = holdings.iter().count();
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
        // This runs after every batch of events. Every listed shard is held.
        if self.held == self.shards.len() {
            return Vec::new();
        }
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
        let mut shard_revisions = ShardRevisions::new(holdings(&[(0, 5)]));
        assert_eq!((shard_revisions.unsynced_shards(), shard_revisions.revision()), (vec![(0, 5)], UNSYNCED));
        shard_revisions.mark_listed(&[(0, 5)], 10);
        shard_revisions.advance(20);
        assert!(!shard_revisions.set_holdings(holdings(&[(0, 5), (2, 12)])));
        assert_eq!(shard_revisions.unsynced_shards(), [(2, 12)]);
        // The watch advanced during the list.
        shard_revisions.advance(30);
        shard_revisions.mark_listed(&[(2, 12)], 15);
        assert_eq!(shard_revisions.revision(), 15, "the next watch starts at the new shard's revision");
        assert!(
            !shard_revisions.is_new_event(0, 25)
                && !shard_revisions.is_new_event(0, 30)
                && shard_revisions.is_new_event(0, 31)
        );
        assert!(
            !shard_revisions.is_new_event(2, 15)
                && shard_revisions.is_new_event(2, 16)
                && !shard_revisions.is_new_event(3, 99)
        );
        shard_revisions.advance(40);
        shard_revisions.mark_listed(&[(1, 13)], 50);
        assert_eq!(shard_revisions.revision(), 40);
        assert!(!shard_revisions.is_new_event(2, 40) && shard_revisions.is_new_event(2, 41));
    }

    #[test]
    fn a_reacquired_shard_is_relisted() {
        let mut shard_revisions = ShardRevisions::new(holdings(&[(0, 5), (1, 6)]));
        shard_revisions.mark_listed(&[(0, 5), (1, 6)], 10);
        assert!(shard_revisions.set_holdings(holdings(&[(0, 11), (1, 6)])));
        assert_eq!((shard_revisions.unsynced_shards(), shard_revisions.all()), (vec![(0, 11)], vec![(1, 6), (0, 11)]));
        // With another shard count, the same number covers different keys.
        assert!(shard_revisions.set_holdings(Arc::new(Holdings::new(8, [(1, 6)]))));
        assert_eq!((shard_revisions.contains(1), shard_revisions.unsynced_shards()), (false, vec![(1, 6)]));
    }

    #[test]
    fn a_selector_is_used_only_for_a_subset_of_shards() {
        let shard_revisions = ShardRevisions::new(holdings(&[]));
        assert!(shard_revisions.selector(&[(0, 1), (1, 1), (2, 1), (3, 1)]).is_none());
        assert!(shard_revisions.selector(&[(2, 1)]).is_some_and(|selector| !selector.contains_key("")));
        assert!(ShardRevisions::new(Arc::new(Holdings::new(1, []))).selector(&[(0, 1)]).is_none());
    }
}
