//! The work queue.
//!
//! Invariants: a key is queued at most once, with its causes merged; a key in progress is not handed out again before it
//! is done; a failed key is retried after 5 ms, doubling up to 1000 s, until it is forgotten.

mod state;
#[cfg(test)]
mod tests;

use std::hash::Hash;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::trigger::Triggers;

pub(crate) use state::{DEFAULT_BACKOFF, Queue, Work};

/// Passes keys to a controller from outside of its informers. Clones share the keys that have yet to reach it.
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
    changed: Notify,
}

impl<K: Clone + Eq + Hash> WorkQueue<K> {
    pub(crate) fn new() -> Self {
        Self { shared: Arc::new(Shared { queue: Mutex::default(), changed: Notify::new() }) }
    }

    /// Queues a key.
    pub fn add(&self, key: K, triggers: impl Into<Triggers>) {
        self.shared.queue.lock().add(Work { key, triggers: triggers.into() }, Instant::now());
        self.shared.changed.notify_one();
    }

    /// Waits for the oldest key, and removes it. Only the controller calls this.
    pub(crate) async fn take(&self) -> Work<K> {
        loop {
            {
                let mut queue = self.shared.queue.lock();
                if let Some((work, _)) = queue.pop() {
                    queue.done(&work.key);
                    return work;
                }
            }
            // A key that was added since the check has left a permit, which ends this wait.
            self.shared.changed.notified().await;
        }
    }

    /// The number of keys that have yet to reach the controller.
    #[must_use]
    pub fn len(&self) -> usize {
        self.shared.queue.lock().ready_count()
    }

    /// Whether all keys have reached the controller.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}
