//! A bounded LRU cache with a TTL per entry.

use std::any::Any;
use std::hash::{Hash, RandomState};
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hashlink::LruCache;
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};

/// A fixed-size digest of a key whose length the client controls.
pub type Digest = [u8; 32];

/// Caches lookup results by key. When it is full, the least recently used entry is evicted.
pub struct LookupCache<T, K = Digest> {
    entries: Mutex<Entries<K>>,
    values: PhantomData<fn() -> T>,
}

struct Entries<K> {
    lru: LruCache<K, Entry, RandomState>,
    /// Expired entries are dropped after this many more inserts.
    inserts_until_sweep: usize,
}

struct Entry {
    /// Always a `T`. With the type erased, the map is compiled once per type of key.
    value: Value,
    /// `None` if only eviction removes the entry.
    expiry: Option<Instant>,
}

type Value = Arc<dyn Any + Send + Sync>;

// === impl LookupCache ===

impl<T, K> LookupCache<T, K>
where
    T: Clone + Send + Sync + 'static,
    K: Eq + Hash + Send + Sync + 'static,
{
    /// Creates a cache for at most `capacity` entries.
    #[must_use]
    pub fn new(capacity: usize) -> Self {
        let entries = Entries { lru: LruCache::with_hasher(capacity, RandomState::new()), inserts_until_sweep: 0 };
        Self { entries: Mutex::new(entries), values: PhantomData }
    }

    /// Returns the cached value for a key, unless it has expired.
    pub fn get(&self, key: &K) -> Option<T> {
        let value = self.entries.lock().get(key)?;
        value.downcast_ref::<T>().cloned()
    }

    /// Caches a value for `ttl`. A zero TTL caches nothing.
    pub fn put(&self, key: K, value: T, ttl: Duration) {
        if !ttl.is_zero() {
            self.entries.lock().insert(key, Entry { value: Arc::new(value), expiry: Instant::now().checked_add(ttl) });
        }
    }

    /// Caches a value that never expires.
    pub fn put_without_ttl(&self, key: K, value: T) {
        self.entries.lock().insert(key, Entry { value: Arc::new(value), expiry: None });
    }

    /// Returns the cached value, or else caches a new one without a TTL. Concurrent callers get the same one.
    pub fn get_or_insert_with(&self, key: K, create: impl FnOnce() -> T) -> T {
        if let Some(cached) = self.get(&key) {
            return cached;
        }
        let created = create();
        let mut entries = self.entries.lock();
        entries.get(&key).and_then(|value| value.downcast_ref::<T>().cloned()).unwrap_or_else(|| {
            entries.insert(key, Entry { value: Arc::new(created.clone()), expiry: None });
            created
        })
    }

    /// The number of entries.
    #[must_use]
    pub fn count(&self) -> usize {
        let mut entries = self.entries.lock();
        entries.sweep();
        entries.lru.len()
    }
}

impl<T, K> std::fmt::Debug for LookupCache<T, K> {
    /// Omits the entries, which may be credentials.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LookupCache").finish_non_exhaustive()
    }
}

// === impl Entries ===

impl<K: Eq + Hash> Entries<K> {
    fn get(&mut self, key: &K) -> Option<Value> {
        let entry = self.lru.get(key)?;
        if entry.expiry.is_none_or(|expiry| Instant::now() < expiry) {
            return Some(entry.value.clone());
        }
        // The lookup has made it the last candidate for eviction.
        self.lru.remove(key);
        None
    }

    fn insert(&mut self, key: K, entry: Entry) {
        match self.inserts_until_sweep.checked_sub(1) {
            Some(remaining) => self.inserts_until_sweep = remaining,
            None => self.sweep(),
        }
        self.lru.insert(key, entry);
    }

    fn sweep(&mut self) {
        let now = Instant::now();
        self.lru.retain(|_, entry| entry.expiry.is_none_or(|expiry| now < expiry));
        // This amortizes the scan.
        self.inserts_until_sweep = self.lru.len();
    }
}

/// Returns the digest of a key.
#[must_use]
pub fn digest(key: &str) -> Digest {
    Sha256::digest(key).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_entry_expires_after_its_latest_ttl() {
        let (short, long) = (Duration::from_millis(10), Duration::MAX);
        let cache = LookupCache::<u8>::new(10);
        let puts = [("never", Duration::ZERO), ("short", long), ("short", short), ("long", short), ("long", long)];
        for (key, ttl) in puts {
            cache.put(digest(key), 1, ttl);
        }
        std::thread::sleep(5 * short);
        assert_eq!(["never", "short", "long"].map(|key| cache.get(&digest(key))), [None, None, Some(1)]);
    }

    #[test]
    fn expired_entries_do_not_accumulate() {
        let cache = LookupCache::<u8, u32>::new(usize::MAX);
        for key in 0..1000 {
            cache.entries.lock().insert(key, Entry { value: Arc::new(0_u8), expiry: Some(Instant::now()) });
        }
        assert_eq!(cache.entries.lock().lru.len(), 1);
    }

    #[test]
    fn an_expired_entry_that_was_looked_up_does_not_displace_a_live_one() {
        let cache = LookupCache::<u8, u8>::new(2);
        cache.put_without_ttl(1, 1);
        cache.entries.lock().insert(2, Entry { value: Arc::new(2_u8), expiry: Some(Instant::now()) });
        // The next insert does not sweep.
        cache.entries.lock().inserts_until_sweep = 1;
        assert_eq!(cache.get(&2), None);
        cache.put_without_ttl(3, 3);
        assert_eq!(cache.get(&1), Some(1));
    }

    #[test]
    fn the_least_recently_used_entry_is_evicted() {
        let cache = LookupCache::<u8>::new(2);
        cache.put_without_ttl(digest("a"), 1);
        cache.put_without_ttl(digest("b"), 2);
        assert_eq!(cache.get_or_insert_with(digest("a"), || 9), 1);
        assert_eq!(cache.get_or_insert_with(digest("c"), || 3), 3);
        assert_eq!(["a", "b", "c"].map(|key| cache.get(&digest(key))), [Some(1), None, Some(3)]);
    }
}
