//! The Raft server for the other members.
use std::sync::atomic::Ordering;

use openraft::raft::{AppendEntriesRequest, AppendError, VoteRequest};
use tonic::{Request, Response, Status, Streaming};
use trireme_proto::raft::v1 as pb;
use trireme_proto::raft::v1::append_entries_response::Outcome;
use trireme_proto::raft::v1::peer_server::{Peer, PeerServer};

use super::Node;
use super::network::MAX_PEER_MESSAGE_BYTES;
use super::types::{
    Vote, entry_from_proto, log_id_from_proto, log_id_to_proto, member_to_proto, stored_membership_to_proto,
    vote_from_proto, vote_to_proto,
};
use crate::error::{Error, Result};

/// The service on the peer port.
#[derive(Clone)]
pub(crate) struct PeerService {
    node: Node,
}

impl PeerService {
    pub(crate) fn server(node: Node) -> PeerServer<Self> {
        PeerServer::new(Self { node })
            .max_decoding_message_size(MAX_PEER_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_PEER_MESSAGE_BYTES)
    }

    fn check_cluster_id(&self, cluster_id: u64) -> Result<()> {
        if cluster_id == self.node.cluster_id() { Ok(()) } else { Err(Error::ClusterMismatch) }
    }

    /// Rejects a message for another member: a replaced member may still be running at its successor's URL.
    fn check_target(&self, cluster_id: u64, target: u64) -> Result<(), Status> {
        self.check_cluster_id(cluster_id)?;
        if target != self.node.id() {
            return Err(Status::failed_precondition(format!("this is member {:x}, not {target:x}", self.node.id())));
        }
        Ok(())
    }

    fn accept_leader(&self, leader: &Vote) -> Result<(), Status> {
        self.node.0.leader_contacted.store(true, Ordering::Relaxed);
        self.node.check_can_follow(leader)
    }

    fn check_can_vote(&self) -> Result<(), Status> {
        if self.node.can_vote() { Ok(()) } else { Err(Status::unavailable("the member may not vote yet")) }
    }
}

fn stopped(error: impl std::fmt::Display) -> Status {
    Status::unavailable(error.to_string())
}

#[tonic::async_trait]
impl Peer for PeerService {
    async fn append_entries(
        &self,
        request: Request<pb::AppendEntriesRequest>,
    ) -> Result<Response<pb::AppendEntriesResponse>, Status> {
        let message = request.into_inner();
        self.check_target(message.cluster_id, message.target)?;
        let vote = vote_from_proto(message.vote.unwrap_or_default());
        let leader_commit = message.leader_commit.map(log_id_from_proto);
        self.node.0.peers.known_commit.advance(leader_commit);
        self.accept_leader(&vote)?;
        let entries = message.entries.into_iter().map(entry_from_proto).collect::<Result<Vec<_>>>()?;
        let rpc = AppendEntriesRequest {
            vote,
            prev_log_id: message.prev_log_id.map(log_id_from_proto),
            leader_commit,
            entries,
        };
        let last = rpc.last_log_id();
        let mut response = pb::AppendEntriesResponse::default();
        match self.node.raft().append_entries(rpc).await.map_err(stopped)? {
            Ok(matching) if matching == last => response.set_outcome(Outcome::Success),
            Ok(matching) => {
                response.set_outcome(Outcome::Partial);
                response.matching = matching.as_ref().map(log_id_to_proto);
            }
            Err(AppendError::Conflict { .. }) => response.set_outcome(Outcome::Conflict),
            Err(AppendError::HigherVote(vote)) => {
                response.set_outcome(Outcome::HigherVote);
                response.vote = Some(vote_to_proto(&vote));
            }
        }
        Ok(Response::new(response))
    }

