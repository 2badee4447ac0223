//! The work queue.
//!
//! Invariants: a key is queued at most once, with its causes merged; a key in progress is not handed out again before
//! [`WorkQueue::done`]; a failed key is retried after 5 ms, doubling up to 1000 s, until [`WorkQueue::forget`].

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::backoff::exponential;
use crate::wake::Wakes;

const FIRST_RETRY: Duration = Duration::from_millis(5);
const LONGEST_RETRY: Duration = Duration::from_secs(1000);

/// A queued key and its causes.
#[derive(Debug, Clone)]
pub struct Work<K> {
    /// The key.
    pub key: K,
    /// The causes of its changes since its last reconciliation.
    pub wakes: Wakes,
}

/// A deduplicating work queue. Clones share it.
#[derive(Debug)]
pub struct WorkQueue<K> {
    shared: Arc<Shared<K>>,
}

impl<K> Clone for WorkQueue<K> {
    fn clone(&self) -> Self {
        Self { shared: self.shared.clone() }
    }
}

#[derive(Debug)]
struct Shared<K> {
    state: Mutex<State<K>>,
    changed: Notify,
}

#[derive(Debug)]
struct State<K> {
    ready: VecDeque<K>,
    /// The queued keys with their causes. Those in progress are not in `ready`.
    wanted: HashMap<K, Wakes>,
    active: HashSet<K>,
    delayed: BTreeMap<(Instant, u64), (K, Wakes)>,
    due: HashMap<K, (Instant, u64)>,
    sequence: u64,
    failures: HashMap<K, u32>,
    closed: bool,
}

impl<K: Clone + Eq + Hash> Default for WorkQueue<K> {
    fn default() -> Self {
        Self::new()
    }
}

impl<K: Clone + Eq + Hash> WorkQueue<K> {
    /// An empty queue.
    #[must_use]
    pub fn new() -> Self {
        let state = State {
            ready: VecDeque::new(),
            wanted: HashMap::new(),
            active: HashSet::new(),
            delayed: BTreeMap::new(),
            due: HashMap::new(),
            sequence: 0,
            failures: HashMap::new(),
            closed: false,
        };
        Self { shared: Arc::new(Shared { state: Mutex::new(state), changed: Notify::new() }) }
    }

    /// Queues a key.
    pub fn add(&self, key: K, wakes: impl Into<Wakes>) {
        self.shared.state.lock().want(key, wakes.into());
        self.shared.changed.notify_one();
    }

    /// Queues a key after a delay. Of two delays for one key, the shorter applies.
    pub fn add_after(&self, key: K, delay: Duration, wakes: impl Into<Wakes>) {
        if delay.is_zero() {
            return self.add(key, wakes);
        }
        self.shared.state.lock().delay(key, Instant::now() + delay, wakes.into());
        self.shared.changed.notify_one();
    }

    /// Queues a failed key after its backoff.
    pub fn add_rate_limited(&self, key: K, wakes: impl Into<Wakes>) {
        let delay = {
            let mut state = self.shared.state.lock();
            let failures = state.failures.entry(key.clone()).or_default();
            *failures += 1;
            exponential(FIRST_RETRY, LONGEST_RETRY, *failures - 1)
        };
        self.add_after(key, delay, wakes);
    }

    /// Resets a key's backoff.
    pub fn forget(&self, key: &K) {
        self.shared.state.lock().failures.remove(key);
    }

    /// How often a key failed in a row.
    #[must_use]
    pub fn failures(&self, key: &K) -> u32 {
        self.shared.state.lock().failures.get(key).copied().unwrap_or(0)
    }

    /// The next key, or `None` when the queue is closed. The caller must call [`WorkQueue::done`].
    pub async fn next(&self) -> Option<Work<K>> {
        loop {
            let changed = self.shared.changed.notified();
            let due = {
                let mut state = self.shared.state.lock();
                if state.closed {
                    return None;
                }
                state.ripen(Instant::now());
                if let Some(key) = state.ready.pop_front() {
                    let wakes = state.wanted.remove(&key).unwrap_or_default();
                    state.active.insert(key.clone());
                    if !state.ready.is_empty() {
                        self.shared.changed.notify_one();
                    }
                    return Some(Work { key, wakes });
                }
                state.delayed.first_key_value().map(|((at, _), _)| *at)
            };
            match due {
                Some(at) => {
                    tokio::select! {
                        () = changed => {}
                        () = tokio::time::sleep_until(at) => {}
                    }
                }
                None => changed.await,
            }
        }
    }

    /// Finishes a key. If it was added meanwhile, it is queued again.
    pub fn done(&self, key: &K) {
        let mut state = self.shared.state.lock();
        state.active.remove(key);
        if state.wanted.contains_key(key) {
            state.ready.push_back(key.clone());
            drop(state);
            self.shared.changed.notify_one();
        }
    }

    /// Removes the matching keys. One in progress stays busy until [`WorkQueue::done`], but is not queued again.
    pub fn drop_keys(&self, is_meant: impl Fn(&K) -> bool) {
        let mut state = self.shared.state.lock();
        state.ready.retain(|key| !is_meant(key));
        state.wanted.retain(|key, _| !is_meant(key));
        state.delayed.retain(|_, (key, _)| !is_meant(key));
        state.due.retain(|key, _| !is_meant(key));
        state.failures.retain(|key, _| !is_meant(key));
    }

