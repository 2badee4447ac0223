//! Forwards lease queries and renewals to the leader's lessor.
use std::time::Duration;

use tokio::time::Instant;
use trireme_proto::raft::v1 as pb;
use trireme_service::actor::Address;

use super::{Node, REQUEST_TIMEOUT};
use crate::error::{Error, Result};
use crate::lease::{self, Lessor, ListLeases, TimeToLive};

impl Node {
    /// Returns a lease's remaining TTL by the leader's clock, optionally renewing it first. Returns `None` for an
    /// unknown lease.
    pub(crate) async fn lease_ttl(&self, lease: i64, renew: bool) -> Result<Option<lease::LeaseTtl>> {
        let deadline = Instant::now() + REQUEST_TIMEOUT;
        loop {
            let leader = self.wait_for_leader(deadline).await?;
            let ttl = if leader == self.id() {
                self.lease_ttl_local(lease, renew).await
            } else {
                self.lease_ttl_remote(leader, lease, renew, deadline).await
            };
            match ttl {
                Ok(ttl) => return Ok(ttl),
                Err(Error::Stopped) => return Err(Error::Stopped),
                Err(_) if Instant::now() < deadline => tokio::time::sleep(Duration::from_millis(25)).await,
                Err(_) => return Err(Error::TimedOut),
            }
        }
    }

    pub(super) async fn lease_ttl_local(&self, lease: i64, renew: bool) -> Result<Option<lease::LeaseTtl>> {
        // A leader that was deposed without noticing must not extend leases.
        let (index, _) = self.read_index_local().await?;
        self.wait_applied(index, Instant::now() + REQUEST_TIMEOUT).await?;
        self.lessor()?.send(TimeToLive { lease, renew }).await?
    }

    async fn lease_ttl_remote(
        &self,
        leader: u64,
        lease: i64,
        renew: bool,
        deadline: Instant,
    ) -> Result<Option<lease::LeaseTtl>> {
        let mut client = self.client(leader).ok_or(Error::NoLeader)?;
        let call = client.renew(pb::RenewRequest { cluster_id: self.cluster_id(), lease, look: !renew });
        let response = self.await_response(leader, deadline.min(Instant::now() + Duration::from_secs(2)), call).await?;
        let response = response.map_err(|_| Error::NotLeader)?.into_inner();
        let ttl = lease::LeaseTtl { granted: response.granted_ttl, remaining: response.remaining_ttl };
        Ok(response.found.then_some(ttl))
    }

    /// Returns all leases, in order of expiry if this member tracks the deadlines.
    pub(crate) async fn leases(&self) -> Result<Vec<i64>> {
        Ok(self.lessor()?.send(ListLeases).await?)
    }

    pub(crate) fn lessor(&self) -> Result<&Address<Lessor>> {
        self.0.lessor.get().ok_or(Error::Stopped)
    }
}
