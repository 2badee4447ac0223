//! Ends terms voluntarily: to give a lease to another worker, to change its shard's layout, or at shutdown.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::Instant;

use super::{LeaseManager, with_timeout};
use crate::leases::holdings::Term;
use crate::leases::id::LeaseId;
use crate::leases::record::{Layout, Move, Records};

/// A record that will be rewritten once the work under its lease has finished.
#[derive(Debug, Clone)]
pub(super) struct Handover {
    pub(super) id: LeaseId,
    pub(super) to: Arc<str>,
    layout: Layout,
    /// When unfinished work is aborted.
    until: Instant,
}

impl<R: Records> LeaseManager<R> {
    /// Starts to give a lease to another worker.
    pub(super) fn give(&mut self, id: LeaseId, to: Arc<str>) {
        self.leave(Handover {
            id,
            to,
            layout: self.snapshot.layout(id.shard),
            until: Instant::now() + self.interval(),
        });
    }

    /// Starts to change the layout of an own shard.
    pub(super) fn relayout(&mut self, shard: u32, layout: Layout, until: Instant) {
        self.leave(Handover { id: LeaseId::of_shard(shard), to: self.identity.clone(), layout, until });
    }

    /// Stops new work from starting under the lease.
    fn leave(&mut self, handover: Handover) {
        let Some(term) = self.terms.get_mut(&handover.id) else { return };
        term.leave();
        self.leaving = Some(handover);
    }

    /// Waits until the work under the lease being handed over has finished, or times out.
    pub(super) fn drained(&self) -> impl Future<Output = ()> + Send + use<R> {
        let leaving = self.leaving.as_ref().and_then(|leaving| Some((leaving.until, self.terms.get(&leaving.id)?)));
        let ended = leaving.map(|(until, term)| tokio::time::timeout_at(until, term.ended()));
        async move {
            match ended {
                Some(ended) => drop(ended.await),
                None => std::future::pending().await,
            }
        }
    }

    pub(super) async fn hand_over(&mut self) {
        let Some(Handover { id, to, layout, .. }) = self.leaving.take() else { return };
        let Some(before) = self.snapshot.records.get(&id).cloned() else { return };
        self.abort(id);
        // Cancel any work that is still running there.
        self.publish();
        let keys = self.snapshot.keys(id.shard);
        let to = Move { id, layout, shards: self.shards, before: Some(before), to, keys, vacant: false };
        match with_timeout(self.interval(), self.records.assign(&to)).await {
            Ok(_) => {
                self.count_move("given");
                tracing::debug!(group = self.group, shard = %id, to = %to.to, "handed over shard lease");
            }
            // The next read shows who holds it.
            Err(error) => tracing::debug!(group = self.group, shard = %id, %error, "failed to hand over shard lease"),
        }
    }

    /// Stops the work and deletes the worker's Lease, which releases all its shards.
    pub(super) async fn release(&mut self) {
        self.terms.values_mut().for_each(|term| term.leave());
        self.publish();
        let limit = Duration::from_secs(1);
        let ended = join_all(self.terms.values().map(Term::ended));
        if tokio::time::timeout(limit, ended).await.is_err() {
            tracing::debug!(group = self.group, "timed out waiting for a shard's reconciliations to finish");
        }
        self.terms.clear();
        self.publish();
        if let Err(error) = with_timeout(limit, self.records.delete_worker(&self.identity, 0)).await {
            tracing::debug!(group = self.group, %error, "failed to release shard leases");
        }
    }
}
