//! Sends a command to the leader, and returns once this member has applied it too.
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use tokio::sync::oneshot;
use tokio::time::Instant;
use tonic::Code;
use tracing::Instrument;
use trireme_proto::raft::v1 as pb;
use trireme_proto::raft::v1::command::Op;
use trireme_telemetry::SpanExt as _;

use super::proposer::{Committed, Pending};
use super::types::{self, Proposal};
use super::{Node, REQUEST_TIMEOUT};
use crate::error::{Error, Result};

impl Node {
    /// Proposes a command, and returns the reply once this member has applied it.
    pub(crate) async fn propose(&self, op: Op) -> Result<pb::Reply> {
        let (span, traceparent) = crate::trace::propose();
        let command: Bytes = pb::Command { op: Some(op) }.encode_to_vec().into();
        let started = Instant::now();
        let result = self.propose_anywhere(Proposal { traceparent, command }).instrument(span.clone()).await;
        match &result {
            Ok(_) => metrics::histogram!("trireme_store_proposal_seconds").record(started.elapsed().as_secs_f64()),
            Err(error) => {
                span.fail(error.to_string());
                metrics::counter!("etcd_server_proposals_failed_total").increment(1);
            }
        }
        result
    }

    async fn propose_anywhere(&self, proposal: Proposal) -> Result<pb::Reply> {
        let deadline = Instant::now() + REQUEST_TIMEOUT;
        loop {
            let leader = self.leader(deadline).await?;
            if leader == self.id() {
                let here = tokio::time::timeout_at(deadline, self.propose_here(proposal.clone())).await;
                match here.map_err(|_| Error::TimedOut)? {
                    Ok(committed) => return committed.outcome,
                    Err(Error::NotLeader) => {}
                    Err(error) => return Err(error),
                }
            } else if let Some(reply) = self.propose_at(leader, &proposal, deadline).await? {
                return reply;
            }
            // The leader is changing. Nothing was written, so retry.
            if Instant::now() >= deadline {
                return Err(Error::TimedOut);
            }
            tokio::time::sleep(Duration::from_millis(25)).await;
        }
    }

    /// Proposes as the leader. [`Error::NotLeader`] means that nothing was written.
    pub(super) async fn propose_here(&self, proposal: Proposal) -> Result<Committed> {
        if !self.cluster_status().leads || self.is_transferring_leadership() {
            return Err(Error::NotLeader);
        }
        let (done, committed) = oneshot::channel();
        self.0.proposals.try_send(Pending { proposal, done }).map_err(|_| Error::TooManyRequests)?;
        committed.await.map_err(|_| Error::Stopped)?
    }

    /// Forwards a proposal to another member. `None` means that it is not the leader or was unreachable, and nothing
    /// was written.
    async fn propose_at(
        &self,
        leader: u64,
        proposal: &Proposal,
        deadline: Instant,
    ) -> Result<Option<Result<pb::Reply>>> {
        let Some(mut client) = self.client(leader) else { return Ok(None) };
        let proposal = Some(types::proposal_to_proto(proposal));
        let request = pb::ProposeRequest { cluster_id: self.cluster_id(), proposal };
        let response = match self.await_response(leader, deadline, client.propose(request)).await {
            // As below: it may have been written.
            Err(error) => return Err(error),
            Ok(Err(status)) if status.code() == Code::FailedPrecondition || was_not_sent(&status) => return Ok(None),
            Ok(Err(status)) if status.code() == Code::ResourceExhausted => return Err(Error::TooManyRequests),
            Ok(Err(status)) if status.message() == Error::LeaderChanged.to_string() => {
                return Err(Error::LeaderChanged);
            }
            // It may have been written, so it must not be retried.
            Ok(Err(_)) => return Err(Error::LeaderFailed),
            Ok(Ok(response)) => response.into_inner(),
        };
        // The client's next read from this member must see its write.
        self.applied(response.log_index, deadline).await?;
        let reply = pb::Reply::decode(response.reply).map_err(Error::decode("the leader's reply"))?;
        Ok(Some(if reply.error == 0 { Ok(reply) } else { Err(Error::from_number(reply.error)) }))
    }
}

/// Whether a call failed before it was sent, because no connection was established.
pub(super) fn was_not_sent(status: &tonic::Status) -> bool {
    let mut source = std::error::Error::source(status);
    while let Some(error) = source {
        if let Some(io) = error.downcast_ref::<std::io::Error>()
            && io.kind() == std::io::ErrorKind::ConnectionRefused
        {
            return true;
        }
        source = error.source();
    }
    false
}
