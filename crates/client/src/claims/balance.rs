//! Assigns shards to workers. It is deterministic, so workers that read the same records agree without coordination.
//!
//! Load is the number of keys plus one per shard, so that empty shards are spread too. One shard moves at a time, from the
//! most loaded worker that has a suitable one to the least loaded. Every move reduces the imbalance, so the process
//! terminates. A small imbalance is tolerated, and so is one about the size of the shard, which the next key would move
//! back.
//!
//! Workers count their shards at different times, so during a burst the later count looks larger. A move that is not
//! [pressing](Shift::pressing) should therefore be made only if it is still indicated a while later.

/// The input of balancing. Workers are identified by their index.
#[derive(Debug, Clone)]
pub(super) struct Situation {
    /// Whether each worker has renewed recently. The others neither give nor receive shards.
    pub(super) workers: Vec<bool>,
    /// The shards in their order.
    pub(super) shards: Vec<Shard>,
}

/// A shard.
#[derive(Debug, Clone, Copy)]
pub(super) struct Shard {
    /// Its holder, or `None` if it is free.
    pub(super) holder: Option<usize>,
    /// Its number of keys.
    pub(super) keys: u64,
}

/// A shard that should move to another worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Shift {
    /// The shard.
    pub(super) shard: u32,
    /// Its current holder.
    pub(super) from: usize,
    /// Its new holder.
    pub(super) to: usize,
    /// The receiver has less than half of an even share of the shards, as a new worker does, and should get more
    /// regardless of the key counts.
    pub(super) pressing: bool,
}

// === impl Shard ===

impl Shard {
    fn weight(self) -> u64 {
        self.keys.saturating_add(1)
    }
}

// === impl Situation ===

impl Situation {
    fn loads(&self) -> Vec<u64> {
        let mut loads = vec![0_u64; self.workers.len()];
        for shard in &self.shards {
            if let Some(load) = shard.holder.and_then(|holder| loads.get_mut(holder)) {
                *load = load.saturating_add(shard.weight());
            }
        }
        loads
    }

    /// The tolerated imbalance: a sixteenth of the worker's keys.
    fn slack(&self, worker: usize) -> u64 {
        let its = self.shards.iter().filter(|shard| shard.holder == Some(worker));
        its.fold(0_u64, |sum, shard| sum.saturating_add(shard.keys)) / 16
    }

    fn well(&self) -> impl Iterator<Item = usize> {
        self.workers.iter().enumerate().filter(|(_, well)| **well).map(|(worker, _)| worker)
    }

    fn numbered(&self) -> impl Iterator<Item = (u32, Shard)> {
        (0..).zip(self.shards.iter().copied())
    }

    /// Assigns the free shards, largest first, each to the least loaded worker.
    pub(super) fn share_out(&self) -> Vec<(u32, usize)> {
        let mut loads = self.loads();
        let mut free: Vec<(u32, Shard)> = self.numbered().filter(|(_, shard)| shard.holder.is_none()).collect();
        free.sort_by_key(|(_, shard)| std::cmp::Reverse(shard.keys));
        let mut shares = Vec::with_capacity(free.len());
        for (number, shard) in free {
            let Some(to) = self.well().min_by_key(|worker| loads[*worker]) else { break };
            loads[to] = loads[to].saturating_add(shard.weight());
            shares.push((number, to));
        }
        shares
    }