    async fn vote(&self, request: Request<pb::VoteRequest>) -> Result<Response<pb::VoteResponse>, Status> {
        let message = request.into_inner();
        self.check_target(message.cluster_id, message.target)?;
        self.check_can_vote()?;
        self.node.check_needs_others()?;
        let vote = vote_from_proto(message.vote.unwrap_or_default());
        let rpc = VoteRequest::new(vote, message.last_log_id.map(log_id_from_proto));
        let committed = self.node.0.peers.known_commit.get();
        // Raft compares the candidate's log only with this member's, which may have been rolled back.
        if rpc.last_log_id.max(self.node.0.log.last_id()) < committed {
            let last_log_id = committed.as_ref().map(log_id_to_proto);
            return Ok(Response::new(pb::VoteResponse { vote: None, vote_granted: false, last_log_id }));
        }
        let response = self.node.raft().vote(rpc).await.map_err(stopped)?;
        Ok(Response::new(pb::VoteResponse {
            vote: Some(vote_to_proto(&response.vote)),
            vote_granted: response.vote_granted,
            last_log_id: response.last_log_id.as_ref().map(log_id_to_proto),
        }))
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<pb::SnapshotChunk>>,
    ) -> Result<Response<pb::SnapshotResponse>, Status> {
        let mut chunks = request.into_inner();
        let first = chunks.message().await?.ok_or_else(|| Status::invalid_argument("empty snapshot stream"))?;
        self.check_target(first.cluster_id, first.target)?;
        self.accept_leader(&vote_from_proto(first.vote.unwrap_or_default()))?;
        let vote = self.node.receive_snapshot(first, chunks).await?;
        Ok(Response::new(pb::SnapshotResponse { vote: Some(vote_to_proto(&vote)) }))
    }

    async fn read_index(
        &self,
        request: Request<pb::ReadIndexRequest>,
    ) -> Result<Response<pb::ReadIndexResponse>, Status> {
        self.check_cluster_id(request.into_inner().cluster_id)?;
        let (log_index, term) = self.node.read_index_local().await?;
        Ok(Response::new(pb::ReadIndexResponse { log_index, term }))
    }

    async fn renew(&self, request: Request<pb::RenewRequest>) -> Result<Response<pb::RenewResponse>, Status> {
        let message = request.into_inner();
        self.check_cluster_id(message.cluster_id)?;
        let ttl = self.node.lease_ttl_local(message.lease, !message.look).await?;
        Ok(Response::new(pb::RenewResponse {
            found: ttl.is_some(),
            granted_ttl: ttl.map_or(0, |t| t.granted),
            remaining_ttl: ttl.map_or(0, |t| t.remaining),
        }))
    }

    async fn describe(&self, request: Request<pb::DescribeRequest>) -> Result<Response<pb::Node>, Status> {
        self.check_cluster_id(request.into_inner().cluster_id)?;
        Ok(Response::new(member_to_proto(self.node.id(), self.node.local_member())))
    }

    async fn campaign(&self, request: Request<pb::CampaignRequest>) -> Result<Response<pb::CampaignResponse>, Status> {
        self.check_cluster_id(request.into_inner().cluster_id)?;
        self.check_can_vote()?;
        self.node.raft().trigger().elect(false).await.map_err(stopped)?;
        Ok(Response::new(pb::CampaignResponse {}))
    }

    async fn inspect(&self, _: Request<pb::InspectRequest>) -> Result<Response<pb::InspectResponse>, Status> {
        Ok(Response::new(self.node.inspect().await?))
    }

    async fn change_members(
        &self,
        request: Request<pb::ChangeMembersRequest>,
    ) -> Result<Response<pb::ChangeMembersResponse>, Status> {
        let message = request.into_inner();
        self.check_cluster_id(message.cluster_id)?;
        let change = message.change.ok_or_else(|| Status::unimplemented("unknown membership change"))?;
        let (error, membership) = match self.node.change_members_local(&change.into()).await {
            Ok(membership) => (0, Some(stored_membership_to_proto(&membership))),
            Err(rejection) if rejection.number() > 0 => (rejection.number(), None),
            Err(error) => return Err(error.into()),
        };
        Ok(Response::new(pb::ChangeMembersResponse { error, membership }))
    }
}
