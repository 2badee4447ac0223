//! Background work on the membership: the leader completes changes, and a removed member notices its removal.
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::ChangeMembers;

use super::Roster;
use crate::error::Result;
use crate::raft::Node;
use crate::raft::types::{LogId, Member, StoredMembership};

const INTERVAL: Duration = Duration::from_millis(200);

impl Node {
    /// While this member leads: finishes interrupted changes, records started members and promotes pending voters.
    pub(in crate::raft) async fn maintain_membership(self) {
        loop {
            tokio::time::sleep(INTERVAL).await;
            if self.cluster_status().leads
                && !self.is_transferring_leadership()
                && let Err(error) = self.complete_changes().await
            {
                tracing::debug!(%error, "failed to update the membership; retrying");
            }
        }
    }

    async fn complete_changes(&self) -> Result<()> {
        let _one_at_a_time = self.0.changing.lock().await;
        let (membership, _) = self.memberships().await?;
        // A change of voters takes two entries, and its leader or its request may have ended after the first.
        if membership.membership().get_joint_config().len() > 1 {
            return self.commit_membership(ChangeMembers::AddVoterIds(BTreeSet::new())).await;
        }
        let roster = Roster::from(&membership);
        let started = self.newly_started(&roster).await;
        if !started.is_empty() {
            return self.commit_membership(ChangeMembers::SetNodes(started)).await;
        }
        for (id, member) in &roster.members {
            let is_pending = member.pending_voter && member.has_started() && !roster.voters.contains(id);
            if is_pending && self.is_healthy(*id, member).await && self.is_in_sync(*id).await {
                self.commit_membership(ChangeMembers::AddVoterIds([*id].into())).await?;
                tracing::info!(member = member.name, "a new member has caught up and now votes");
            }
        }
        Ok(())
    }

    /// The members that have acknowledged entries but are not yet recorded as started, with their names and client URLs.
    async fn newly_started(&self, roster: &Roster) -> BTreeMap<u64, Member> {
        let progress = self.raft().metrics().borrow().replication.clone().unwrap_or_default();
        let mut started = BTreeMap::new();
        for (id, member) in &roster.members {
            if !member.has_started()
                && progress.get(id).is_some_and(Option::is_some)
                && let Ok(described) = self.describe(*id, member).await
                && described.has_started()
            {
                started.insert(*id, described);
            }
        }
        started
    }

    /// Returns once this member has been removed from the cluster. The leader stops replicating to a member as it removes
    /// it, so a member that hears from no leader has to query the others.
    pub(crate) async fn removed(&self) {
        loop {
            tokio::time::sleep(self.0.settings.election).await;
            if self.0.leader_contacted.swap(false, Ordering::Relaxed) || self.cluster_status().leads {
                continue;
            }
            let Ok((own, _)) = self.memberships().await else { continue };
            let is_listed = |membership: &StoredMembership| membership.membership().get_node(&self.id()).is_some();
            // IDs are never reused, so a later committed membership without this one is final.
            let (listed_at, members) = match (is_listed(&own), self.0.settings.bootstraps) {
                (true, _) => (*own.log_id(), Roster::from(&own).members),
                (false, true) => (Some(LogId::default()), self.0.settings.members.clone()),
                (false, false) => continue,
            };
            let reports = self.reports(&members).await;
            if reports.iter().any(|report| *report.committed.log_id() > listed_at && !is_listed(&report.committed)) {
                return;
            }
        }
    }
}
