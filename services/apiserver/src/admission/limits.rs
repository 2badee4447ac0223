//! Looks up the LimitRanges and ResourceQuotas of a namespace.
//!
//! A namespace without any in the cache may have one that the cache has not seen yet. Upstream queries the store for
//! each such namespace. Here the cache is synchronized with the store instead, once for all concurrent lookups.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use trireme_kinds::Kind;
use trireme_machinery::status::Status;

use crate::types::{Objects, Stored};

/// How stale the cache may be when it reports that a namespace has no limits. Upstream caches that result for 30
/// seconds because its reads are expensive.
const MAX_STALENESS: Duration = Duration::from_secs(1);

/// Looks up the limits of namespaces.
pub(super) struct Limits {
    objects: Arc<dyn Objects>,
    kind: Arc<Kind>,
    /// The cache contains everything that was in the store at this time.
    synced_at: Mutex<Option<Instant>>,
}

impl Limits {
    /// Looks up objects of `kind`.
    pub(super) fn new(objects: Arc<dyn Objects>, kind: Arc<Kind>) -> Self {
        Self { objects, kind, synced_at: Mutex::default() }
    }

    /// The limits of a namespace.
    pub(super) async fn list(&self, namespace: &str) -> Result<Vec<Arc<Stored>>, Status> {
        let cached = || self.objects.reader().list(&self.kind, Some(namespace));
        let now = Instant::now();
        let is_fresh = self.synced_at.lock().is_some_and(|at| now - at < MAX_STALENESS);
        let found = cached();
        if is_fresh || !found.is_empty() {
            return Ok(found);
        }
        if self.objects.wait_for_cache_sync().await? {
            self.synced_at.lock().replace(now);
            return Ok(cached());
        }
        self.objects.list(&self.kind, namespace).await
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering;

    use serde_json::json;
    use trireme_kinds::Registry;

    use super::super::testing::FakeStore;
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn namespaces_without_limits_share_one_store_read() {
        let quota = json!({"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "q", "namespace": "a"}});
        let store = FakeStore::cached(vec![quota]);
        let limits = Limits::new(store.clone(), Registry::builtin().by_resource("", "v1", "resourcequotas").unwrap());
        for (namespace, expected_len, catch_up_calls) in [("a", 1, 0), ("b", 0, 1), ("c", 0, 1), ("a", 1, 1)] {
            assert_eq!(limits.list(namespace).await.unwrap().len(), expected_len);
            assert_eq!(store.cache_sync_calls.load(Ordering::Relaxed), catch_up_calls, "{namespace}");
        }
        tokio::time::advance(MAX_STALENESS).await;
        assert!(limits.list("b").await.unwrap().is_empty());
        assert_eq!(store.cache_sync_calls.load(Ordering::Relaxed), 2, "the cache is too stale");
    }
}
