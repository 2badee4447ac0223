//! Collects queued commands into batches.
use tokio::sync::{mpsc, oneshot};
use trireme_proto::raft::v1 as pb;

use super::types::Proposal;
use crate::error::{Error, Result};

/// The maximum commands and bytes per batch.
const MAX_BATCH_COMMANDS: usize = 512;
const MAX_BATCH_BYTES: usize = 512 << 10;
/// A queue's capacity; further commands are rejected.
const QUEUE_CAPACITY: usize = 8192;

/// A command that the leader has committed and applied.
#[derive(Debug)]
pub(crate) struct Committed {
    /// Its log index.
    pub(crate) index: u64,
    /// Its term.
    pub(crate) term: u64,
    /// The result of applying it.
    pub(crate) outcome: Result<pb::Reply>,
}

/// Where a command's result is sent.
pub(super) type Responder = oneshot::Sender<Result<Committed>>;

/// The sending end of a queue of commands.
pub(super) struct Queue(mpsc::Sender<(Proposal, Responder)>);

/// The receiving end.
pub(super) struct Batches {
    queue: mpsc::Receiver<(Proposal, Responder)>,
    /// The first command of the next batch.
    next: Option<(Proposal, Responder)>,
}

pub(super) fn queue() -> (Queue, Batches) {
    let (sender, queue) = mpsc::channel(QUEUE_CAPACITY);
    (Queue(sender), Batches { queue, next: None })
}

impl Queue {
    /// Queues a command immediately, and returns a future for its result.
    pub(super) fn submit(&self, proposal: Proposal) -> impl Future<Output = Result<Committed>> + use<> {
        let (responder, result) = oneshot::channel();
        let queued = self.0.try_send((proposal, responder)).map_err(|_| Error::TooManyRequests);
        async move {
            queued?;
            result.await.map_err(|_| Error::Stopped)?
        }
    }
}

impl Batches {
    /// Waits for a command. Returns false once the queue is closed.
    pub(super) async fn ready(&mut self) -> bool {
        if self.next.is_none() {
            self.next = self.queue.recv().await;
        }
        self.next.is_some()
    }

    /// Takes as many of the queued commands as fit into a batch, each with its responder. The batch may be empty.
    pub(super) fn take(&mut self) -> (Vec<Proposal>, Vec<Responder>) {
        let mut proposals = Vec::new();
        let mut responders = Vec::new();
        let mut bytes = 0;

        while let Some((proposal, responder)) = self.next.take().or_else(|| self.queue.try_recv().ok()) {
            if responder.is_closed() {
                continue; // Its request was cancelled or has timed out.
            }

            // A command that does not fit starts the next batch. The first one always fits, however large it is.
            bytes += proposal.command.len();
            let is_too_large = bytes > MAX_BATCH_BYTES && !proposals.is_empty();
            if is_too_large || proposals.len() == MAX_BATCH_COMMANDS {
                self.next = Some((proposal, responder));
                break;
            }

            proposals.push(proposal);
            responders.push(responder);
        }
        (proposals, responders)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn batches_keep_the_order_and_the_limits() {
        let (queue, mut batches) = queue();
        let sizes = [vec![MAX_BATCH_BYTES + 1, MAX_BATCH_BYTES - 1, 1], vec![1; MAX_BATCH_COMMANDS + 1]].concat();
        let submit = |size: &usize| queue.submit(Proposal { traceparent: "".into(), command: vec![0; *size].into() });
        // The command of a cancelled request is not proposed.
        drop(submit(&7));
        let _waiting: Vec<_> = sizes.iter().map(submit).collect();
        drop(queue);
        let mut batch_sizes: Vec<Vec<usize>> = Vec::new();
        while batches.ready().await {
            batch_sizes.push(batches.take().0.iter().map(|proposal| proposal.command.len()).collect());
        }
        assert_eq!(batch_sizes.iter().map(Vec::len).collect::<Vec<_>>(), [1, 2, MAX_BATCH_COMMANDS, 1]);
        assert_eq!(batch_sizes.concat(), sizes);
    }
}
