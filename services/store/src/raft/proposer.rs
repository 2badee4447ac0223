//! Batches the commands that arrive during a write into one log entry, so that many clients share one fsync and one
//! replication round. Each command has its own outcome.
use std::sync::Arc;

use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::{ClientWriteError, RaftError};
use tokio::sync::Semaphore;
use trireme_service::tasks;

use super::batching::{Batches, Committed, Responder};
use super::has_one_voter;
use super::types::{Batch, Proposal, Raft};
use crate::error::Error;

/// The number of entries in flight: one is written locally while the previous one is replicated.
const MAX_IN_FLIGHT: usize = 2;

/// Writes the queued commands to the Raft log in batches, until the queue is closed.
pub(super) async fn run(raft: Raft, mut batches: Batches) {
    let permits = Arc::new(Semaphore::new(MAX_IN_FLIGHT));
    let server_metrics = raft.server_metrics();
    let batch_commands = metrics::histogram!("trireme_store_batch_commands");

    while batches.ready().await {
        // The batch is taken only after this wait, so that it includes the commands that arrive meanwhile.
        let Ok(permit) = permits.clone().acquire_owned().await else { return };
        let (proposals, responders) = batches.take();
        if proposals.is_empty() {
            continue; // All of their requests were cancelled or have timed out.
        }
        batch_commands.record(proposals.len() as f64);

        // With a single voter, a second entry would only wait for the same disk, and later commands could not join it.
        if has_one_voter(&server_metrics.borrow_watched().membership_config) {
            write(&raft, proposals, responders).await;
            continue;
        }

        // With several, the next entry is written to the local disk while this one is replicated.
        let raft = raft.clone();
        tasks::detach(async move {
            write(&raft, proposals, responders).await;
            drop(permit);
        });
    }
}

/// Appends a batch to the log as one entry. Once that is committed and applied, each responder gets its command's outcome.
async fn write(raft: &Raft, proposals: Vec<Proposal>, responders: Vec<Responder>) {
    // Errors of `send` are ignored below: a request may have stopped waiting.
    match raft.client_write(Batch(proposals.into())).await {
        Ok(written) => {
            let index = written.log_id.index;
            let term = written.log_id.leader_id.term;
            for (responder, outcome) in responders.into_iter().zip(written.data.results) {
                let _ = responder.send(Ok(Committed { index, term, outcome }));
            }
        }
        // Every command in the entry gets the same error.
        Err(error) => {
            let error = match error {
                // The entry was not appended, because this member is not the leader or no quorum has responded lately.
                RaftError::APIError(ClientWriteError::ForwardToLeader(_)) => Error::NotLeader,
                // The entry may be in another member's log and still commit, so the error is not `NotLeader`, which
                // callers retry.
                RaftError::APIError(ClientWriteError::LogEntryDiscarded(_)) => Error::LeaderChanged,
                RaftError::APIError(other) => Error::raft("failed to write")(other),
                RaftError::Fatal(_) => Error::Stopped,
            };
            for responder in responders {
                let _ = responder.send(Err(error.clone()));
            }
        }
    }
}
