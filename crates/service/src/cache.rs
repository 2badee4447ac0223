//! A bounded LRU cache with a TTL per entry, on moka.

use std::any::Any;
use std::hash::Hash;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::{Duration, Instant};

use moka::Expiry;
use moka::policy::EvictionPolicy;
use moka::sync::Cache;
use sha2::{Digest as _, Sha256};

/// A fixed-size digest of a key whose length the client controls.
pub type Digest = [u8; 32];

/// Caches lookup results by key. When it is full, the least recently used entry is evicted.
pub struct LookupCache<T, K = Digest> {
    entries: Cache<K, Entry>,
    values: PhantomData<fn() -> T>,
}

#[derive(Clone)]
struct Entry {
    /// Always a `T`. With the type erased, moka's large generic code is compiled once per type of key.
    value: Arc<dyn Any + Send + Sync>,
    /// `None` if only eviction removes the entry.
    ttl: Option<Duration>,
}

/// Expires each entry after its own TTL.
struct EntryTtl;

/// Longer TTLs are capped at this, so that adding one to an instant cannot overflow.
const MAX_TTL: Duration = Duration::from_hours(365 * 24);

// === impl LookupCache ===

impl<T, K> LookupCache<T, K>
where
    T: Clone + Send + Sync + 'static,
    K: Eq + Hash + Send + Sync + 'static,
{
    /// Creates a cache for at most `capacity` entries.
    #[must_use]
    pub fn new(capacity: usize) -> Self {
        let builder = Cache::builder().max_capacity(capacity as u64).eviction_policy(EvictionPolicy::lru());
        Self { entries: builder.expire_after(EntryTtl).build(), values: PhantomData }
    }

    /// Returns the cached value for a key, unless it has expired.
    pub fn get(&self, key: &K) -> Option<T> {
        self.entries.get(key)?.value.downcast_ref::<T>().cloned()
    }

    /// Caches a value for `ttl`. A zero TTL caches nothing.
    pub fn put(&self, key: K, value: T, ttl: Duration) {
        if !ttl.is_zero() {
            self.insert(key, value, Some(ttl.min(MAX_TTL)));
        }
    }

    /// Caches a value that never expires.
    pub fn put_without_ttl(&self, key: K, value: T) {
        self.insert(key, value, None);
    }

    /// Returns the cached value, or else caches a new one without a TTL. Concurrent callers get the same one.
    pub fn get_or_insert_with(&self, key: K, create: impl FnOnce() -> T) -> T {
        if let Some(cached) = self.get(&key) {
            return cached;
        }
        let created = create();
        let entry = self.entries.entry(key).or_insert(Entry { value: Arc::new(created.clone()), ttl: None });
        self.entries.run_pending_tasks();
        entry.value().value.downcast_ref::<T>().cloned().unwrap_or(created)
    }

    fn insert(&self, key: K, value: T, ttl: Option<Duration>) {
        self.entries.insert(key, Entry { value: Arc::new(value), ttl });
        // moka would evict later. An insert follows a slow lookup, so an exact capacity costs little.
        self.entries.run_pending_tasks();
    }

    /// The number of entries.
    #[must_use]
    pub fn count(&self) -> usize {
        self.entries.iter().count()
    }
}

impl<T, K> std::fmt::Debug for LookupCache<T, K> {
    /// Omits the entries, which may be credentials.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LookupCache").finish_non_exhaustive()
    }
}

impl<K> Expiry<K, Entry> for EntryTtl {
    fn expire_after_create(&self, _: &K, entry: &Entry, _: Instant) -> Option<Duration> {
        entry.ttl
    }

    fn expire_after_update(&self, _: &K, entry: &Entry, _: Instant, _: Option<Duration>) -> Option<Duration> {
        entry.ttl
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
    fn the_least_recently_used_entry_is_evicted() {
        let cache = LookupCache::<u8>::new(2);
        cache.put_without_ttl(digest("a"), 1);
        cache.put_without_ttl(digest("b"), 2);
        assert_eq!(cache.get_or_insert_with(digest("a"), || 9), 1);
        assert_eq!(cache.get_or_insert_with(digest("c"), || 3), 3);
        assert_eq!(["a", "b", "c"].map(|key| cache.get(&digest(key))), [Some(1), None, Some(3)]);
    }
}
