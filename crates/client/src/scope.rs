//! The shards that an informer or a controller covers: those of a lease, or all.

use std::sync::Arc;

use futures::stream::{self, BoxStream, StreamExt as _};
use tokio::sync::watch;
use tokio_stream::wrappers::WatchStream;

use crate::leases::{Holdings, ShardLease};

/// The shards of a lease, or all of them.
#[derive(Debug, Clone)]
pub(crate) struct Scope {
    state: watch::Receiver<Arc<Holdings>>,
    is_sharded: bool,
}

impl Scope {
    /// The lease's shards or, without one, everything.
    pub(crate) fn new(lease: Option<&ShardLease>) -> Self {
        let everything = || watch::channel(Arc::new(Holdings::new(1, [(0, 0)]))).1;
        Self { state: lease.map_or_else(everything, ShardLease::watch), is_sharded: lease.is_some() }
    }

    /// Whether it follows a lease.
    pub(crate) fn is_sharded(&self) -> bool {
        self.is_sharded
    }

    /// The current holdings.
    pub(crate) fn holdings(&self) -> Arc<Holdings> {
        self.state.borrow().clone()
    }

    /// The current holdings, and then each change. It never ends.
    pub(crate) fn changes(&self) -> BoxStream<'static, Arc<Holdings>> {
        WatchStream::new(self.state.clone()).chain(stream::pending()).boxed()
    }

    /// Whether both belong to the same lease.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.state.same_channel(&other.state)
    }
}