    /// The next move.
    pub(super) fn next_shift(&self) -> Option<Shift> {
        let loads = self.loads();
        let to = self.well().min_by_key(|worker| loads[*worker])?;
        let mut givers: Vec<usize> =
            self.well().filter(|from| loads[*from] > loads[to].saturating_add(self.slack(*from))).collect();
        givers.sort_by_key(|worker| std::cmp::Reverse(loads[*worker]));
        givers.into_iter().find_map(|from| {
            let gap = loads[from] - loads[to];
            let its = self.numbered().filter(|(_, shard)| shard.holder == Some(from));
            let useful = its.filter(|(_, shard)| shard.weight() <= gap - gap.div_ceil(4));
            let (shard, _) = useful.min_by_key(|(_, shard)| gap.abs_diff(shard.weight().saturating_mul(2)))?;
            let has = self.shards.iter().filter(|shard| shard.holder == Some(to)).count();
            let pressing = has * self.well().count() * 2 < self.shards.len();
            Some(Shift { shard, from, to, pressing })
        })
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{Rng as _, SeedableRng as _};

    use super::*;

    impl Situation {
        /// Free shards with these key counts.
        fn free(workers: usize, keys: impl IntoIterator<Item = u64>) -> Self {
            let shards = keys.into_iter().map(|keys| Shard { holder: None, keys }).collect();
            Self { workers: vec![true; workers], shards }
        }

        fn share(&mut self) {
            for (shard, to) in self.share_out() {
                self.shards[shard as usize].holder = Some(to);
            }
        }

        /// Applies moves until there are none, and returns them.
        fn settle(&mut self) -> Vec<Shift> {
            let mut shifts = Vec::new();
            while let Some(shift) = self.next_shift() {
                let shard = &mut self.shards[shift.shard as usize];
                assert_eq!(shard.holder.replace(shift.to), Some(shift.from));
                shifts.push(shift);
                assert!(shifts.len() < 10_000, "it never ends: {self:?}");
            }
            shifts
        }

        fn counts(&self) -> Vec<usize> {
            let of = |worker| self.shards.iter().filter(|shard| shard.holder == Some(worker)).count();
            (0..self.workers.len()).map(of).collect()
        }
    }

    /// A realistic load: most shards are small, some empty, and a few hot.
    fn keys(random: &mut StdRng) -> u64 {
        match random.random_range(0..10) {
            0..3 => 0,
            9 => random.random_range(500..5000),
            _ => random.random_range(1..100),
        }
    }

    #[test]
    fn empty_shards_are_spread_evenly() {
        for workers in 1..=9 {
            let mut all = Situation::free(workers, [0; 64]);
            all.share();
            let counts = all.counts();
            assert!(counts.iter().max().unwrap() - counts.iter().min().unwrap() <= 1, "{counts:?}");
            // The same holds after a worker joins.
            all.workers.push(true);
            let moved = all.settle();
            let counts = all.counts();
            assert!(counts.iter().max().unwrap() - counts.iter().min().unwrap() <= 1, "{counts:?}");
            assert!(moved.iter().all(|shift| shift.to == workers), "only the new one gets something");
        }
    }

    #[test]
    fn any_situation_settles_in_balance_and_stays() {
        for seed in 0..2_000 {
            let mut random = StdRng::seed_from_u64(seed);
            let workers = random.random_range(1..9);
            let shards = random.random_range(1..65);
            let mut all = Situation::free(workers, (0..shards).map(|_| keys(&mut random)).collect::<Vec<_>>());
            for shard in &mut all.shards {
                shard.holder = Some(random.random_range(0..workers));
            }
            let shifts = all.settle();
            assert!(shifts.len() <= shards * 2, "seed {seed}: {} moves of {shards}", shifts.len());
            let loads = all.loads();
            let least = *loads.iter().min().unwrap();
            for shard in &all.shards {
                // Any large imbalance is due to one indivisible shard.
                let load = loads[shard.holder.unwrap()];
                let gap = load - least;
                assert!(gap <= load / 16 || shard.weight() * 4 > gap * 3 - 3, "seed {seed}: {all:?}");
            }
        }
    }

    #[test]
    fn small_changes_move_nothing_back_and_forth() {
        for seed in 0..200 {
            let mut random = StdRng::seed_from_u64(seed);
            let mut all = Situation::free(4, (0..128).map(|_| random.random_range(20..60)).collect::<Vec<_>>());
            all.share();
            all.settle();
            let usual: Vec<u64> = all.shards.iter().map(|shard| shard.keys).collect();
            let mut moves = 0;
            for _ in 0..200 {
                for (shard, keys) in all.shards.iter_mut().zip(&usual) {
                    shard.keys = keys + random.random_range(0..=keys / 10);
                }
                moves += all.settle().len();
            }
            assert!(moves <= 4, "seed {seed}: {moves} moves");
        }
    }

    #[test]
    fn only_a_worker_that_has_hardly_anything_is_pressing() {
        let mut all = Situation::free(2, [10; 8]);
        all.shards.iter_mut().for_each(|shard| shard.holder = Some(0));
        let pressing: Vec<bool> = all.settle().iter().map(|shift| shift.pressing).collect();
        assert_eq!(pressing, [true, true, false, false]);
    }

    #[test]
    fn who_is_not_well_gets_nothing() {
        let mut all = Situation::free(3, [5; 9]);
        all.workers[1] = false;
        all.share();
        assert_eq!(all.counts(), [5, 0, 4]);
        assert_eq!(all.next_shift(), None);
        all.workers = vec![false; 3];
        assert_eq!((all.next_shift(), all.share_out()), (None, vec![]));
    }

    #[test]
    fn a_shard_that_is_too_big_to_share_keeps_no_other_back() {
        // The first has one giant, the second ten small ones, the third nothing.
        let mut all = Situation::free(3, std::iter::once(100_000).chain([50; 10]));
        all.shards[0].holder = Some(0);
        all.shards[1..].iter_mut().for_each(|shard| shard.holder = Some(1));
        all.settle();
        assert_eq!(all.counts(), [1, 5, 5]);
    }
}
