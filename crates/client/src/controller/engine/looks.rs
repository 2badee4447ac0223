//! Full resyncs: when a shard has been acquired and the informers have synced, after missed events, and periodically.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::join_all;

use super::Shared;
use crate::key::ObjectKey;
use crate::wake::Wakes;

impl Shared {
    /// Waits until all informers have reached the shard's epoch, or the sync timeout has passed.
    pub(super) async fn fresh(&self, (shard, epoch): (u32, i64)) -> (u32, i64) {
        let fresh = join_all(self.sources.iter().map(|source| source.fresh(&self.scope, shard, epoch)));
        if !self.within_sync_timeout(fresh).await {
            tracing::warn!(controller = self.name, "some informers did not sync in time; continuing without them");
        }
        (shard, epoch)
    }

    /// Applies the sync timeout. Returns false if it passed.
    pub(super) async fn within_sync_timeout<T>(&self, wait: impl Future<Output = T>) -> bool {
        match self.patience {
            Some(patience) => tokio::time::timeout(patience, wait).await.is_ok(),
            None => {
                wait.await;
                true
            }
        }
    }

    /// The sources that had not synced when work in the shard began.
    pub(super) fn late(&self, (shard, epoch): (u32, i64)) -> Vec<usize> {
        let is_late = |at: &usize| self.sources[*at].fresh(&self.scope, shard, epoch).now_or_never().is_none();
        (0..self.sources.len()).filter(is_late).collect()
    }

    /// Queues their keys when they sync.
    pub(super) async fn follow_up(self: Arc<Self>, (shard, epoch): (u32, i64), late: Vec<usize>) {
        let Some(term) = self.terms.at(shard).filter(|term| term.epoch == epoch) else { return };
        let is_meant = |key: &ObjectKey| self.terms.shard_of(key) == shard;
        let looks = late.iter().map(|at| &self.sources[*at]).map(async |source| {
            source.fresh(&self.scope, shard, epoch).await;
            source.each(&self.scope, &is_meant, &|key, wakes| self.terms.wake(key, wakes));
        });
        term.ended.run_until_cancelled(join_all(looks)).await;
    }

    /// Queues the matching keys, each with the cause of its object.
    pub(super) fn wake_all(&self, is_meant: &dyn Fn(&ObjectKey) -> bool) {
        for source in &self.sources {
            source.each(&self.scope, is_meant, &|key, wakes| self.terms.wake(key, wakes));
        }
        for key in self.always.iter().filter(|key| is_meant(key)) {
            self.terms.wake(key.clone(), Wakes::default());
        }
    }

    /// Queues every key whenever events were missed.
    pub(super) async fn catch_up(self: Arc<Self>) {
        loop {
            self.terms.missed.notified().await;
            tracing::debug!(controller = self.name, "the controller fell behind; resyncing all keys");
            self.wake_all(&|_| true);
        }
    }

    /// Queues every key periodically.
    pub(super) async fn resync(self: Arc<Self>, period: Duration) {
        loop {
            tokio::time::sleep(period).await;
            for source in &self.sources {
                source.each(&self.scope, &|_| true, &|key, _| self.terms.wake(key, Wakes::default()));
            }
        }
    }
}
