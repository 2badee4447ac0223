//! Queries other members for their view of the membership.
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::Instant;
use trireme_proto::raft::v1 as pb;

use super::Node;
use super::network::Peers;
use super::types::{Member, StoredMembership, stored_membership_from_proto, stored_membership_to_proto};
use crate::data_dir::Identity;
use crate::error::{Error, Result};

/// The timeout for one member's response.
pub(super) const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a new member looks for itself in the membership of the others.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(15);
const DISCOVERY_INTERVAL: Duration = Duration::from_millis(200);

/// A member's view of the membership.
pub(super) struct MembershipReport {
    pub(super) identity: Identity,
    /// The latest membership in its log.
    pub(super) effective: StoredMembership,
    pub(super) committed: StoredMembership,
    pub(super) can_vote: bool,
}

impl Peers {
    pub(super) async fn probe(&self, id: u64, member: &Member) -> Result<MembershipReport> {
        let request = async { Ok(self.client(id, member)?.inspect(pb::InspectRequest {}).await?.into_inner()) };
        let response = tokio::time::timeout(PROBE_TIMEOUT, request).await.unwrap_or(Err(Error::TimedOut))?;
        Ok(MembershipReport {
            identity: Identity { cluster_id: response.cluster_id, member_id: response.member_id },
            effective: stored_membership_from_proto(response.effective.unwrap_or_default()),
            committed: stored_membership_from_proto(response.committed.unwrap_or_default()),
            can_vote: response.may_vote,
        })
    }

    /// Queries all members except `local_id` concurrently.
    async fn probe_others(&self, local_id: u64, members: &BTreeMap<u64, Member>) -> Vec<Result<MembershipReport>> {
        let others = members.iter().filter(|(id, _)| **id != local_id);
        join_all(others.map(|(id, member)| self.probe(*id, member))).await
    }
}

impl Node {
    /// This member's response to a probe.
    pub(super) async fn inspect(&self) -> Result<pb::InspectResponse> {
        let (effective, committed) = self.memberships().await?;
        Ok(pb::InspectResponse {
            cluster_id: self.cluster_id(),
            member_id: self.id(),
            effective: Some(stored_membership_to_proto(&effective)),
            committed: Some(stored_membership_to_proto(&committed)),
            may_vote: self.can_vote(),
        })
    }

    /// The reports of those `members` that respond and belong to this cluster.
    pub(super) async fn collect_reports(&self, members: &BTreeMap<u64, Member>) -> Vec<MembershipReport> {
        let probes = self.0.peers.probe_others(self.id(), members).await;
        probes.into_iter().flatten().filter(|report| report.identity.cluster_id == self.cluster_id()).collect()
    }
}

/// Finds the identity under which a running cluster lists the peer URLs of `members[local_id]`.
pub(crate) async fn discover(
    local_id: u64,
    members: &BTreeMap<u64, Member>,
    tls: Option<Arc<rustls::ClientConfig>>,
) -> Result<Identity> {
    let urls = members.get(&local_id).map(|member| member.peer_urls.clone()).unwrap_or_default();
    let peers = Peers::new(0, tls, 0);
    let deadline = Instant::now() + DISCOVERY_TIMEOUT;
    loop {
        let mut reports = Vec::new();
        let mut reason = "--initial-cluster lists no other member".to_owned();
        for probe in peers.probe_others(local_id, members).await {
            match probe {
                Ok(report) => reports.push(report),
                Err(error) => reason = format!("no other member of --initial-cluster responds: {error}"),
            }
        }
        // A lagging member may still list a removed predecessor with the same URLs.
        if let Some(latest) = reports.into_iter().max_by_key(|report| *report.effective.log_id()) {
            if let Some((id, _)) = latest.effective.nodes().find(|(_, member)| member.peer_urls == urls) {
                return Ok(Identity { member_id: *id, ..latest.identity });
            }
            reason = format!(
                "no member has the peer URLs {}; add the member first, as `trireme join --control-plane` does",
                urls.join(",")
            );
        }
        if members.len() == 1 || Instant::now() >= deadline {
            return Err(Error::Config(format!("cannot join the existing cluster: {reason}")));
        }
        tokio::time::sleep(DISCOVERY_INTERVAL).await;
    }
}
