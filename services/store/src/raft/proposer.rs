//! Batches the commands that arrive during a write into one log entry, so that many clients share one fsync and one
//! replication round. Each command has its own outcome.
use std::sync::Arc;

use openraft::error::{ClientWriteError, RaftError};
use tokio::sync::{Semaphore, mpsc, oneshot};
use trireme_proto::raft::v1 as pb;

use super::has_one_voter;
use super::types::{Batch, Proposal, Raft};
use crate::error::{Error, Result};

/// The maximum commands and bytes per entry.
const BATCH_COMMANDS: usize = 512;
const BATCH_BYTES: usize = 512 << 10;
/// The number of entries in flight: one is written locally while the previous one is replicated.
const MAX_IN_FLIGHT: u32 = 2;
/// The queue's capacity; further commands are rejected.
pub(super) const QUEUE: usize = 8192;

/// A command that was committed and applied.
#[derive(Debug)]
pub(crate) struct Committed {
    /// Its log index.
    pub index: u64,
    /// Its term.
    pub term: u64,
    /// The result of applying it.
    pub outcome: Result<pb::Reply>,
}

/// A queued command and its reply channel.
pub(super) struct Pending {
    pub(super) proposal: Proposal,
    pub(super) done: oneshot::Sender<Result<Committed>>,
}

/// Runs until the queue is closed.
pub(super) async fn run(raft: Raft, mut queue: mpsc::Receiver<Pending>) {
    let slots = Arc::new(Semaphore::new(MAX_IN_FLIGHT as usize));
    let raft_metrics = raft.metrics();
    let mut carried_over: Option<Pending> = None;
    loop {
        let first = match carried_over.take() {
            Some(pending) => pending,
            None => match queue.recv().await {
                Some(pending) => pending,
                None => return,
            },
        };
        // With a single voter, a second entry would only wait for the same disk, and later commands could not join it.
        let needed = if has_one_voter(&raft_metrics.borrow().membership_config) { MAX_IN_FLIGHT } else { 1 };
        let Ok(slot) = slots.clone().acquire_many_owned(needed).await else { return };
        let mut bytes = first.proposal.command.len();
        let mut batch = vec![first];
        while batch.len() < BATCH_COMMANDS {
            let Ok(next) = queue.try_recv() else { break };
            bytes += next.proposal.command.len();
            if bytes > BATCH_BYTES {
                carried_over = Some(next);
                break;
            }
            batch.push(next);
        }
        metrics::histogram!("trireme_store_batch_commands").record(batch.len() as f64);
        let raft = raft.clone();
        tokio::spawn(async move {
            write(&raft, batch).await;
            drop(slot);
        });
    }
}

async fn write(raft: &Raft, batch: Vec<Pending>) {
    let (proposals, waiting): (Vec<_>, Vec<_>) = batch.into_iter().map(|p| (p.proposal, p.done)).unzip();
    match raft.client_write(Batch(proposals.into())).await {
        Ok(written) => {
            let (index, term) = (written.log_id.index, written.log_id.leader_id.term);
            for (done, outcome) in waiting.into_iter().zip(written.data.each) {
                let _ = done.send(Ok(Committed { index, term, outcome }));
            }
        }
        Err(error) => {
            let error = match error {
                // The entry may be in another member's log, so it must not be retried.
                RaftError::APIError(ClientWriteError::ForwardToLeader(_)) => Error::LeaderChanged,
                RaftError::APIError(other) => Error::raft("a write")(other),
                RaftError::Fatal(_) => Error::Stopped,
            };
            for done in waiting {
                let _ = done.send(Err(error.clone()));
            }
        }
    }
}
