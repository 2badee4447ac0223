//! Handles a member whose data directory was rolled back to an earlier copy.
//!
//! Such a member has forgotten entries and votes, and cannot tell this from an ordinary restart. Three rules apply to
//! every member:
//!
//! - A restarted leader does not resume its term. It would reuse the IDs of forgotten entries for different ones.
//! - A member helps elect no candidate, itself included, that lacks an entry which a leader has reported as committed.
//! - A leader that finds acknowledged entries missing starts a new term. openraft never lowers a member's progress
//!   within a term, whereas the next leader treats the member as lagging.
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use openraft::raft::VoteRequest;
use parking_lot::Mutex;

use super::types::{LogId, Vote, log_id};
use super::{Node, has_one_voter};
use crate::error::{Error, Result};

/// The pause after an attempt to start a new term, since a failed leadership transfer can block requests.
const RETRY_INTERVAL: Duration = Duration::from_secs(3);

/// The last entry that a leader has reported as committed since this process started. Clones share it.
///
/// No candidate without that entry can win in Raft, so requiring it never prevents a legitimate election.
#[derive(Clone, Default)]
pub(super) struct KnownCommit(Arc<Mutex<Option<LogId>>>);

impl KnownCommit {
    pub(super) fn get(&self) -> Option<LogId> {
        *self.0.lock()
    }

    pub(super) fn advance(&self, committed: Option<LogId>) {
        let mut known = self.0.lock();
        *known = (*known).max(committed);
    }
}

impl Node {
    /// Enables elections on a member that was the leader when it stopped. Unless it is the only voter, it first waits
    /// as long as a follower would, so that it does not depose its successor.
    pub(super) async fn campaign_as_former_leader(self) {
        let is_only_voter = self.memberships().await.is_ok_and(|(effective, _)| has_one_voter(&effective));
        if !is_only_voter {
            tokio::time::sleep(self.0.settings.election_timeout).await;
        } else if self.can_vote() {
            // This fails only if Raft has stopped.
            let _ = self.raft().trigger().elect(false).await;
        }
        // A snapshot transfer pauses elections.
        let _no_transfer = self.0.snapshot_lock.lock().await;
        self.raft().runtime_config().elect(self.can_vote());
    }

    /// While this member is the leader, starts a new term whenever a member has lost entries that it acknowledged.
    pub(super) async fn catch_up_reverted_members(self) {
        let mut warned_in_term = None;
        loop {
            self.0.peers.wait_for_reversion().await;
            let status = self.cluster_status();
            let reverted = self.0.peers.reverted_members(status.term);
            if !status.is_leader || reverted.is_empty() {
                continue;
            }
            if let Err(error) = self.end_term(status.term, &reverted).await
                && warned_in_term.replace(status.term) != Some(status.term)
            {
                tracing::warn!(%error, "failed to transfer leadership to a member with all data; retrying");
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// Transfers leadership to a healthy voter, which first receives this leader's whole log.
    async fn end_term(&self, term: u64, reverted: &BTreeSet<u64>) -> Result<()> {
        let config = self.cluster_config();
        let healthy = self.healthy_members(&config).await;
        let is_successor = |id: &u64| *id != self.id() && healthy.contains(id) && !reverted.contains(id);
        let successors: Vec<u64> = config.voters.iter().copied().filter(is_successor).collect();
        // With more voters, an unreachable one may have been elected with a vote that is now forgotten.
        if successors.is_empty() && config.voters.len() <= 2 {
            return self.step_down(term).await;
        }
        let mut result = Err(Error::Unhealthy);
        for successor in successors {
            result = self.transfer_leadership(successor).await;
            if result.is_ok() || !self.cluster_status().is_leader {
                break;
            }
        }
        result
    }

    /// Gives up leadership, so that an election follows. openraft has no call for this, so the leader votes in the next
    /// term for ID 0, which no member has.
    async fn step_down(&self, term: u64) -> Result<()> {
        let request = VoteRequest {
            vote: Vote::new(term + 1, 0),
            last_log_id: Some(log_id(term + 1, 0, 0)),
            // Without its own consent, a leader refuses every candidate while a quorum responds to it.
            leadership_transfer_from: Some(Vote::new_committed(term, self.id())),
        };
        self.raft().vote(request).await.map(drop).map_err(|_| Error::Stopped)
    }
}
