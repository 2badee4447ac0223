//! Background work on the membership: the leader completes changes, and a removed member notices its removal.
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver as _;

use super::ClusterConfig;
use crate::error::Result;
use crate::raft::Node;
use crate::raft::types::{Member, StoredMembership, log_id};

const MAINTENANCE_INTERVAL: Duration = Duration::from_millis(200);

/// Whether every member is a voter that has started, and no change is in progress.
fn is_complete(membership: &StoredMembership) -> bool {
    let config = ClusterConfig::from(membership);
    membership.membership().get_joint_config().len() == 1
        && config.members.iter().all(|(id, member)| member.has_started() && config.voters.contains(id))
}

impl Node {
    /// While this member is the leader: finishes interrupted changes, records started members and promotes pending
    /// voters.
    pub(in crate::raft) async fn maintain_membership(self) {
        let mut metrics = self.raft().server_metrics();
        while metrics.wait_until(|metrics| !is_complete(&metrics.membership_config)).await.is_ok() {
            tokio::time::sleep(MAINTENANCE_INTERVAL).await;
            if self.cluster_status().is_leader
                && !self.is_transferring_leadership()
                && let Err(error) = self.complete_changes().await
            {
                tracing::debug!(%error, "failed to update the membership; retrying");
            }
        }
    }

    async fn complete_changes(&self) -> Result<()> {
        let _guard = self.0.membership_lock.lock().await;
        let (membership, _) = self.memberships().await?;
        // A change of voters takes two entries, and the leader may have failed or the request timed out after the
        // first.
        if membership.membership().get_joint_config().len() > 1 {
            return self.commit_membership(ChangeMembers::AddVoterIds(BTreeSet::new())).await;
        }
        let config = ClusterConfig::from(&membership);
        let started = self.newly_started(&config).await;
        if !started.is_empty() {
            return self.commit_membership(ChangeMembers::SetNodes(started)).await;
        }
        for (id, member) in &config.members {
            let is_pending = member.pending_voter && member.has_started() && !config.voters.contains(id);
            if is_pending && self.is_healthy(*id, member).await && self.is_in_sync(*id).await {
                self.commit_membership(ChangeMembers::AddVoterIds([*id].into())).await?;
                tracing::info!(member = member.name, "a new member has caught up and now votes");
            }
        }
        Ok(())
    }

    /// The members that have acknowledged entries but are not yet recorded as started, with their names and client
    /// URLs.
    async fn newly_started(&self, config: &ClusterConfig) -> BTreeMap<u64, Member> {
        let progress = self.raft().metrics().borrow_watched().replication.clone().unwrap_or_default();
        let mut started = BTreeMap::new();
        for (id, member) in &config.members {
            if !member.has_started()
                && progress.get(id).is_some_and(Option::is_some)
                && let Ok(described) = self.fetch_member_info(*id, member).await
                && described.has_started()
            {
                started.insert(*id, described);
            }
        }
        started
    }

    /// Returns once this member has been removed from the cluster. The leader stops replicating to a member as it
    /// removes it, so a member that has no contact with a leader has to query the others.
    pub(crate) async fn wait_removed(&self) {
        let mut metrics = self.raft().server_metrics();
        loop {
            drop(metrics.wait_until(|it| !it.state.is_leader() || it.current_leader != Some(self.id())).await);
            tokio::time::sleep(self.0.settings.election_timeout).await;
            if self.0.leader_contacted.swap(false, Ordering::Relaxed) || self.cluster_status().is_leader {
                continue;
            }
            let Ok((effective, _)) = self.memberships().await else { continue };
            let is_listed = |membership: &StoredMembership| membership.membership().get_node(&self.id()).is_some();
            // IDs are never reused, so a later committed membership without this one is final.
            let (listed_at, members) = match (is_listed(&effective), self.0.settings.is_initial_member) {
                (true, _) => (*effective.log_id(), ClusterConfig::from(&effective).members),
                (false, true) => (Some(log_id(0, 0, 0)), self.0.settings.members.clone()),
                (false, false) => continue,
            };
            let reports = self.collect_reports(&members).await;
            if reports.iter().any(|report| *report.committed.log_id() > listed_at && !is_listed(&report.committed)) {
                return;
            }
        }
    }
}
