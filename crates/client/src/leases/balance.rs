//! Assigns shards to workers. It is deterministic, so workers that read the same records agree without coordination.
//!
//! Load is the number of keys plus one per shard, so that empty shards are spread too. One shard moves at a time, from
//! the most loaded worker that has a suitable one to the least loaded. Every move reduces the imbalance, so the process
//! terminates. A small imbalance is tolerated, and so is one about the size of the shard, since one more key would move
//! that shard back.
//!
//! Workers count their shards at different times, so during a burst the later count looks larger. A move that is not
//! [urgent](Transfer::urgent) should therefore be made only if it is still indicated a while later.

/// The input of balancing. Workers are identified by their index.
#[derive(Debug, Clone)]
pub(super) struct Assignment {
    /// Whether each worker has renewed recently. The others neither give nor receive shards.
    pub(super) worker_health: Vec<bool>,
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
pub(super) struct Transfer {
    /// The shard.
    pub(super) shard: u32,
    /// Its current holder.
    pub(super) from: usize,
    /// Its new holder.
    pub(super) to: usize,
    /// The receiver has less than half of an even share of the shards, as a new worker does, and should get more
    /// regardless of the key counts.
    pub(super) urgent: bool,
}

// === impl Shard ===

impl Shard {
    fn weight(self) -> u64 {
        self.keys.saturating_add(1)
    }
}

// === impl Assignment ===

impl Assignment {
    fn loads(&self) -> Vec<u64> {
        let mut loads = vec![0_u64; self.worker_health.len()];
        for shard in &self.shards {
            if let Some(load) = shard.holder.and_then(|holder| loads.get_mut(holder)) {
                *load = load.saturating_add(shard.weight());
            }
        }
        loads
    }

    /// The tolerated imbalance: a sixteenth of the worker's keys.
    fn tolerance(&self, worker: usize) -> u64 {
        let held_shards = self.shards.iter().filter(|shard| shard.holder == Some(worker));
        held_shards.fold(0_u64, |sum, shard| sum.saturating_add(shard.keys)) / 16
    }

    fn healthy_workers(&self) -> impl Iterator<Item = usize> {
        self.worker_health.iter().enumerate().filter(|(_, healthy)| **healthy).map(|(worker, _)| worker)
    }

    fn indexed_shards(&self) -> impl Iterator<Item = (u32, Shard)> {
        (0..).zip(self.shards.iter().copied())
    }

    /// Assigns the free shards, largest first, each to the least loaded worker.
    pub(super) fn assign_free(&self) -> Vec<(u32, usize)> {
        let mut loads = self.loads();
        let mut free: Vec<(u32, Shard)> = self.indexed_shards().filter(|(_, shard)| shard.holder.is_none()).collect();
        free.sort_by_key(|(_, shard)| std::cmp::Reverse(shard.keys));
        let mut assignments = Vec::with_capacity(free.len());
        for (number, shard) in free {
            let Some(to) = self.healthy_workers().min_by_key(|worker| loads[*worker]) else { break };
            loads[to] = loads[to].saturating_add(shard.weight());
            assignments.push((number, to));
        }
        assignments
    }

