//! The cache's read interface for authorization, admission and bootstrap controllers.

use std::sync::Arc;

use trireme_kinds::{Kind, Registry};

use super::Cache;
use crate::storage::keys;
use crate::types::{Reader, Stored};

/// Reads the cache's current state.
#[derive(Clone)]
pub(crate) struct CacheReader {
    /// The cache.
    pub(crate) cache: Cache,
    /// The prefix of all keys.
    pub(crate) root: Arc<str>,
}

// === impl CacheReader ===

impl Reader for CacheReader {
    fn get(&self, kind: &Kind, namespace: &str, name: &str) -> Option<Arc<Stored>> {
        self.cache.get(&kind.storage, &keys::key(&self.root, &kind.storage, namespace, name))
    }

    fn list(&self, kind: &Kind, namespace: Option<&str>) -> Vec<Arc<Stored>> {
        let prefix = keys::key(&self.root, &kind.storage, namespace.unwrap_or_default(), "");
        match self.cache.snapshot(&kind.storage) {
            Some((snapshot, _)) => snapshot.items.range(&prefix, "").cloned().collect(),
            None => Vec::new(),
        }
    }

    fn list_on_node(&self, kind: &Kind, namespace: Option<&str>, node: &str) -> Vec<Arc<Stored>> {
        let prefix = keys::key(&self.root, &kind.storage, namespace.unwrap_or_default(), "");
        let Some((snapshot, _)) = self.cache.snapshot(&kind.storage) else { return Vec::new() };
        let objects = snapshot.by_node.as_ref().and_then(|index| index.get(node));
        objects.into_iter().flat_map(|objects| objects.range(&prefix, "")).cloned().collect()
    }

    fn endpoint_slices(&self, namespace: &str, service: &str) -> Vec<Arc<Stored>> {
        self.cache.endpoint_slices(namespace, service)
    }

    fn snapshot_id(&self, kind: &Kind) -> u64 {
        self.cache.snapshot_id(&kind.storage)
    }

    fn has_synced(&self) -> bool {
        self.cache.head().synced
    }

    fn kinds(&self) -> Arc<Registry> {
        self.cache.kinds()
    }
}
