//! The state of a work queue. No I/O: the caller passes in the time.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::hash::Hash;
use std::ops::RangeInclusive;
use std::time::Duration;

use tokio::time::Instant;
use trireme_service::backoff::exponential;

use crate::trigger::Triggers;

/// The first and the longest delay of retries, as in client-go's default rate limiter.
pub(crate) const DEFAULT_BACKOFF: RangeInclusive<Duration> = Duration::from_millis(5)..=Duration::from_secs(1000);

/// A queued key and its causes.
#[derive(Debug, Clone)]
pub(crate) struct Work<K> {
    /// The key.
    pub(crate) key: K,
    /// The triggers that enqueued the key: the causes of its changes since its last reconciliation.
    pub(crate) triggers: Triggers,
}

/// The position of a delayed key among the others, which are ordered by these fields.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Slot {
    due: Instant,
    /// Distinguishes keys that are due at the same time.
    sequence: u64,
}

/// What the queue keeps about a key until that is handed out.
#[derive(Debug)]
struct Queued {
    triggers: Triggers,
    added_at: Instant,
}

#[derive(Debug)]
pub(crate) struct Queue<K> {
    /// The queued keys that are not in progress, oldest first.
    ready: VecDeque<K>,
    /// All queued keys: the ready ones, and those that were added again while in progress.
    dirty: HashMap<K, Queued>,
    /// The keys in progress: handed out, and not done yet.
    processing: HashSet<K>,
    /// The keys to queue later, earliest first.
    delayed: BTreeMap<Slot, Work<K>>,
    /// Where each of those keys is in `delayed`.
    slots: HashMap<K, Slot>,
    sequence: u64,
    /// The number of consecutive failures of each key, which determines its backoff.
    failures: HashMap<K, u32>,
}

impl<K> Default for Queue<K> {
    fn default() -> Self {
        Self {
            ready: VecDeque::new(),
            dirty: HashMap::new(),
            processing: HashSet::new(),
            delayed: BTreeMap::new(),
            slots: HashMap::new(),
            sequence: 0,
            failures: HashMap::new(),
        }
    }
}

impl<K: Clone + Eq + Hash> Queue<K> {
    /// Queues a key. Returns false if it was queued already.
    pub(crate) fn add(&mut self, Work { key, triggers }: Work<K>, now: Instant) -> bool {
        match self.dirty.entry(key) {
            // One reconciliation handles all changes so far, so the key keeps its place and only gains their causes.
            Entry::Occupied(mut queued) => {
                queued.get_mut().triggers.merge(triggers);
                false
            }
            Entry::Vacant(vacant) => {
                // No key is reconciled twice at once. One that is in progress becomes ready in `done` instead.
                if !self.processing.contains(vacant.key()) {
                    self.ready.push_back(vacant.key().clone());
                }
                vacant.insert(Queued { triggers, added_at: now });
                true
            }
        }
    }

    /// Moves the `count` oldest ready keys behind the others.
    pub(crate) fn postpone(&mut self, count: usize) {
        self.ready.rotate_left(count.min(self.ready.len()));
    }

    /// Schedules a key to be queued at a later time.
    pub(crate) fn add_at(&mut self, mut work: Work<K>, mut due: Instant) {
        // A key has only one timer. If it has one already, the earlier time applies, and the causes of both are kept.
        if let Some(slot) = self.slots.remove(&work.key)
            && let Some(scheduled) = self.delayed.remove(&slot)
        {
            due = due.min(slot.due);
            work.triggers.merge(scheduled.triggers);
        }

        self.sequence += 1;
        let slot = Slot { due, sequence: self.sequence };
        self.slots.insert(work.key.clone(), slot);
        self.delayed.insert(slot, work);
    }

    /// Records a failure, and queues the key after its backoff.
    pub(crate) fn retry(&mut self, work: Work<K>, backoff: &RangeInclusive<Duration>, now: Instant) {
        let failures = self.failures.entry(work.key.clone()).or_default();
        let delay = exponential(*backoff.start(), *backoff.end(), *failures);
        *failures = failures.saturating_add(1);
        self.add_at(work, now + delay);
    }

    /// Resets a key's backoff.
    pub(crate) fn forget(&mut self, key: &K) {
        self.failures.remove(key);
    }

    #[cfg(test)]
    pub(crate) fn failures(&self, key: &K) -> u32 {
        self.failures.get(key).copied().unwrap_or(0)
    }

    /// When the next delayed key is due.
    pub(crate) fn next_due(&self) -> Option<Instant> {
        self.delayed.first_key_value().map(|(slot, _)| slot.due)
    }

    /// The delayed keys that are not waiting for a retry, earliest first.
    pub(crate) fn timers(&self) -> impl Iterator<Item = (&K, Instant)> {
        let all = self.delayed.iter().map(|(slot, work)| (&work.key, slot.due));
        all.filter(|(key, _)| !self.failures.contains_key(key))
    }

    /// Queues the delayed keys that are due, and returns how many of them were not queued already.
    pub(crate) fn add_due(&mut self, now: Instant) -> u64 {
        let mut added = 0;
        while let Some(earliest) = self.delayed.first_entry()
            && earliest.key().due <= now
        {
            let work = earliest.remove();
            self.slots.remove(&work.key);
            if self.add(work, now) {
                added += 1;
            }
        }
        added
    }

    /// Takes the oldest ready key, which is then in progress until [`Self::done`]. Also returns when it was added.
    pub(crate) fn pop(&mut self) -> Option<(Work<K>, Instant)> {
        let oldest = self.ready.pop_front()?;
        let (key, Queued { triggers, added_at }) = self.dirty.remove_entry(&oldest)?;

        self.processing.insert(key.clone());
        Some((Work { key, triggers }, added_at))
    }

    /// Finishes a key. If it was added meanwhile, it becomes ready.
    pub(crate) fn done(&mut self, key: &K) {
        if let Some(key) = self.processing.take(key)
            && self.dirty.contains_key(&key)
        {
            self.ready.push_back(key);
        }
    }

    pub(crate) fn processing(&self) -> impl Iterator<Item = &K> {
        self.processing.iter()
    }

    /// Removes the matching keys. One in progress stays so until [`Self::done`], but is not queued again.
    pub(crate) fn drop_keys(&mut self, matches: impl Fn(&K) -> bool) {
        self.ready.retain(|key| !matches(key));
        self.dirty.retain(|key, _| !matches(key));
        self.delayed.retain(|_, work| !matches(&work.key));
        self.slots.retain(|key, _| !matches(key));
        self.failures.retain(|key, _| !matches(key));
    }

    /// The number of keys that are ready.
    pub(crate) fn ready_count(&self) -> usize {
        self.ready.len()
    }

    /// The number of queued keys, including those that were added again while in progress.
    pub(crate) fn depth(&self) -> usize {
        self.dirty.len()
    }
}
