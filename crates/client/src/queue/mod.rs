//! The work queue.
//!
//! Invariants: a key is queued at most once, with its causes merged; a key in progress is not handed out again before
//! [`WorkQueue::done`]; a failed key is retried after 5 ms, doubling up to 1000 s, until [`WorkQueue::forget`].

mod state;

use std::hash::Hash;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::trigger::Triggers;

pub use state::Work;
pub(crate) use state::{DEFAULT_BACKOFF, Queue};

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
    queue: Mutex<Queue<K>>,
    closed: AtomicBool,
    changed: Notify,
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
        let shared = Shared { queue: Mutex::default(), closed: AtomicBool::new(false), changed: Notify::new() };
        Self { shared: Arc::new(shared) }
    }

    /// Queues a key.
    pub fn add(&self, key: K, triggers: impl Into<Triggers>) {
        self.shared.queue.lock().add(Work { key, wakes: triggers.into() }, Instant::now());
        self.shared.changed.notify_one();
    }

    /// Queues a key after a delay. Of two delays for one key, the shorter applies.
    pub fn add_after(&self, key: K, delay: Duration, triggers: impl Into<Triggers>) {
        if delay.is_zero() {
            return self.add(key, triggers);
        }
        self.shared.queue.lock().add_at(Work { key, wakes: triggers.into() }, Instant::now() + delay);
        self.shared.changed.notify_one();
    }

    /// Queues a failed key after its backoff.
    pub fn add_rate_limited(&self, key: K, triggers: impl Into<Triggers>) {
        self.shared.queue.lock().retry(Work { key, wakes: triggers.into() }, &DEFAULT_BACKOFF, Instant::now());
        self.shared.changed.notify_one();
    }

    /// Resets a key's backoff.
    pub fn forget(&self, key: &K) {
        self.shared.queue.lock().forget(key);
    }

    /// The number of consecutive failures of a key.
    #[must_use]
    pub fn failures(&self, key: &K) -> u32 {
        self.shared.queue.lock().failures(key)
    }

    /// The next key, or `None` when the queue is closed. The caller must call [`WorkQueue::done`].
    pub async fn next(&self) -> Option<Work<K>> {
        loop {
            // Created before the checks, so that a `close` right after them still ends the wait below.
            let changed = self.shared.changed.notified();
            if self.shared.closed.load(Ordering::SeqCst) {
                return None;
            }

            // The lock is released at the end of this block, before the wait.
            let next_due = {
                let mut queue = self.shared.queue.lock();
                queue.add_due(Instant::now());

                if let Some((work, _)) = queue.pop() {
                    // One notification can stand for several keys, so pass it on to another worker.
                    if queue.ready_count() > 0 {
                        self.shared.changed.notify_one();
                    }
                    return Some(work);
                }
                queue.next_due()
            };

            // No key is ready. Wait for a change of the queue, or until the first delayed key is due.
            match next_due {
                Some(due) => drop(tokio::time::timeout_at(due, changed).await),
                None => changed.await,
            }
        }
    }

    /// Finishes a key. If it was added meanwhile, it is queued again.
    pub fn done(&self, key: &K) {
        self.shared.queue.lock().done(key);
        self.shared.changed.notify_one();
    }

    /// Removes the matching keys. One in progress stays busy until [`WorkQueue::done`], but is not queued again.
    pub fn drop_keys(&self, matches: impl Fn(&K) -> bool) {
        self.shared.queue.lock().drop_keys(matches);
    }

    /// Closes the queue.
    pub fn close(&self) {
        self.shared.closed.store(true, Ordering::SeqCst);
        self.shared.changed.notify_waiters();
    }

    /// The number of keys that are ready.
    #[must_use]
    pub fn len(&self) -> usize {
        self.shared.queue.lock().ready_count()
    }

    /// Whether no key is ready.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn keys_are_deduplicated_and_never_processed_concurrently() {
        let queue = WorkQueue::new();
        queue.add("a", Triggers::default());
        queue.add("a", Triggers::default());
        queue.add("b", Triggers::default());
        assert_eq!(queue.next().await.unwrap().key, "a");
        queue.add("a", Triggers::default());
        assert_eq!(queue.next().await.unwrap().key, "b");
        assert!(tokio::time::timeout(Duration::from_secs(1), queue.next()).await.is_err());
        queue.done(&"a");
        assert_eq!(queue.next().await.unwrap().key, "a");
    }

    #[tokio::test(start_paused = true)]
    async fn backoff_grows_until_forgotten() {
        let queue = WorkQueue::new();
        let start = Instant::now();
        for expected in [5, 10, 20, 40] {
            let before = start.elapsed();
            queue.add_rate_limited("a", Triggers::default());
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
    async fn the_shorter_delay_wins() {
        let queue = WorkQueue::new();
        let start = Instant::now();
        queue.add_after("a", Duration::from_secs(60), Triggers::default());
        queue.add_after("a", Duration::from_secs(10), Triggers::default());
        queue.add_after("a", Duration::from_secs(30), Triggers::default());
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
            queue.add(key, Triggers::default());
        }
        let mut keys = Vec::new();
        for worker in workers {
            keys.push(worker.await.unwrap().unwrap());
        }
        keys.sort_unstable();
        assert_eq!(keys, [0, 1, 2]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_dropped_key_stays_busy_until_done() {
        let queue = WorkQueue::new();
        for key in ["a", "b", "c"] {
            queue.add(key, Triggers::default());
        }
        queue.add_after("a2", Duration::from_secs(1), Triggers::default());
        assert_eq!(queue.next().await.unwrap().key, "a");
        queue.add("a", Triggers::default());
        queue.drop_keys(|key| key.starts_with('a') || *key == "b");
        // Added again while its dropped work is still running.
        queue.add("a", Triggers::default());
        assert_eq!(queue.next().await.unwrap().key, "c");
        assert!(tokio::time::timeout(Duration::from_secs(5), queue.next()).await.is_err());
        queue.done(&"a");
        assert_eq!(queue.next().await.unwrap().key, "a");
    }

    #[tokio::test]
    async fn closing_wakes_waiters() {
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