    /// Closes the queue.
    pub fn close(&self) {
        self.shared.state.lock().closed = true;
        self.shared.changed.notify_waiters();
    }

    /// The number of keys that are ready.
    #[must_use]
    pub fn len(&self) -> usize {
        self.shared.state.lock().ready.len()
    }

    /// Whether no key is ready.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl<K: Clone + Eq + Hash> State<K> {
    fn want(&mut self, key: K, wakes: Wakes) {
        match self.wanted.get_mut(&key) {
            Some(known) => known.merge(wakes),
            None => {
                if !self.active.contains(&key) {
                    self.ready.push_back(key.clone());
                }
                self.wanted.insert(key, wakes);
            }
        }
    }

    fn delay(&mut self, key: K, at: Instant, mut wakes: Wakes) {
        let mut at = at;
        if let Some(slot) = self.due.remove(&key)
            && let Some((_, earlier)) = self.delayed.remove(&slot)
        {
            at = at.min(slot.0);
            wakes.merge(earlier);
        }
        self.sequence += 1;
        self.due.insert(key.clone(), (at, self.sequence));
        self.delayed.insert((at, self.sequence), (key, wakes));
    }

    fn ripen(&mut self, now: Instant) {
        while let Some(entry) = self.delayed.first_entry() {
            if entry.key().0 > now {
                return;
            }
            let (key, wakes) = entry.remove();
            self.due.remove(&key);
            self.want(key, wakes);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_key_waits_once_and_is_not_worked_on_twice_at_once() {
        let queue = WorkQueue::new();
        queue.add("a", Wakes::default());
        queue.add("a", Wakes::default());
        queue.add("b", Wakes::default());
        assert_eq!(queue.next().await.unwrap().key, "a");
        queue.add("a", Wakes::default());
        assert_eq!(queue.next().await.unwrap().key, "b");
        assert!(tokio::time::timeout(Duration::from_secs(1), queue.next()).await.is_err());
        queue.done(&"a");
        assert_eq!(queue.next().await.unwrap().key, "a");
    }

    #[tokio::test(start_paused = true)]
    async fn failures_wait_longer_until_forgotten() {
        let queue = WorkQueue::new();
        let start = Instant::now();
        for expected in [5, 10, 20, 40] {
            let before = start.elapsed();
            queue.add_rate_limited("a", Wakes::default());
            queue.next().await.unwrap();
            queue.done(&"a");
            let waited = start.elapsed() - before;
            assert!(waited.as_millis() >= expected && waited.as_millis() <= expected + 2, "{waited:?}");
        }
        assert_eq!(queue.failures(&"a"), 4);
        queue.forget(&"a");
        assert_eq!(queue.failures(&"a"), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn the_shorter_of_two_waits_holds() {
        let queue = WorkQueue::new();
        let start = Instant::now();
        queue.add_after("a", Duration::from_secs(60), Wakes::default());
        queue.add_after("a", Duration::from_secs(10), Wakes::default());
        queue.add_after("a", Duration::from_secs(30), Wakes::default());
        queue.next().await.unwrap();
        queue.done(&"a");
        assert_eq!(start.elapsed().as_secs(), 10);
        assert!(tokio::time::timeout(Duration::from_secs(100), queue.next()).await.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn every_worker_gets_work() {
        let queue = WorkQueue::new();
        let workers: Vec<_> = (0..3)
            .map(|_| {
                let queue = queue.clone();
                tokio::spawn(async move { queue.next().await.map(|w| w.key) })
            })
            .collect();
        tokio::task::yield_now().await;
        for key in 0..3 {
            queue.add(key, Wakes::default());
        }
        let mut got = Vec::new();
        for worker in workers {
            got.push(worker.await.unwrap().unwrap());
        }
        got.sort_unstable();
        assert_eq!(got, [0, 1, 2]);
    }

    #[tokio::test(start_paused = true)]
    async fn what_is_dropped_is_forgotten_but_worked_on_to_its_end() {
        let queue = WorkQueue::new();
        for key in ["a", "b", "c"] {
            queue.add(key, Wakes::default());
        }
        queue.add_after("a2", Duration::from_secs(1), Wakes::default());
        assert_eq!(queue.next().await.unwrap().key, "a");
        queue.add("a", Wakes::default());
        queue.drop_keys(|key| key.starts_with('a') || *key == "b");
        // Added again while its dropped work is still running.
        queue.add("a", Wakes::default());
        assert_eq!(queue.next().await.unwrap().key, "c");
        assert!(tokio::time::timeout(Duration::from_secs(5), queue.next()).await.is_err());
        queue.done(&"a");
        assert_eq!(queue.next().await.unwrap().key, "a");
    }

    #[tokio::test]
    async fn a_closed_queue_gives_nothing() {
        let queue = WorkQueue::<u8>::new();
        let waiting = tokio::spawn({
            let queue = queue.clone();
            async move { queue.next().await.is_none() }
        });
        tokio::task::yield_now().await;
        queue.close();
        assert!(waiting.await.unwrap());
    }
}
