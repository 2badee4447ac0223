//! Sends a command to the leader, and returns once this member has applied it too.
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use tokio::time::Instant;
use trireme_proto::raft::v1 as pb;
use trireme_proto::raft::v1::command::Op;

use super::batching::Queue;
use super::types::Proposal;
use super::{Node, REQUEST_TIMEOUT};
use crate::error::{Error, Result};

/// The pause before a proposal is submitted again while the leader changes.
const LEADER_RETRY_DELAY: Duration = Duration::from_millis(25);

impl Node {
    /// Proposes a command to Raft, and returns the reply once this member has applied it.
    pub(crate) async fn propose(&self, op: Op) -> Result<pb::Reply> {
        // The trace context goes into the log with the command, so that every member's `mvcc.apply` joins the trace.
        let mut span = crate::trace::propose_span();
        let traceparent = crate::trace::traceparent_of(&span);
        let command: Bytes = pb::Command { op: Some(op) }.encode_to_vec().into();

        let started = Instant::now();
        let result = self.propose_via_leader(Proposal { traceparent, command }).await;

        match &result {
            Ok(_) => self.0.proposal_seconds.record(started.elapsed().as_secs_f64()),
            Err(error) => {
                span.fail(error);
                metrics::counter!("etcd_server_proposals_failed_total").increment(1);
            }
        }
        result
    }

    /// Hands a proposal to the leader, which may be this member, and tries again while the leadership changes.
    async fn propose_via_leader(&self, proposal: Proposal) -> Result<pb::Reply> {
        let deadline = Instant::now() + REQUEST_TIMEOUT;
        loop {
            // A follower forwards its proposals. A leader has no queue while it hands its leadership over.
            let is_leader = self.wait_for_leader(deadline).await? == self.id();
            let queue = if is_leader { self.leader_queue() } else { Ok(&self.0.forwarded) };

            if let Ok(queue) = queue {
                let Ok(submitted) = tokio::time::timeout_at(deadline, queue.submit(proposal.clone())).await else {
                    return Err(Error::TimedOut);
                };
                match submitted {
                    Ok(committed) => {
                        // The leader has applied it. A follower must too, so that the client's next read sees its write.
                        if !is_leader {
                            self.wait_applied(committed.index, deadline).await?;
                        }
                        return committed.outcome;
                    }
                    // The proposal was refused before it reached any log.
                    Err(Error::NotLeader) => {}
                    // Among the other errors are those after which the proposal may still commit, so none is retried.
                    Err(error) => return Err(error),
                }
            }

            // The leader is changing. Nothing was written, so retry.
            if Instant::now() >= deadline {
                return Err(Error::TimedOut);
            }
            tokio::time::sleep(LEADER_RETRY_DELAY).await;
        }
    }

    /// The proposer's queue, if this member is the leader and accepts writes.
    pub(super) fn leader_queue(&self) -> Result<&Queue> {
        let accepts_writes = self.cluster_status().is_leader && !self.is_transferring_leadership();
        if accepts_writes { Ok(&self.0.proposals) } else { Err(Error::NotLeader) }
    }
}
