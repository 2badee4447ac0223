//! The Lease service: grants, renews and revokes leases.
use std::pin::Pin;

use futures::Stream;
use rand::RngExt as _;
use tonic::{Request, Response, Status, Streaming};
use trireme_proto::etcdserverpb::lease_server::Lease;
use trireme_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseLeasesRequest,
    LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse, LeaseStatus, LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse,
};
use trireme_proto::raft::v1::LeaseRevoke;
use trireme_proto::raft::v1::command::Op;

use super::Api;
use crate::error::{Error, Result};

/// The maximum TTL, in seconds.
const MAX_TTL: i64 = 9_000_000_000;

#[tonic::async_trait]
impl Lease for Api {
    async fn lease_grant(&self, request: Request<LeaseGrantRequest>) -> Result<Response<LeaseGrantResponse>, Status> {
        let mut request = request.into_inner();
        if request.ttl > MAX_TTL {
            return Err(Error::LeaseTtlTooLarge.into());
        }
        if self.node.view().state.size() > self.settings.quota {
            return Err(Error::NoSpace.into());
        }
        request.ttl = request.ttl.max(self.settings.min_ttl);
        while request.id == 0 {
            request.id = rand::rng().random_range(1..i64::MAX);
        }
        let (id, ttl) = (request.id, request.ttl);
        let reply = self.node.propose(Op::LeaseGrant(request)).await?;
        Ok(Response::new(LeaseGrantResponse { header: self.header(reply.revision), id, ttl, error: String::new() }))
    }

    async fn lease_revoke(
        &self,
        request: Request<LeaseRevokeRequest>,
    ) -> Result<Response<LeaseRevokeResponse>, Status> {
        let revoke = LeaseRevoke { id: request.into_inner().id, ..Default::default() };
        let reply = self.node.propose(Op::LeaseRevoke(revoke)).await?;
        Ok(Response::new(LeaseRevokeResponse { header: self.header(reply.revision) }))
    }

    type LeaseKeepAliveStream = Pin<Box<dyn Stream<Item = Result<LeaseKeepAliveResponse, Status>> + Send>>;

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<LeaseKeepAliveRequest>>,
    ) -> Result<Response<Self::LeaseKeepAliveStream>, Status> {
        let (api, mut requests) = (self.clone(), request.into_inner());
        let responses = async_stream::try_stream! {
            while let Some(request) = requests.message().await? {
                let lease_ttl = api.node.lease_ttl(request.id, true).await?;
                let ttl = lease_ttl.map_or(0, |t| t.remaining);
                yield LeaseKeepAliveResponse { header: api.current_header(), id: request.id, ttl };
            }
        };
        Ok(Response::new(Box::pin(responses)))
    }

    async fn lease_time_to_live(
        &self,
        request: Request<LeaseTimeToLiveRequest>,
    ) -> Result<Response<LeaseTimeToLiveResponse>, Status> {
        let request = request.into_inner();
        let lease_ttl = self.node.lease_ttl(request.id, false).await?;
        let view = self.view(false).await?;
        let header = self.header(view.state.revision);
        let lease = view.state.leases.get(&request.id);
        let (Some(lease_ttl), Some(lease)) = (lease_ttl, lease) else {
            let not_found = LeaseTimeToLiveResponse { header, id: request.id, ttl: -1, ..Default::default() };
            return Ok(Response::new(not_found));
        };
        let keys = if request.keys { lease.keys.iter().map(|key| key.to_vec().into()).collect() } else { Vec::new() };
        let response = LeaseTimeToLiveResponse {
            header,
            id: request.id,
            ttl: lease_ttl.remaining,
            granted_ttl: lease_ttl.granted,
            keys,
        };
        Ok(Response::new(response))
    }

    async fn lease_leases(
        &self,
        _request: Request<LeaseLeasesRequest>,
    ) -> Result<Response<LeaseLeasesResponse>, Status> {
        let leases = self.node.leases().await?.into_iter().map(|id| LeaseStatus { id }).collect();
        Ok(Response::new(LeaseLeasesResponse { header: self.current_header(), leases }))
    }
}
