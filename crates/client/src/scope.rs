//! The shards that an informer or a controller covers: those of a lease, or all.

use std::sync::Arc;

use tokio::sync::watch;

use crate::claims::{Holdings, ShardLease};

/// The shards of a lease, or all of them.
#[derive(Debug, Clone)]
pub(crate) struct Scope {
    state: watch::Receiver<Arc<Holdings>>,
}

impl Scope {
    /// The lease's shards or, without one, everything.
    pub(crate) fn of(claim: Option<&ShardLease>) -> Self {
        let everything = || watch::channel(Arc::new(Holdings::new(1, [(0, 0)]))).1;
        Self { state: claim.map_or_else(everything, ShardLease::watch) }
    }

    /// The current holdings.
    pub(crate) fn holdings(&self) -> Arc<Holdings> {
        self.state.borrow().clone()
    }

    /// Waits until the holdings change.
    pub(crate) async fn changed(&mut self) -> Arc<Holdings> {
        if self.state.changed().await.is_err() {
            // They will never change.
            std::future::pending::<()>().await;
        }
        self.state.borrow_and_update().clone()
    }

    /// Whether both belong to the same lease.
    pub(crate) fn is(&self, other: &Self) -> bool {
        self.state.same_channel(&other.state)
    }
}
