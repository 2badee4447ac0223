//! The shards that an informer or a controller covers: those of a lease, or all.

use std::sync::Arc;

use tokio::sync::watch;

use crate::claims::{Holdings, ShardLease};

/// See the module.
#[derive(Debug, Clone)]
pub(crate) struct Scope {
    state: watch::Receiver<Arc<Holdings>>,
}

impl Scope {
    /// What the claim holds; without one everything, since ever.
    pub(crate) fn of(claim: Option<&ShardLease>) -> Self {
        let everything = || watch::channel(Arc::new(Holdings::new(1, [(0, 0)]))).1;
        Self { state: claim.map_or_else(everything, ShardLease::watch) }
    }

    /// What belongs to it now.
    pub(crate) fn holdings(&self) -> Arc<Holdings> {
        self.state.borrow().clone()
    }

    /// Waits until that is not what was looked at last.
    pub(crate) async fn changed(&mut self) -> Arc<Holdings> {
        if self.state.changed().await.is_err() {
            // It stays as it is.
            std::future::pending::<()>().await;
        }
        self.state.borrow_and_update().clone()
    }

    /// Both are the shards of one claim.
    pub(crate) fn is(&self, other: &Self) -> bool {
        self.state.same_channel(&other.state)
    }
}
