//! An immutable view of the leases that a worker holds, and the count of operations in progress in each.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tokio::sync::watch;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;
use trireme_machinery::shard::{self, Range};

use super::id::LeaseId;
use super::record::Layout;
use super::settings::RecordNames;
use crate::fence::Fence;
use crate::key::ObjectKey;

/// The shards and parts that a worker holds at one moment, each with its epoch: the revision of its lease record.
#[derive(Debug, Clone, PartialEq)]
pub struct Holdings {
    shards: u32,
    terms: BTreeMap<LeaseId, Term>,
    /// The shards in which a lease is held, which informers cache. The epoch stays the same as long as some lease in
    /// the shard is held without interruption, so that gaining or losing a part causes no relist.
    cached: BTreeMap<u32, i64>,
}

/// The parts of split shards that a worker caches and does not hold.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct ForeignParts(Vec<(Range, BTreeSet<u32>)>);

/// A held lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Grant {
    pub(crate) id: LeaseId,
    pub(crate) epoch: i64,
    /// The epoch in which informers cache its shard.
    pub(crate) cache_epoch: i64,
}

/// One tenure of a lease, from its acquisition until it is lost or handed over.
#[derive(Debug, Clone)]
pub(super) struct Term {
    epoch: i64,
    /// Whether its shard is split or merging, so that keys with a namespace belong to parts.
    split: bool,
    /// Counts the [`LeaseGuard`]s.
    work: TaskTracker,
    /// It is being handed over: running work may finish, and no new work starts.
    draining: bool,
}

// === impl ForeignParts ===

impl ForeignParts {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether they include this part of a namespace's shard.
    pub(crate) fn contains(&self, namespace: &str, part: u32) -> bool {
        self.0.iter().any(|(range, parts)| parts.contains(&part) && range.contains_key(namespace))
    }
}

// === impl Term ===

impl Term {
    pub(super) fn new(epoch: i64, layout: Layout) -> Self {
        Self { epoch, split: layout != Layout::Whole, work: TaskTracker::new(), draining: false }
    }

    pub(super) fn epoch(&self) -> i64 {
        self.epoch
    }

    /// Permanently stops new work from starting.
    pub(super) fn start_draining(&mut self) {
        self.draining = true;
    }

    /// Waits until all work has finished.
    pub(super) fn drained(&self) -> impl Future<Output = ()> + Send + use<> {
        let work = self.work.clone();
        work.close();
        async move { work.wait().await }
    }
}

impl PartialEq for Term {
    fn eq(&self, other: &Self) -> bool {
        (self.epoch, self.draining) == (other.epoch, other.draining)
    }
}

// === impl Holdings ===

impl Holdings {
    /// The `held` shards with their epochs, out of `shards`.
    #[must_use]
    pub fn new(shards: u32, held: impl IntoIterator<Item = (u32, i64)>) -> Self {
        let terms = held.into_iter().map(|(shard, epoch)| (LeaseId::of_shard(shard), Term::new(epoch, Layout::Whole)));
        Self { shards: 0, terms: BTreeMap::new(), cached: BTreeMap::new() }.successor(shards, terms.collect())
    }

    /// The holdings that follow these.
    pub(super) fn successor(&self, shards: u32, terms: BTreeMap<LeaseId, Term>) -> Self {
        let mut cached = BTreeMap::new();
        for (id, term) in &terms {
            let continues = self.shards == shards && self.is_current(*id, term.epoch);
            let epoch = cached.entry(id.shard).or_insert(term.epoch);
            if let Some(before) = self.cached.get(&id.shard).filter(|_| continues) {
                *epoch = *before;
            }
        }
        Self { shards: shards.max(1), terms, cached }
    }

    /// How many shards there are.
    #[must_use]
    pub fn shards(&self) -> u32 {
        self.shards
    }

    /// The shard's epoch, or `None` if it is not held or is being handed over.
    #[must_use]
    pub fn epoch(&self, shard: u32) -> Option<i64> {
        self.epoch_of(LeaseId::of_shard(shard))
    }

    /// The lease's epoch, or `None` if it is not held or is being handed over.
    pub(crate) fn epoch_of(&self, id: LeaseId) -> Option<i64> {
        self.terms.get(&id).filter(|term| !term.draining).map(|term| term.epoch)
    }

