//! An immutable view of the shards that a worker holds, and the count of operations in progress in each.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::sync::watch;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;
use trireme_machinery::shard::{self, Range};

use super::settings::Names;
use crate::fence::Fence;

/// The shards that a worker holds at one moment, each with its epoch: the revision of its lease record.
#[derive(Debug, Clone, PartialEq)]
pub struct Holdings {
    shards: u32,
    held: BTreeMap<u32, Term>,
}

/// The holding of one shard, from its acquisition until it is lost or handed over.
#[derive(Debug, Clone)]
pub(super) struct Term {
    epoch: i64,
    /// Counts the [`Hold`]s.
    work: TaskTracker,
    /// It is being handed over: running work may finish, and no new work starts.
    leaving: bool,
}

// === impl Term ===

impl Term {
    pub(super) fn new(epoch: i64) -> Self {
        Self { epoch, work: TaskTracker::new(), leaving: false }
    }

    pub(super) fn epoch(&self) -> i64 {
        self.epoch
    }

    /// Permanently stops new work from starting.
    pub(super) fn leave(&mut self) {
        self.leaving = true;
    }

    /// Waits until all work has finished.
    pub(super) fn ended(&self) -> impl Future<Output = ()> + Send + use<> {
        let work = self.work.clone();
        work.close();
        async move { work.wait().await }
    }
}

impl PartialEq for Term {
    fn eq(&self, other: &Self) -> bool {
        (self.epoch, self.leaving) == (other.epoch, other.leaving)
    }
}

// === impl Holdings ===

impl Holdings {
    /// The `held` shards with their epochs, out of `shards`.
    #[must_use]
    pub fn new(shards: u32, held: impl IntoIterator<Item = (u32, i64)>) -> Self {
        let terms = held.into_iter().map(|(shard, epoch)| (shard, Term::new(epoch)));
        Self::of(shards, terms.collect())
    }

    pub(super) fn of(shards: u32, held: BTreeMap<u32, Term>) -> Self {
        Self { shards: shards.max(1), held }
    }

    /// How many shards there are.
    #[must_use]
    pub fn shards(&self) -> u32 {
        self.shards
    }

    /// The shard's epoch, or `None` if it is not held or is being handed over.
    #[must_use]
    pub fn epoch(&self, shard: u32) -> Option<i64> {
        self.held.get(&shard).filter(|term| !term.leaving).map(|term| term.epoch)
    }

    /// The shards that are held, each with its epoch.
    pub fn iter(&self) -> impl Iterator<Item = (u32, i64)> {
        self.held.iter().filter(|(_, term)| !term.leaving).map(|(shard, term)| (*shard, term.epoch))
    }

    /// The shard's epoch, even during a handover, when running work still reads its objects.
    #[must_use]
    pub(crate) fn kept(&self, shard: u32) -> Option<i64> {
        self.held.get(&shard).map(|term| term.epoch)
    }

    /// The hash range of a shard.
    #[must_use]
    pub fn range(&self, shard: u32) -> Range {
        Range::of(shard % self.shards, self.shards).unwrap_or(Range::EVERYTHING)
    }

    /// The shard of a partition key ([`shard::place`]).
    #[must_use]
    pub fn shard_of(&self, partition_key: &str) -> u32 {
        if self.shards == 1 {
            return 0;
        }
        // The last shard whose first hash, rounded down, does not exceed the key's.
        let above = (u128::from(shard::hash(partition_key)) + 1) * u128::from(self.shards);
        u32::try_from((above - 1) >> 64).unwrap_or(0)
    }

    /// Whether these are the same holdings.
    pub(super) fn is(&self, shards: u32, held: &BTreeMap<u32, Term>) -> bool {
        self.shards == shards && self.held == *held
    }

    /// Whether work that began in this epoch may continue.
    pub(super) fn is_current(&self, shard: u32, epoch: i64) -> bool {
        self.kept(shard) == Some(epoch)
    }
}

/// One operation under a shard lease. A handover waits until it is dropped.
#[derive(Debug)]
pub struct Hold {
    shard: u32,
    epoch: i64,
    names: Arc<Names>,
    state: watch::Receiver<Arc<Holdings>>,
    _counted: TaskTrackerToken,
}

// === impl Hold ===

impl Hold {
    /// Starts an operation if the shard of `partition_key` is held.
    pub(super) fn enter(
        names: &Arc<Names>,
        state: &watch::Receiver<Arc<Holdings>>,
        partition_key: &str,
    ) -> Option<Self> {
        let holdings = state.borrow().clone();
        let shard = holdings.shard_of(partition_key);
        let term = holdings.held.get(&shard).filter(|term| !term.leaving)?;
        if !holdings.range(shard).holds(partition_key) {
            return None;
        }
        let counted = term.work.token();
        // Check again after being counted: a handover is published first, and waits for the count afterwards.
        let held = state.borrow().epoch(shard) == Some(term.epoch);
        held.then(|| Self { shard, epoch: term.epoch, names: names.clone(), state: state.clone(), _counted: counted })
    }

    /// The shard.
    #[must_use]
    pub fn shard(&self) -> u32 {
        self.shard
    }

    /// The epoch of the shard's lease.
    #[must_use]
    pub fn epoch(&self) -> i64 {
        self.epoch
    }

    /// The fence of a controller's writes for a key.
    #[must_use]
    pub fn fence(&self, controller: &str, key: &str) -> Fence {
        Fence {
            controller: controller.to_owned(),
            key: key.to_owned(),
            shard: self.shard,
            epoch: self.epoch,
            claim: self.names.record(self.shard),
        }
    }

    /// Whether the work must stop now; see [`Hold::lost`].
    #[must_use]
    pub(crate) fn is_lost(&self) -> bool {
        !self.state.borrow().is_current(self.shard, self.epoch)
    }

    /// Waits until the work must stop: the lease is lost, or a handover has timed out. Starting a handover does not
    /// stop it.
    pub async fn lost(&self) {
        let mut state = self.state.clone();
        let _ = state.wait_for(|holdings| !holdings.is_current(self.shard, self.epoch)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_maps_to_the_shard_whose_range_holds_it() {
        for shards in [1, 2, 3, 7, 64, 100] {
            let holdings = Holdings::new(shards, []);
            for n in 0..500 {
                let partition_key = format!("team-{n}");
                assert!(
                    holdings.range(holdings.shard_of(&partition_key)).holds(&partition_key),
                    "{partition_key} of {shards}"
                );
            }
        }
        assert_eq!(Holdings::new(1, []).shard_of(""), 0);
    }

    #[tokio::test]
    async fn work_begins_only_where_the_shard_is_held() {
        let names = Arc::new(Names::Shards("test".to_owned()));
        let all = Holdings::new(2, []);
        let partition_key =
            (0..).map(|n| format!("team-{n}")).find(|partition_key| all.shard_of(partition_key) == 1).unwrap();
        let (publish, state) = watch::channel(Arc::new(Holdings::new(2, [(0, 5)])));
        assert!(Hold::enter(&names, &state, &partition_key).is_none());
        publish.send_replace(Arc::new(Holdings::new(2, [(1, 7)])));
        let hold = Hold::enter(&names, &state, &partition_key).unwrap();
        let fence = hold.fence("test", "a/b");
        assert_eq!((fence.claim.as_str(), fence.shard, fence.epoch), ("test-1", 1, 7));
        assert!(
            Hold::enter(&names, &state, "").is_none(),
            "an empty partition key is in no shard if there are several"
        );
        publish.send_replace(Arc::new(Holdings::new(2, [(1, 9)])));
        hold.lost().await;
    }
}
