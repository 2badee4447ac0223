//! Decides which shards to split and to merge. No I/O.
//!
//! A split shard's keys are divided by name into parts, which are spread evenly over the workers. Each of those
//! watches the whole shard, so only a shard that balancing cannot even out is split. Its holder makes every change of
//! layout:
//!
//! 1. **Split.** It rewrites the shard's record as split, which fences its own earlier writes. The parts are now free.
//! 2. A worker acquires a part by writing its record with the number of the split. It starts work only after a read has
//!    shown both that record and the shard in that split.
//! 3. **Merge.** The holder rewrites the record as merging, after which no read lets work in a part start.
//! 4. It deletes the parts' records, which fences all work that had started.
//! 5. Once a read shows none, it rewrites the record as whole. A delayed request may still create a part's record, but
//!    no worker ever acts on that.
//!
//! So at every revision, each key is covered by at most one lease under which a worker writes.

/// The maximum number of split shards, which bounds the number of Leases and each worker's cache.
const MAX_SPLIT_SHARDS: usize = 8;

/// The sizes of a group's shards, as one worker knows them.
#[derive(Debug, Clone)]
pub(super) struct ShardSizes {
    /// The minimum number of keys for a shard to be split; 0 disables splitting.
    pub(super) threshold: u64,
    /// The number of healthy workers.
    pub(super) workers: u64,
    pub(super) shards: Vec<ShardSize>,
}

/// The size of a shard.
#[derive(Debug, Clone, Copy)]
pub(super) struct ShardSize {
    pub(super) shard: u32,
    pub(super) keys: u64,
    /// This worker holds it and has counted it. Other counts may be minutes old.
    pub(super) held: bool,
    pub(super) split: bool,
}

impl ShardSizes {
    fn unsplit(&self) -> impl Iterator<Item = &ShardSize> {
        self.shards.iter().filter(|size| !size.split)
    }

    fn can_split(&self) -> bool {
        self.threshold > 0 && self.workers > 1
    }

    /// Whether this many keys exceed a worker's even share, times `quarters` / 4.
    fn exceeds_share(&self, keys: u64, quarters: u64) -> bool {
        keys.saturating_mul(self.workers * 4) > total(self.shards.iter()).saturating_mul(quarters)
    }

    /// The held shard to split: one with more than 1.5 times a worker's even share. It must also have most of this
    /// worker's keys, since the other workers' counts lag while a cluster grows.
    pub(super) fn shard_to_split(&self) -> Option<u32> {
        let held = || self.unsplit().filter(|size| size.held);
        let largest = held().max_by_key(|size| size.keys)?;
        let has_room = self.shards.iter().filter(|size| size.split).count() < MAX_SPLIT_SHARDS;
        let is_oversized = largest.keys >= self.threshold
            && self.exceeds_share(largest.keys, 6)
            && largest.keys.saturating_mul(2) > total(held());
        (self.can_split() && has_room && is_oversized).then_some(largest.shard)
    }

    /// The held split shards that have fallen well below the size at which they would be split.
    pub(super) fn shards_to_merge(&self) -> Vec<u32> {
        let is_small = |keys: u64| keys.saturating_mul(2) < self.threshold || !self.exceeds_share(keys, 5);
        let held = self.shards.iter().filter(|size| size.held && size.split);
        held.filter(|size| !self.can_split() || is_small(size.keys)).map(|size| size.shard).collect()
    }
}

fn total<'a>(shards: impl Iterator<Item = &'a ShardSize>) -> u64 {
    shards.fold(0, |sum, size| sum.saturating_add(size.keys))
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    fn sizes(workers: u64, held: &[u64], others: &[u64]) -> ShardSizes {
        let entries = held.iter().map(|keys| (*keys, true)).chain(others.iter().map(|keys| (*keys, false)));
        let shards =
            (0..).zip(entries).map(|(shard, (keys, held))| ShardSize { shard, keys, held, split: false }).collect();
        ShardSizes { threshold: 200, workers, shards }
    }

    #[test]
    fn only_a_shard_that_balancing_cannot_even_out_is_split() {
        assert_eq!(sizes(4, &[3, 200, 5], &[10, 20]).shard_to_split(), Some(1));
        assert_eq!(sizes(4, &[3, 199, 5], &[10, 20]).shard_to_split(), None, "it is small");
        assert_eq!(sizes(1, &[3, 5000], &[]).shard_to_split(), None, "there is no other worker");
        assert_eq!(sizes(2, &[1400], &[1000]).shard_to_split(), None, "the load is nearly even");
        assert_eq!(sizes(4, &[10], &[5000]).shard_to_split(), None, "another worker holds it");
        assert_eq!(sizes(32, &[400; 4], &[0; 124]).shard_to_split(), None, "the other counts may be stale");
        assert_eq!(ShardSizes { threshold: 0, ..sizes(4, &[5000], &[]) }.shard_to_split(), None, "splits are disabled");
    }

    #[test]
    fn one_split_does_not_cause_the_next() {
        let mut group = sizes(4, &[1000], &[5000]);
        group.shards[1].split = true;
        assert_eq!(group.shard_to_split(), None);
    }

    #[test]
    fn a_shard_is_merged_when_it_is_no_longer_oversized() {
        let to_merge = |mut sizes: ShardSizes| {
            sizes.shards[0].split = true;
            sizes.shards_to_merge().pop()
        };
        assert_eq!(to_merge(sizes(4, &[100], &[10])), None);
        assert_eq!(to_merge(sizes(4, &[99], &[10])), Some(0), "it has shrunk");
        assert_eq!(to_merge(sizes(4, &[300], &[1000; 3])), Some(0), "the others have grown");
        assert_eq!(to_merge(sizes(1, &[5000], &[])), Some(0), "one worker is left");
    }

    #[test]
    fn splits_are_bounded_and_never_undone_by_the_same_sizes() {
        for seed in 0..500 {
            let mut rng = StdRng::seed_from_u64(seed);
            let keys: Vec<u64> = (0..16).map(|_| 1 << rng.random_range(0..30)).collect();
            let mut group = sizes(rng.random_range(1..9), &keys, &[]);
            while let Some(shard) = group.shard_to_split() {
                group.shards[shard as usize].split = true;
                assert_eq!(group.shards_to_merge().pop(), None, "seed {seed}");
            }
            assert!(group.shards.iter().filter(|size| size.split).count() <= MAX_SPLIT_SHARDS, "seed {seed}");
        }
    }
}
