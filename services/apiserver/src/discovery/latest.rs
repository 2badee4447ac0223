//! The discovery documents of the currently served kinds.

use std::sync::Arc;

use arc_swap::ArcSwap;
use trireme_kinds::Registry;

use super::Discovery;
use crate::cache::Cache;
use crate::openapi::RemoteApis;
use crate::types::{DocumentResponse, Documents, Request};

/// Rebuilds the documents whenever CRDs change the kinds, or an aggregated server's discovery changes.
pub(crate) struct DiscoveryCache {
    cache: Cache,
    remotes: Arc<ArcSwap<RemoteApis>>,
    address: String,
    snapshot: ArcSwap<Snapshot>,
}

struct Snapshot {
    inputs: (Arc<Registry>, Arc<RemoteApis>),
    documents: Discovery,
}

// === impl DiscoveryCache ===

impl DiscoveryCache {
    /// Serves the documents for the kinds in `cache` and for aggregated servers. `address` is as in [`Discovery::new`].
    #[must_use]
    pub(crate) fn new(cache: Cache, remotes: Arc<ArcSwap<RemoteApis>>, address: &str) -> Self {
        let snapshot = ArcSwap::from_pointee(Snapshot::new(cache.kinds(), remotes.load_full(), address));
        Self { cache, remotes, address: address.to_owned(), snapshot }
    }
}

impl Documents for DiscoveryCache {
    fn handle(&self, request: &Request) -> Option<DocumentResponse> {
        let (kinds, remotes) = (self.cache.kinds(), self.remotes.load_full());
        let snapshot = self.snapshot.load();
        if !Arc::ptr_eq(&snapshot.inputs.0, &kinds) || !Arc::ptr_eq(&snapshot.inputs.1, &remotes) {
            self.snapshot.store(Arc::new(Snapshot::new(kinds, remotes, &self.address)));
        }
        self.snapshot.load().documents.respond(request)
    }
}

// === impl Snapshot ===

impl Snapshot {
    fn new(kinds: Arc<Registry>, remotes: Arc<RemoteApis>, address: &str) -> Self {
        Self { documents: Discovery::new(&kinds, &remotes, address), inputs: (kinds, remotes) }
    }
}
