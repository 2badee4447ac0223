//! Forwards a follower's writes to the leader. Those that arrive during a call share the next one.
use std::sync::Arc;

use prost::Message as _;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tonic::{Code, Request, Response, Status};
use trireme_proto::forward::v1::forward_client::ForwardClient;
use trireme_proto::forward::v1::forward_server::{Forward, ForwardServer};
use trireme_proto::forward::v1::{Outcome, ProposeAllRequest, ProposeAllResponse};
use trireme_proto::raft::v1 as pb;
use trireme_service::tasks;

use super::batching::{Batches, Committed};
use super::network::{MAX_PEER_MESSAGE_BYTES, was_not_sent};
use super::types::{Proposal, proposal_from_proto, proposal_to_proto};
use super::{Node, REQUEST_TIMEOUT};
use crate::error::{Error, Result};

/// The number of calls in flight: one is committed while the next is already queued on the leader.
const MAX_IN_FLIGHT: usize = 2;

/// The leader's response to one proposal.
type LeaderResponse = Result<pb::ProposeResponse, Status>;

// === the follower ===

impl Node {
    /// Runs until the queue is closed. The result [`Error::NotLeader`] means that nothing was written.
    pub(super) async fn forward_writes(self, mut batches: Batches) {
        let permits = Arc::new(Semaphore::new(MAX_IN_FLIGHT));
        while batches.ready().await {
            let Ok(permit) = permits.clone().acquire_owned().await else { return };
            let (node, (proposals, responders)) = (self.clone(), batches.take());
            if proposals.is_empty() {
                continue;
            }
            tasks::detach(async move {
                let results = node.forward(&proposals).await;
                let results = results.unwrap_or_else(|error| proposals.iter().map(|_| Err(error.clone())).collect());
                drop(permit);
                for (responder, result) in responders.into_iter().zip(results) {
                    let _ = responder.send(result);
                }
            });
        }
    }

    async fn forward(&self, proposals: &[Proposal]) -> Result<Vec<Result<Committed>>> {
        let leader = self.cluster_status().leader.filter(|leader| *leader != self.id()).ok_or(Error::NotLeader)?;
        let channel = self.channel(leader).ok_or(Error::NotLeader)?;
        let cluster_id = self.cluster_id();
        let request = ProposeAllRequest { cluster_id, proposals: proposals.iter().map(proposal_to_proto).collect() };
        let mut client = ForwardClient::new(channel).max_decoding_message_size(usize::MAX);

        let response =
            self.await_response(leader, Instant::now() + REQUEST_TIMEOUT, client.propose_all(request)).await?;
        let outcomes = response.map_err(forwarding_error)?.into_inner().outcomes;
        Ok(outcomes.into_iter().map(|outcome| from_outcome(outcome).map_err(forwarding_error)?.try_into()).collect())
    }
}

fn forwarding_error(status: Status) -> Error {
    match status.code() {
        Code::FailedPrecondition => Error::NotLeader,
        _ if was_not_sent(&status) => Error::NotLeader,
        Code::ResourceExhausted => Error::TooManyRequests,
        _ if status.message() == Error::LeaderChanged.to_string() => Error::LeaderChanged,
        // It may have been written, so it must not be retried.
        _ => Error::LeaderFailed,
    }
}

// === the leader ===

/// The service on the peer port.
pub(crate) struct ForwardService(Node);

impl ForwardService {
    pub(crate) fn server(node: Node) -> ForwardServer<Self> {
        ForwardServer::new(Self(node)).max_decoding_message_size(MAX_PEER_MESSAGE_BYTES)
    }
}

#[tonic::async_trait]
impl Forward for ForwardService {
    async fn propose_all(&self, request: Request<ProposeAllRequest>) -> Result<Response<ProposeAllResponse>, Status> {
        let ProposeAllRequest { cluster_id, proposals } = request.into_inner();
        if cluster_id != self.0.cluster_id() {
            return Err(Error::ClusterMismatch.into());
        }
        let queue = self.0.leader_queue()?;
        let results: Vec<_> =
            proposals.into_iter().map(|proposal| queue.submit(proposal_from_proto(proposal))).collect();
        let mut outcomes = Vec::with_capacity(results.len());
        for result in results {
            outcomes.push(to_outcome(result.await));
        }
        Ok(Response::new(ProposeAllResponse { outcomes }))
    }
}

// === conversions ===

/// An error before the commit is a gRPC status; an error from applying the command is part of the reply.
impl From<Committed> for pb::ProposeResponse {
    fn from(Committed { index, term, outcome }: Committed) -> Self {
        let reply = outcome.unwrap_or_else(|error| pb::Reply { error: error.number(), ..Default::default() });
        Self { log_index: index, term, reply: reply.encode_to_vec().into() }
    }
}

impl TryFrom<pb::ProposeResponse> for Committed {
    type Error = Error;

    fn try_from(response: pb::ProposeResponse) -> Result<Self> {
        let reply = pb::Reply::decode(response.reply).map_err(Error::decode("the leader's reply"))?;
        let outcome = if reply.error == 0 { Ok(reply) } else { Err(Error::from_number(reply.error)) };
        Ok(Self { index: response.log_index, term: response.term, outcome })
    }
}

fn to_outcome(result: Result<Committed>) -> Outcome {
    match result.map_err(Status::from) {
        Ok(committed) => Outcome { response: Some(committed.into()), ..Outcome::default() },
        Err(status) => Outcome { response: None, code: status.code().into(), message: status.message().to_owned() },
    }
}

fn from_outcome(Outcome { response, code, message }: Outcome) -> LeaderResponse {
    response.ok_or_else(|| Status::new(code.into(), message))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn round_trip(result: Result<Committed>) -> Result<Committed> {
        from_outcome(to_outcome(result)).map_err(forwarding_error)?.try_into()
    }

    #[test]
    fn only_a_write_that_was_not_proposed_is_retried() {
        for error in [Error::NotLeader, Error::TooManyRequests, Error::LeaderChanged] {
            assert_eq!(round_trip(Err(error.clone())).err(), Some(error));
        }
        assert_eq!(round_trip(Err(Error::Stopped)).err(), Some(Error::LeaderFailed));
        let rejected = round_trip(Ok(Committed { index: 7, term: 2, outcome: Err(Error::LeaseNotFound) })).unwrap();
        assert_eq!((rejected.index, rejected.term, rejected.outcome), (7, 2, Err(Error::LeaseNotFound)));
    }
}
