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

impl Node {
    /// Proposes a command, and returns the reply once this member has applied it.
    pub(crate) async fn propose(&self, op: Op) -> Result<pb::Reply> {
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

    async fn propose_via_leader(&self, proposal: Proposal) -> Result<pb::Reply> {
        let deadline = Instant::now() + REQUEST_TIMEOUT;
        loop {
            let is_leader = self.wait_for_leader(deadline).await? == self.id();
            let queue = if is_leader { self.leader_queue() } else { Ok(&self.0.forwarded) };
            if let Ok(queue) = queue {
                let result = tokio::time::timeout_at(deadline, queue.submit(proposal.clone())).await;
                match result.map_err(|_| Error::TimedOut)? {
                    Ok(committed) if is_leader => return committed.outcome,
                    // The client's next read from this member must see its write.
                    Ok(committed) => return self.wait_applied(committed.index, deadline).await.and(committed.outcome),
                    Err(Error::NotLeader) => {}
                    Err(error) => return Err(error),
                }
            }
            // The leader is changing. Nothing was written, so retry.
            if Instant::now() >= deadline {
                return Err(Error::TimedOut);
            }
            tokio::time::sleep(Duration::from_millis(25)).await;
        }
    }

    /// The proposer's queue, if this member is the leader and accepts writes.
    pub(super) fn leader_queue(&self) -> Result<&Queue> {
        let accepts_writes = self.cluster_status().is_leader && !self.is_transferring_leadership();
        if accepts_writes { Ok(&self.0.proposals) } else { Err(Error::NotLeader) }
    }
}
