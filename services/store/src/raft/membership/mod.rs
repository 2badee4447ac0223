//! Membership changes. Any member accepts one, and the leader validates and applies them one at a time.
//!
//! Every new member starts as a learner, so adding one never endangers the quorum. A member that was added as a voter
//! is promoted by [`maintenance`] once it has caught up.
mod maintenance;
mod rules;
mod wire;

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use tokio::time::Instant;
use tonic::Code;
use trireme_proto::raft::v1 as pb;

pub(crate) use rules::{ClusterConfig, MemberChange};

use super::network::was_not_sent;
use super::types::{Member, StoredMembership, stored_membership_from_proto};
use super::{Node, REQUEST_TIMEOUT};
use crate::error::{Error, Result};

impl From<&StoredMembership> for ClusterConfig {
    fn from(stored: &StoredMembership) -> Self {
        let members = stored.nodes().map(|(id, member)| (*id, member.clone())).collect();
        Self { members, voters: stored.voter_ids().collect() }
    }
}

/// Whether `id` votes and its promotion is complete. Between a promotion's two entries the earlier voters still need a
/// quorum of their own, so the new one cannot make up for the loss of one of them.
pub(super) fn is_established_voter(stored: &StoredMembership, id: u64) -> bool {
    stored.membership().get_joint_config().first().is_some_and(|voters| voters.contains(&id))
}

impl Node {
    /// The latest membership in this member's log.
    pub(crate) fn cluster_config(&self) -> ClusterConfig {
        ClusterConfig::from(&*self.raft().metrics().borrow_watched().membership_config)
    }

    /// The latest membership and the committed one. Unlike [`Node::cluster_config`], they never lag behind Raft's
    /// state.
    pub(super) async fn memberships(&self) -> Result<(StoredMembership, StoredMembership)> {
        let read = self.raft().with_raft_state(|state| {
            let memberships = [state.membership_state.effective(), state.membership_state.committed()];
            memberships.map(|m| StoredMembership::new(*m.log_id(), m.membership().clone()))
        });
        Ok(read.await.map_err(|_| Error::Stopped)?.into())
    }

    /// Applies a change through the leader, and returns the new membership.
    pub(crate) async fn change_members(&self, change: MemberChange) -> Result<ClusterConfig> {
        let deadline = Instant::now() + REQUEST_TIMEOUT;
        loop {
            let leader = self.wait_for_leader(deadline).await?;
            let result = if leader == self.id() {
                let local = tokio::time::timeout_at(deadline, self.change_members_local(&change));
                local.await.map_err(|_| Error::TimedOut)?
            } else {
                self.change_members_remote(leader, &change, deadline).await
            };
            match result {
                Ok(membership) => return Ok(ClusterConfig::from(&membership)),
                Err(Error::NotLeader) => {}
                // A leader never removes itself, so nothing was changed.
                Err(Error::LeaderChanged) if change == MemberChange::Remove(leader) => {}
                Err(error) => return Err(error),
            }
            if Instant::now() >= deadline {
                return Err(Error::TimedOut);
            }
            tokio::time::sleep(Duration::from_millis(25)).await;
        }
    }

    /// Forwards a change. [`Error::NotLeader`] means that nothing was changed.
    async fn change_members_remote(
        &self,
        leader: u64,
        change: &MemberChange,
        deadline: Instant,
    ) -> Result<StoredMembership> {
        let mut client = self.client(leader).ok_or(Error::NotLeader)?;
        let request = pb::ChangeMembersRequest { cluster_id: self.cluster_id(), change: Some(change.clone().into()) };
        let response = match self.await_response(leader, deadline, client.change_members(request)).await? {
            Ok(response) => response.into_inner(),
            Err(status) if status.code() == Code::FailedPrecondition || was_not_sent(&status) => {
                return Err(Error::NotLeader);
            }
            Err(_) => return Err(Error::LeaderFailed),
        };
        if response.error != 0 {
            return Err(Error::from_number(response.error));
        }
        let membership = stored_membership_from_proto(response.membership.unwrap_or_default());
        // The client's next list from this member must show its change. A removed member receives no more entries.
        if let (Some(entry), Some(_)) = (membership.log_id(), membership.membership().get_node(&self.id())) {
            self.wait_applied(entry.index, deadline).await?;
        }
        Ok(membership)
    }

