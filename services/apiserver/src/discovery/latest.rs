//! The discovery documents of the currently served kinds.

use std::sync::Arc;

use arc_swap::ArcSwap;
use trireme_kinds::Registry;

use super::Discovery;
use crate::cache::Cache;
use crate::contract::{Documents, Page, Request};
use crate::openapi::Remotes;

/// Rebuilds the documents whenever CRDs change the kinds, or an aggregated server's discovery changes.
pub(crate) struct Latest {
    cache: Cache,
    remotes: Arc<ArcSwap<Remotes>>,
    address: String,
    built: ArcSwap<Built>,
}

struct Built {
    of: (Arc<Registry>, Arc<Remotes>),
    documents: Discovery,
}

// === impl Latest ===

impl Latest {
    /// Serves the documents for the kinds in `cache` and for aggregated servers. `address` is as in [`Discovery::new`].
    #[must_use]
    pub(crate) fn new(cache: Cache, remotes: Arc<ArcSwap<Remotes>>, address: &str) -> Self {
        let built = ArcSwap::from_pointee(Built::new(cache.kinds(), remotes.load_full(), address));
        Self { cache, remotes, address: address.to_owned(), built }
    }
}

impl Documents for Latest {
    fn handle(&self, request: &Request) -> Option<Page> {
        let (kinds, remotes) = (self.cache.kinds(), self.remotes.load_full());
        let built = self.built.load();
        if !Arc::ptr_eq(&built.of.0, &kinds) || !Arc::ptr_eq(&built.of.1, &remotes) {
            self.built.store(Arc::new(Built::new(kinds, remotes, &self.address)));
        }
        self.built.load().documents.respond(request)
    }
}

// === impl Built ===

impl Built {
    fn new(kinds: Arc<Registry>, remotes: Arc<Remotes>, address: &str) -> Self {
        Self { documents: Discovery::new(&kinds, &remotes, address), of: (kinds, remotes) }
    }
}
