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
    made: ArcSwap<Made>,
}

struct Made {
    of: (Arc<Registry>, Arc<Remotes>),
    documents: Discovery,
}

// === impl Latest ===

impl Latest {
    /// Serves the documents for the kinds in `cache` and for aggregated servers. `address` is as in [`Discovery::new`].
    #[must_use]
    pub(crate) fn new(cache: Cache, remotes: Arc<ArcSwap<Remotes>>, address: &str) -> Self {
        let made = ArcSwap::from_pointee(Made::new(cache.kinds(), remotes.load_full(), address));
        Self { cache, remotes, address: address.to_owned(), made }
    }
}

impl Documents for Latest {
    fn handle(&self, request: &Request) -> Option<Page> {
        let (kinds, remotes) = (self.cache.kinds(), self.remotes.load_full());
        let made = self.made.load();
        if !Arc::ptr_eq(&made.of.0, &kinds) || !Arc::ptr_eq(&made.of.1, &remotes) {
            self.made.store(Arc::new(Made::new(kinds, remotes, &self.address)));
        }
        self.made.load().documents.answer(request)
    }
}

// === impl Made ===

impl Made {
    fn new(kinds: Arc<Registry>, remotes: Arc<Remotes>, address: &str) -> Self {
        Self { documents: Discovery::new(&kinds, &remotes, address), of: (kinds, remotes) }
    }
}