    /// The shards that are held, each with its epoch. Parts of other workers' shards do not count.
    pub fn iter(&self) -> impl Iterator<Item = (u32, i64)> {
        self.grants().filter(|grant| grant.id.part.is_none()).map(|grant| (grant.id.shard, grant.epoch))
    }

    /// The leases that are held, and not being handed over.
    pub(crate) fn grants(&self) -> impl Iterator<Item = Grant> {
        let active = self.terms.iter().filter(|(_, term)| !term.draining);
        active.filter_map(|(id, term)| {
            Some(Grant { id: *id, epoch: term.epoch, cache_epoch: *self.cached.get(&id.shard)? })
        })
    }

    /// The shards to cache. They include those being handed over, whose running work still reads their objects.
    pub(crate) fn shards_to_cache(&self) -> Self {
        Self::new(self.shards, self.cached.clone())
    }

    /// The parts of the cached shards that are not held. Those being handed over count as held.
    pub(crate) fn foreign_parts(&self) -> ForeignParts {
        let split: BTreeSet<u32> = self.terms.iter().filter(|(_, term)| term.split).map(|(id, _)| id.shard).collect();
        let parts = |shard| LeaseId::of_parts(shard).filter(|id| !self.terms.contains_key(id)).filter_map(|id| id.part);
        ForeignParts(split.into_iter().map(|shard| (self.range(shard), parts(shard).collect())).collect())
    }

    /// The only shard, which is split, and these of its parts.
    #[cfg(test)]
    pub(crate) fn of_parts(parts: &[u32]) -> Self {
        let ids = parts.iter().copied().map(Some).chain([None]).map(|part| LeaseId { shard: 0, part });
        Self::new(1, []).successor(1, ids.map(|id| (id, Term::new(1, Layout::Split(1)))).collect())
    }

    /// The lease that covers a key. If nothing in its shard is held, this is the shard's.
    pub(crate) fn lease_of(&self, key: &ObjectKey) -> LeaseId {
        let shard_lease = LeaseId::of_shard(self.shard_of(key.partition_key()));
        match self.terms.range(shard_lease..).next() {
            Some((id, term)) if id.shard == shard_lease.shard && term.split => {
                LeaseId { part: shard::part(&key.namespace, &key.name), ..shard_lease }
            }
            _ => shard_lease,
        }
    }

    /// The hash range of a shard.
    #[must_use]
    pub fn range(&self, shard: u32) -> Range {
        Range::for_shard(shard % self.shards, self.shards).unwrap_or(Range::EVERYTHING)
    }

    /// The shard of a partition key ([`shard::partition_key`]).
    #[must_use]
    pub fn shard_of(&self, partition_key: &str) -> u32 {
        if self.shards == 1 {
            return 0;
        }
        // The last shard whose first hash, rounded down, does not exceed the key's.
        let upper_bound = (u128::from(shard::hash(partition_key)) + 1) * u128::from(self.shards);
        u32::try_from((upper_bound - 1) >> 64).unwrap_or(0)
    }

    /// Whether these are the same holdings.
    pub(super) fn matches(&self, shards: u32, terms: &BTreeMap<LeaseId, Term>) -> bool {
        self.shards == shards && self.terms == *terms
    }

    /// Whether work that began in this epoch may continue.
    pub(super) fn is_current(&self, id: LeaseId, epoch: i64) -> bool {
        self.terms.get(&id).is_some_and(|term| term.epoch == epoch)
    }
}

/// Guards one operation under a shard lease. A handover waits until it is dropped.
#[derive(Debug)]
pub struct LeaseGuard {
    pub(super) id: LeaseId,
    epoch: i64,
    split: bool,
    names: Arc<RecordNames>,
    state: watch::Receiver<Arc<Holdings>>,
    _token: TaskTrackerToken,
}

// === impl LeaseGuard ===

