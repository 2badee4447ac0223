//! The shards that a controller is working on, and their shared queue. A term lasts from the informers' sync until the
//! lease is lost.
//!
//! Invariants: a key is queued only during its shard's term; a reconciliation that outlives its term holds its key until it
//! finishes, so that the next term does not run it concurrently.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::RwLock;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::claims::Holdings;
use crate::key::ObjectKey;
use crate::queue::WorkQueue;
use crate::wake::Wakes;

/// The shards in which a controller is working.
pub(super) struct Terms {
    pub(super) queue: WorkQueue<ObjectKey>,
    /// Notified when events were missed, so that all keys must be queued.
    pub(super) missed: Arc<Notify>,
    open: RwLock<Open>,
}

struct Open {
    /// The holdings that the shards belong to.
    held: Arc<Holdings>,
    terms: BTreeMap<u32, Term>,
}

/// A shard in which work is running.
#[derive(Debug, Clone)]
pub(super) struct Term {
    /// Its epoch.
    pub(super) epoch: i64,
    /// Cancelled when the term ends.
    pub(super) ended: CancellationToken,
}

// === impl Terms ===

impl Terms {
    pub(super) fn new(queue: WorkQueue<ObjectKey>) -> Self {
        let open = Open { held: Arc::new(Holdings::new(1, [])), terms: BTreeMap::new() };
        Self { queue, missed: Arc::default(), open: RwLock::new(open) }
    }

    /// Applies new holdings: ends the terms of lost shards and drops their keys. Returns the number of terms left.
    pub(super) fn hold(&self, held: &Arc<Holdings>) -> usize {
        let mut open = self.open.write();
        let renumbered = open.held.shards() != held.shards();
        let mut lost = Vec::new();
        open.terms.retain(|shard, term| {
            let goes_on = !renumbered && held.epoch(*shard) == Some(term.epoch);
            if !goes_on {
                term.ended.cancel();
                lost.push(*shard);
            }
            goes_on
        });
        if !lost.is_empty() {
            self.queue.drop_keys(|key| lost.contains(&open.shard_of(key)));
        }
        open.held = held.clone();
        open.terms.len()
    }

    /// The number of terms.
    pub(super) fn len(&self) -> usize {
        self.open.read().terms.len()
    }

    /// The held shards that have no term yet, with their epochs.
    pub(super) fn missing(&self) -> Vec<(u32, i64)> {
        let open = self.open.read();
        open.held.iter().filter(|(shard, _)| !open.terms.contains_key(shard)).collect()
    }

    /// Starts terms in these shards. Returns the number of terms.
    pub(super) fn open(&self, shards: &[(u32, i64)], ended: &CancellationToken) -> usize {
        let mut open = self.open.write();
        let term = |epoch| Term { epoch, ended: ended.child_token() };
        open.terms.extend(shards.iter().map(|(shard, epoch)| (*shard, term(*epoch))));
        open.terms.len()
    }

    /// The term of a key's shard, if there is one.
    pub(super) fn of(&self, key: &ObjectKey) -> Option<Term> {
        let open = self.open.read();
        open.terms.get(&open.shard_of(key)).cloned()
    }

    /// The term of a shard, if there is one.
    pub(super) fn at(&self, shard: u32) -> Option<Term> {
        self.open.read().terms.get(&shard).cloned()
    }

    /// The shard of a key.
    pub(super) fn shard_of(&self, key: &ObjectKey) -> u32 {
        self.open.read().shard_of(key)
    }

    /// Queues a key if its shard has a term. Otherwise it can be dropped, since a new term queues all keys.
    pub(super) fn wake(&self, key: ObjectKey, wakes: impl Into<Wakes>) {
        let open = self.open.read();
        if open.terms.contains_key(&open.shard_of(&key)) {
            // Still under the lock, so that it is not added after the shard's keys were dropped.
            self.queue.add(key, wakes);
        }
    }
}

impl Drop for Terms {
    fn drop(&mut self) {
        self.open.get_mut().terms.values().for_each(|term| term.ended.cancel());
    }
}

// === impl Open ===

impl Open {
    fn shard_of(&self, key: &ObjectKey) -> u32 {
        if self.held.shards() == 1 { 0 } else { self.held.shard_of(key.place()) }
    }
}
