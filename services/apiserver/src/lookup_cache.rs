//! A bounded cache of lookup results.

use std::borrow::Borrow;
use std::collections::HashMap;
use std::hash::Hash;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::RwLock;
use sha2::{Digest as _, Sha256};
use tokio::time::Instant;

/// A fixed-size digest of a key whose length the client controls.
pub(crate) type Digest = [u8; 32];

/// Caches lookup results by key. When it is full, the least recently used half is evicted.
pub(crate) struct LookupCache<T, K = String> {
    most: usize,
    /// An access counter, for finding the least recently used entries.
    wanted: AtomicU64,
    known: RwLock<HashMap<K, Known<T>>>,
}

struct Known<T> {
    answer: T,
    /// When the entry expires; `None` if only eviction removes it.
    until: Option<Instant>,
    used: AtomicU64,
}

// === impl Memory ===

impl<T: Clone, K: Eq + Hash> LookupCache<T, K> {
    /// Creates a cache for at most `most` entries.
    #[must_use]
    pub(crate) fn new(most: usize) -> Self {
        Self { most, wanted: AtomicU64::new(0), known: RwLock::default() }
    }

    /// Returns the cached value for a key, unless it has expired.
    pub(crate) fn get<Q>(&self, question: &Q) -> Option<T>
    where
        K: Borrow<Q>,
        Q: Eq + Hash + ?Sized,
    {
        let known = self.known.read();
        let known = known.get(question).filter(|known| known.counts())?;
        known.used.store(self.next(), Ordering::Relaxed);
        Some(known.answer.clone())
    }

    /// Caches a value for `life`.
    pub(crate) fn put(&self, question: K, answer: T, life: Duration) {
        let until = Instant::now().checked_add(life).filter(|_| !life.is_zero());
        if until.is_some() {
            self.insert(question, answer, until);
        }
    }

    /// Caches a value that never expires.
    pub(crate) fn keep(&self, question: K, answer: T) {
        self.insert(question, answer, None);
    }

    fn insert(&self, question: K, answer: T, until: Option<Instant>) {
        let mut known = self.known.write();
        if known.len() >= self.most && !known.contains_key(&question) {
            known.retain(|_, known| known.counts());
            // Evict many entries at once: eviction scans all of them, and the next insert may follow immediately.
            if known.len() >= self.most {
                let mut uses: Vec<u64> = known.values().map(Known::last).collect();
                uses.sort_unstable();
                let idle = uses.get(uses.len().saturating_sub(1) / 2).copied();
                known.retain(|_, known| idle.is_none_or(|idle| known.last() > idle));
            }
        }
        let used = AtomicU64::new(self.next());
        known.insert(question, Known { answer, until, used });
    }

    fn next(&self) -> u64 {
        self.wanted.fetch_add(1, Ordering::Relaxed)
    }

    /// The number of entries.
    #[cfg(test)]
    pub(crate) fn count(&self) -> usize {
        self.known.read().len()
    }
}

// === impl Known ===

impl<T> Known<T> {
    fn counts(&self) -> bool {
        self.until.is_none_or(|until| Instant::now() < until)
    }

    fn last(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }
}

/// Returns the digest of a key.
pub(crate) fn digest(question: &str) -> Digest {
    Sha256::digest(question).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn what_is_old_or_too_much_is_forgotten() {
        let memory = LookupCache::new(2);
        let second = Duration::from_secs(1);
        memory.put("never".to_owned(), 0, Duration::ZERO);
        assert_eq!(memory.get("never"), None);
        memory.put("a".to_owned(), 1, 10 * second);
        tokio::time::advance(second).await;
        memory.put("b".to_owned(), 2, 10 * second);
        tokio::time::advance(second).await;
        assert_eq!(memory.get("a"), Some(1));
        memory.put("c".to_owned(), 3, 10 * second);
        assert_eq!((memory.get("a"), memory.get("b"), memory.get("c")), (Some(1), None, Some(3)));
        tokio::time::advance(9 * second).await;
        assert_eq!((memory.get("a"), memory.get("c")), (None, Some(3)));
    }

    #[test]
    fn what_stays_right_goes_for_want_of_room() {
        let memory: LookupCache<u8, [u8; 1]> = LookupCache::new(2);
        for question in 0..3 {
            memory.keep([question], question);
        }
        assert_eq!([0_u8, 1, 2].map(|question| memory.get(&[question])), [None, Some(1), Some(2)]);
        assert_eq!(memory.count(), 2);
    }
}