    /// Applies a change as the leader. [`Error::NotLeader`] means that nothing was changed.
    pub(super) async fn change_members_local(&self, change: &MemberChange) -> Result<StoredMembership> {
        let _guard = self.0.membership_lock.lock().await;
        if !self.cluster_status().is_leader || self.is_transferring_leadership() {
            return Err(Error::NotLeader);
        }
        let config = ClusterConfig::from(&self.memberships().await?.0);
        let healthy = self.healthy_members(&config).await;
        config.validate(change, &healthy)?;

        let operation = match change.clone() {
            MemberChange::Add { id, peer_urls, learner } => {
                let member = Member { peer_urls, pending_voter: !learner, ..Member::default() };
                ChangeMembers::AddNodes([(id, member)].into())
            }
            MemberChange::Promote(id) if self.is_in_sync(id).await => ChangeMembers::AddVoterIds([id].into()),
            MemberChange::Promote(_) => return Err(Error::LearnerNotReady),
            MemberChange::Remove(id) if id == self.id() => {
                let successor = config.voters.intersection(&healthy).find(|other| **other != id);
                self.transfer_leadership(*successor.ok_or(Error::Unhealthy)?).await?;
                return Err(Error::NotLeader);
            }
            MemberChange::Remove(id) if config.voters.contains(&id) => ChangeMembers::RemoveVoters([id].into()),
            MemberChange::Remove(id) => ChangeMembers::RemoveNodes([id].into()),
            MemberChange::Update { id, peer_urls } => {
                let member = config.members.get(&id).ok_or(Error::MemberNotFound)?.clone();
                ChangeMembers::SetNodes([(id, Member { peer_urls, ..member })].into())
            }
        };
        self.commit_membership(operation).await?;
        let membership = self.memberships().await?.0;
        tracing::info!(?change, members = membership.nodes().count(), "changed the membership");
        Ok(membership)
    }

    /// Commits a membership change. The caller must hold `membership_lock`.
    async fn commit_membership(&self, operation: ChangeMembers<u64, Member>) -> Result<()> {
        let commit = tokio::time::timeout(REQUEST_TIMEOUT, self.raft().change_membership(operation, false));
        match commit.await.map_err(|_| Error::TimedOut)? {
            Ok(_) => Ok(()),
            Err(RaftError::Fatal(_)) => Err(Error::Stopped),
            Err(RaftError::APIError(error)) => Err(match error {
                // A change of voters can take two entries, and the first may have been written.
                ClientWriteError::ForwardToLeader(_) | ClientWriteError::LogEntryDiscarded(_) => Error::LeaderChanged,
                // A new leader must first commit an entry of its own, so the caller retries.
                ClientWriteError::ChangeMembershipError(ChangeMembershipError::UncommittedLeaderLog(_)) => {
                    Error::NotLeader
                }
                // The previous change still waits for a quorum.
                ClientWriteError::ChangeMembershipError(_) => Error::Unhealthy,
                other @ ClientWriteError::PreconditionFailed(_) => {
                    Error::raft("failed to change the membership")(other)
                }
            }),
        }
    }

    /// The members that respond and may vote.
    pub(super) async fn healthy_members(&self, config: &ClusterConfig) -> BTreeSet<u64> {
        let health = join_all(config.members.iter().map(|(id, member)| self.is_healthy(*id, member))).await;
        config.members.keys().zip(health).filter(|(_, healthy)| *healthy).map(|(id, _)| *id).collect()
    }

    async fn is_healthy(&self, id: u64, member: &Member) -> bool {
        if id == self.id() {
            return true;
        }
        self.0.peers.probe(id, member).await.is_ok_and(|report| report.identity.member_id == id && report.can_vote)
    }

    /// Whether a member receives the leader's current log within an election timeout.
    async fn is_in_sync(&self, id: u64) -> bool {
        let last = self.cluster_status().last_index;
        self.wait_for_match(id, Some(last), Instant::now() + self.0.settings.election_timeout).await.is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_is_a_learner_until_the_joint_configuration_ends() {
        let third_votes = |configs: &[&[u64]]| {
            let configs = configs.iter().map(|ids| ids.iter().copied().collect()).collect();
            is_established_voter(&StoredMembership::new(None, openraft::Membership::new_with_defaults(configs, [3])), 3)
        };
        assert!(!third_votes(&[]));
        assert!(!third_votes(&[&[1, 2]]));
        assert!(!third_votes(&[&[1, 2], &[1, 2, 3]]));
        assert!(third_votes(&[&[1, 2, 3]]));
        assert!(third_votes(&[&[1, 2, 3], &[1, 2]]), "a member votes until its removal is complete");
    }
}
