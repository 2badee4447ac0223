//! The callers that wait for an informer to reach a revision. No I/O.

use tokio::sync::oneshot;

/// A request to be notified.
#[derive(Debug, actix::Message)]
#[rtype(result = "()")]
pub(super) enum Waiter {
    /// Once everything up to this revision is in the store.
    Revision(i64, oneshot::Sender<()>),
    /// Once everything up to the server's current revision is in the store. The reply is that revision.
    Refresh(oneshot::Sender<i64>),
}

#[derive(Debug, Default)]
pub(super) struct Waiters {
    revisions: Vec<(i64, oneshot::Sender<()>)>,
    /// The refreshes for which no request has been sent. An earlier request cannot serve them.
    refreshes: Vec<oneshot::Sender<i64>>,
    /// The refreshes of the list or progress request in flight. There is at most one, however slow the server is.
    requested: Option<Vec<oneshot::Sender<i64>>>,
}

impl Waiters {
    pub(super) fn add(&mut self, waiter: Waiter) {
        match waiter {
            Waiter::Revision(revision, reply) => self.revisions.push((revision, reply)),
            Waiter::Refresh(reply) => self.refreshes.push(reply),
        }
    }

    /// Whether a request awaits its response.
    pub(super) fn is_requesting(&self) -> bool {
        self.requested.is_some()
    }

    /// Whether a refresh needs a request.
    pub(super) fn has_refreshes(&self) -> bool {
        !self.refreshes.is_empty()
    }

    /// Whether nothing but the request in flight is awaited.
    pub(super) fn is_empty(&self) -> bool {
        self.revisions.is_empty() && self.refreshes.is_empty()
    }

    /// Records that a list or a progress request was sent. It replaces one in flight.
    pub(super) fn request_sent(&mut self) {
        self.requested.get_or_insert_default().append(&mut self.refreshes);
    }

    /// Records that the request in flight will get no response.
    pub(super) fn request_lost(&mut self) {
        self.refreshes.extend(self.requested.take().into_iter().flatten());
    }

    /// Replies to the refreshes of the request in flight, whose response had this revision.
    pub(super) fn request_finished(&mut self, revision: i64) {
        for reply in self.requested.take().into_iter().flatten() {
            let _ = reply.send(revision);
        }
    }

    /// Replies to the waiters for revisions up to this one.
    pub(super) fn notify_up_to(&mut self, revision: i64) {
        for (_, reply) in self.revisions.extract_if(.., |(target, _)| *target <= revision) {
            let _ = reply.send(());
        }
    }

    /// Replies to all waiters, because an informer without shards has nothing to catch up with.
    pub(super) fn notify_all(&mut self, revision: i64) {
        self.request_sent();
        self.request_finished(revision);
        self.notify_up_to(i64::MAX);
    }
}