    /// The next move.
    pub(super) fn next_transfer(&self) -> Option<Transfer> {
        let loads = self.loads();
        let to = self.healthy_workers().min_by_key(|worker| loads[*worker])?;
        let mut donors: Vec<usize> = self
            .healthy_workers()
            .filter(|from| loads[*from] > loads[to].saturating_add(self.tolerance(*from)))
            .collect();
        donors.sort_by_key(|worker| std::cmp::Reverse(loads[*worker]));
        donors.into_iter().find_map(|from| {
            let gap = loads[from] - loads[to];
            let held_shards = self.indexed_shards().filter(|(_, shard)| shard.holder == Some(from));
            let candidates = held_shards.filter(|(_, shard)| shard.weight() <= gap - gap.div_ceil(4));
            let (shard, _) = candidates.min_by_key(|(_, shard)| gap.abs_diff(shard.weight().saturating_mul(2)))?;
            let target_shards = self.shards.iter().filter(|shard| shard.holder == Some(to)).count();
            let urgent = target_shards * self.healthy_workers().count() * 2 < self.shards.len();
            Some(Transfer { shard, from, to, urgent })
        })
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    impl Assignment {
        /// Free shards with these key counts.
        fn unassigned(workers: usize, keys: impl IntoIterator<Item = u64>) -> Self {
            let shards = keys.into_iter().map(|keys| Shard { holder: None, keys }).collect();
            Self { worker_health: vec![true; workers], shards }
        }

        fn assign_all(&mut self) {
            for (shard, to) in self.assign_free() {
                self.shards[shard as usize].holder = Some(to);
            }
        }

        /// Applies moves until there are none, and returns them.
        fn settle(&mut self) -> Vec<Transfer> {
            let mut transfers = Vec::new();
            while let Some(transfer) = self.next_transfer() {
                let shard = &mut self.shards[transfer.shard as usize];
                assert_eq!(shard.holder.replace(transfer.to), Some(transfer.from));
                transfers.push(transfer);
                assert!(transfers.len() < 10_000, "balancing does not terminate: {self:?}");
            }
            transfers
        }

        fn counts(&self) -> Vec<usize> {
            let count = |worker| self.shards.iter().filter(|shard| shard.holder == Some(worker)).count();
            (0..self.worker_health.len()).map(count).collect()
        }
    }

    /// A realistic load: most shards are small, some empty, and a few hot.
    fn random_key_count(rng: &mut StdRng) -> u64 {
        match rng.random_range(0..10) {
            0..3 => 0,
            9 => rng.random_range(500..5000),
            _ => rng.random_range(1..100),
        }
    }

    #[test]
    fn empty_shards_are_spread_evenly() {
        for workers in 1..=9 {
            let mut assignment = Assignment::unassigned(workers, [0; 64]);
            assignment.assign_all();
            let counts = assignment.counts();
            assert!(counts.iter().max().unwrap() - counts.iter().min().unwrap() <= 1, "{counts:?}");
            // The same holds after a worker joins.
            assignment.worker_health.push(true);
            let moved = assignment.settle();
            let counts = assignment.counts();
            assert!(counts.iter().max().unwrap() - counts.iter().min().unwrap() <= 1, "{counts:?}");
            assert!(moved.iter().all(|transfer| transfer.to == workers), "only the new worker receives shards");
        }
    }

    #[test]
    fn any_assignment_converges_to_balance() {
        for seed in 0..2_000 {
            let mut rng = StdRng::seed_from_u64(seed);
            let workers = rng.random_range(1..9);
            let shards = rng.random_range(1..65);
            let mut assignment =
                Assignment::unassigned(workers, (0..shards).map(|_| random_key_count(&mut rng)).collect::<Vec<_>>());
            for shard in &mut assignment.shards {
                shard.holder = Some(rng.random_range(0..workers));
            }
            let transfers = assignment.settle();
            assert!(transfers.len() <= shards * 2, "seed {seed}: {} moves of {shards}", transfers.len());
            let loads = assignment.loads();
            let min_load = *loads.iter().min().unwrap();
            for shard in &assignment.shards {
                // Any large imbalance is due to one indivisible shard.
                let load = loads[shard.holder.unwrap()];
                let gap = load - min_load;
                assert!(gap <= load / 16 || shard.weight() * 4 > gap * 3 - 3, "seed {seed}: {assignment:?}");
            }
        }
    }

    #[test]
    fn small_changes_cause_no_oscillation() {
        for seed in 0..200 {
            let mut rng = StdRng::seed_from_u64(seed);
            let mut assignment =
                Assignment::unassigned(4, (0..128).map(|_| rng.random_range(20..60)).collect::<Vec<_>>());
            assignment.assign_all();
            assignment.settle();
            let baseline: Vec<u64> = assignment.shards.iter().map(|shard| shard.keys).collect();
            let mut moves = 0;
            for _ in 0..200 {
                for (shard, keys) in assignment.shards.iter_mut().zip(&baseline) {
                    shard.keys = keys + rng.random_range(0..=keys / 10);
                }
                moves += assignment.settle().len();
            }
            assert!(moves <= 4, "seed {seed}: {moves} moves");
        }
    }

    #[test]
    fn only_a_nearly_idle_worker_is_urgent() {
        let mut assignment = Assignment::unassigned(2, [10; 8]);
        assignment.shards.iter_mut().for_each(|shard| shard.holder = Some(0));
        let urgent: Vec<bool> = assignment.settle().iter().map(|transfer| transfer.urgent).collect();
        assert_eq!(urgent, [true, true, false, false]);
    }

    #[test]
    fn unhealthy_workers_get_no_shards() {
        let mut assignment = Assignment::unassigned(3, [5; 9]);
        assignment.worker_health[1] = false;
        assignment.assign_all();
        assert_eq!(assignment.counts(), [5, 0, 4]);
        assert_eq!(assignment.next_transfer(), None);
        assignment.worker_health = vec![false; 3];
        assert_eq!((assignment.next_transfer(), assignment.assign_free()), (None, vec![]));
    }

    #[test]
    fn a_huge_shard_does_not_block_other_moves() {
        // The first worker has one huge shard, the second ten small ones, and the third none.
        let mut assignment = Assignment::unassigned(3, std::iter::once(100_000).chain([50; 10]));
        assignment.shards[0].holder = Some(0);
        assignment.shards[1..].iter_mut().for_each(|shard| shard.holder = Some(1));
        assignment.settle();
        assert_eq!(assignment.counts(), [1, 5, 5]);
    }
}
