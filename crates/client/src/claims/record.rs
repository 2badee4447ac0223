//! The records of a group of shard leases, and the trait that stores them.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;

use crate::error::Error;

/// How many keys there are, by shard.
pub(super) type Keys = BTreeMap<u32, u64>;

/// All records of a group at one moment.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct GroupSnapshot {
    /// Of how many shards; none: nobody said yet.
    pub(super) shards: Option<u32>,
    /// By shard.
    pub(super) claims: BTreeMap<u32, Record>,
    /// The workers that live, or did until recently, by identity.
    pub(super) workers: BTreeMap<Arc<str>, Heartbeat>,
}

impl GroupSnapshot {
    /// Who has the shard: whoever stands in its record and has a Lease.
    pub(super) fn holder(&self, shard: u32) -> Option<&Arc<str>> {
        let holder = &self.claims.get(&shard)?.holder;
        self.workers.get_key_value(holder).map(|(holder, _)| holder)
    }

    /// Whoever was there before this worker and does not share with it; `own`: it has a Lease itself.
    pub(super) fn senior(&self, identity: &Arc<str>, sort: &str, own: bool) -> Option<&Arc<str>> {
        let age = |worker: &Arc<str>| self.workers.get(worker).map(|sign| (sign.since, worker.clone()));
        let mine = age(identity).filter(|_| own);
        let shares = |other: &Heartbeat| *other.sort == *sort && sort != super::ALONE;
        let others = self.workers.iter().filter(|(worker, sign)| *worker != identity && !shares(sign));
        others.map(|(worker, _)| worker).find(|worker| mine.is_none() || age(worker) < mine)
    }

    /// How many keys are in a shard, as its holder says, or as it was when the shard moved last.
    pub(super) fn keys(&self, shard: u32) -> u64 {
        let Some(record) = self.claims.get(&shard) else { return 0 };
        let told = self.workers.get(&record.holder).and_then(|worker| worker.keys.get(&shard));
        told.copied().unwrap_or(record.keys)
    }
}

/// A claim record.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Record {
    /// Who was written into it last; empty for nobody.
    pub(super) holder: Arc<str>,
    /// Its revision.
    pub(super) epoch: i64,
    /// When it moved.
    pub(super) since: Option<Timestamp>,
    /// How many keys there were then.
    pub(super) keys: u64,
    /// How often it moved.
    pub(super) moves: i32,
}

/// The last sign of life of a worker: its Lease.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Heartbeat {
    /// The revision of the Lease.
    pub(super) revision: i64,
    /// How long its claims last without one, as it says itself.
    pub(super) duration: Duration,
    /// How many keys it counts in the shards that it has.
    pub(super) keys: Arc<Keys>,
    /// What it does ([`super::Settings::doing`]).
    pub(super) sort: Arc<str>,
    /// When its Lease was made.
    pub(super) since: Option<Timestamp>,
}

/// A shard's way to another worker.
#[derive(Debug, Clone)]
pub(super) struct Move {
    /// The shard.
    pub(super) shard: u32,
    /// Of how many.
    pub(super) shards: u32,
    /// The record as it was read: it must not have changed since. None: there was none.
    pub(super) before: Option<Record>,
    /// Who gets it.
    pub(super) to: Arc<str>,
    /// How many keys are in it.
    pub(super) keys: u64,
    /// The holder before is gone: it must have no Lease.
    pub(super) vacant: bool,
}

/// Where the records are kept. After an error nobody knows whether a write happened; the next look says it.
pub(super) trait Records: Send + Sync + 'static {
    /// Everything, not older than this call.
    fn look(&self) -> impl Future<Output = Result<GroupSnapshot, Error>> + Send;
    /// Says of how many shards the group is, once and for all.
    fn divide(&self, shards: u32) -> impl Future<Output = Result<(), Error>> + Send;
    /// A sign of life over the one of revision `before` (0: the first); gives its revision.
    fn live(&self, worker: &Arc<str>, before: i64, keys: &Arc<Keys>)
    -> impl Future<Output = Result<i64, Error>> + Send;
    /// Removes a worker's Lease if it is still of this revision (0: whatever it is).
    fn bury(&self, worker: &Arc<str>, revision: i64) -> impl Future<Output = Result<(), Error>> + Send;
    /// Writes a new holder into a claim record; gives the new epoch.
    fn assign(&self, to: &Move) -> impl Future<Output = Result<i64, Error>> + Send;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whoever_does_something_else_waits_for_those_before() {
        let sign = |sort: &str, second| {
            let since = Timestamp::from_second(second).ok();
            Heartbeat { sort: sort.into(), since, ..Heartbeat::default() }
        };
        let workers = [("a", sign("all", 1)), ("b", sign("some", 2)), ("c", sign("all", 2)), ("d", sign("some", 3))];
        let sight = GroupSnapshot {
            workers: workers.map(|(worker, sign)| (worker.into(), sign)).into(),
            ..GroupSnapshot::default()
        };
        let senior = |worker: &str, sort, own| sight.senior(&worker.into(), sort, own).map(|worker| &**worker);
        assert_eq!(senior("a", "all", true), None);
        assert_eq!(senior("b", "some", true), Some("a"));
        // It is there as long as the one that does something else, and each has to know which of them goes.
        assert_eq!((senior("c", "all", true), senior("d", "some", true)), (Some("b"), Some("a")));
        assert_eq!((senior("new", "all", false), senior("new", "some", false)), (Some("b"), Some("a")));
        assert_eq!(senior("new", super::super::ALONE, false), Some("a"));
    }
}