impl LeaseGuard {
    /// Starts an operation if the key's lease is held.
    pub(super) fn enter(
        names: &Arc<RecordNames>,
        state: &watch::Receiver<Arc<Holdings>>,
        key: &ObjectKey,
    ) -> Option<Self> {
        let holdings = state.borrow().clone();
        let id = holdings.lease_of(key);
        let term = holdings.terms.get(&id).filter(|term| !term.draining)?;
        if !holdings.range(id.shard).contains_key(key.partition_key()) {
            return None;
        }
        let token = term.work.token();
        // Check again after being counted: a handover is published first, and waits for the count afterwards.
        let is_held = state.borrow().epoch_of(id) == Some(term.epoch);
        let Term { epoch, split, .. } = *term;
        is_held.then(|| Self { id, epoch, split, names: names.clone(), state: state.clone(), _token: token })
    }

    /// The epoch of the lease.
    #[must_use]
    pub fn epoch(&self) -> i64 {
        self.epoch
    }

    /// The fence of a controller's writes for a key.
    #[must_use]
    pub fn fence(&self, controller: &str, key: &str) -> Fence {
        // A split shard's own lease covers its namespaces, but not the keys in them.
        let is_namespace = self.split && self.id.part.is_none();
        let key = key.split_once('/').filter(|_| is_namespace).map_or(key, |(namespace, _)| namespace);
        Fence {
            controller: controller.to_owned(),
            key: key.to_owned(),
            shard: self.id.shard,
            epoch: self.epoch,
            claim: self.names.record(self.id),
        }
    }

    /// Whether the work must stop now; see [`LeaseGuard::lost`].
    #[must_use]
    pub(crate) fn is_lost(&self) -> bool {
        !self.state.borrow().is_current(self.id, self.epoch)
    }

    /// Waits until the work must stop: the lease is lost, or a handover has timed out. Starting a handover does not
    /// stop it.
    pub async fn lost(&self) {
        let mut state = self.state.clone();
        let _ = state.wait_for(|holdings| !holdings.is_current(self.id, self.epoch)).await;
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
                    holdings.range(holdings.shard_of(&partition_key)).contains_key(&partition_key),
                    "{partition_key} of {shards}"
                );
            }
        }
        assert_eq!(Holdings::new(1, []).shard_of(""), 0);
    }

    #[test]
    fn a_shard_stays_cached_while_any_part_is_held() {
        let parts = |held: &[(u32, i64)]| {
            let term = |(part, epoch): &(u32, i64)| {
                (LeaseId { shard: 0, part: Some(*part) }, Term::new(*epoch, Layout::Split(1)))
            };
            held.iter().map(term).collect()
        };
        let first = Holdings::new(1, []).successor(1, parts(&[(7, 10)]));
        let both = first.successor(1, parts(&[(3, 20), (7, 10)]));
        let second = both.successor(1, parts(&[(3, 20)]));
        assert_eq!([&first, &both, &second].map(|holdings| holdings.shards_to_cache().epoch(0)), [Some(10); 3]);
        assert_eq!(second.successor(1, parts(&[(3, 30)])).shards_to_cache().epoch(0), Some(30));
        assert_eq!(second.iter().count(), 0);
    }

    #[tokio::test]
    async fn work_begins_only_where_the_shard_is_held() {
        let names = Arc::new(RecordNames::Shards("test".to_owned()));
        let all = Holdings::new(2, []);
        let partition_key =
            (0..).map(|n| format!("team-{n}")).find(|partition_key| all.shard_of(partition_key) == 1).unwrap();
        let (sender, state) = watch::channel(Arc::new(Holdings::new(2, [(0, 5)])));
        assert!(LeaseGuard::enter(&names, &state, &ObjectKey::new(&partition_key, "x")).is_none());
        sender.send_replace(Arc::new(Holdings::new(2, [(1, 7)])));
        let guard = LeaseGuard::enter(&names, &state, &ObjectKey::new(&partition_key, "x")).unwrap();
        let fence = guard.fence("test", "a/b");
        assert_eq!((fence.claim.as_str(), fence.shard, fence.epoch), ("test-1", 1, 7));
        assert!(
            LeaseGuard::enter(&names, &state, &ObjectKey::default()).is_none(),
            "an empty partition key is in no shard if there are several"
        );
        sender.send_replace(Arc::new(Holdings::new(2, [(1, 9)])));
        guard.lost().await;
    }
}
