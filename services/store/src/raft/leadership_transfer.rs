//! Leadership transfer (Raft thesis, 3.10).
//!
//! openraft votes only for a candidate with the whole log, and not within the lease of a live leader. So the leader
//! stops accepting writes, lets the successor catch up, stops heartbeats for one lease, and then triggers the
//! successor's election before any other member's timer fires.
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::LogIdOptionExt;
use openraft::async_runtime::WatchReceiver as _;
use tokio::time::Instant;
use trireme_proto::raft::v1 as pb;

use super::Node;
use crate::error::{Error, Result};

/// The interval between checks of whether the successor has become the leader.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// While this guard exists, the leader accepts no requests and sends no heartbeats. Only one transfer runs at a time.
struct TransferGuard<'a>(&'a Node);

impl<'a> TransferGuard<'a> {
    fn begin(node: &'a Node) -> Option<Self> {
        let in_progress = node.0.transferring_leadership.swap(true, Ordering::SeqCst);
        // A guard that was created and dropped here would end the other transfer.
        if in_progress { None } else { Some(Self(node)) }
    }
}

impl Drop for TransferGuard<'_> {
    fn drop(&mut self) {
        self.0.raft().runtime_config().heartbeat(true);
        self.0.0.transferring_leadership.store(false, Ordering::SeqCst);
    }
}

impl Node {
    /// Transfers leadership to member `id`, and returns once it is the leader. On failure this member remains the
    /// leader and returns etcd's transfer timeout error. An unreachable or lagging successor causes no disruption;
    /// otherwise requests are blocked for at most four election timeouts.
    pub(crate) async fn transfer_leadership(&self, id: u64) -> Result<()> {
        let mut config = self.cluster_config();
        let member = config.members.remove(&id).filter(|_| config.voters.contains(&id)).ok_or(Error::BadTransferee)?;
        let mut successor = self.0.peers.client(id, &member)?;
        let election_timeout = self.0.settings.election_timeout;
        self.fetch_member_info(id, &member).await.map_err(|_| Error::TransferTimedOut)?;
        let last_index = self.raft().metrics().borrow_watched().last_log_index;
        self.wait_for_match(id, last_index, Instant::now() + election_timeout).await?;

        let Some(_guard) = TransferGuard::begin(self) else { return Err(Error::TransferTimedOut) };
        let deadline = Instant::now() + election_timeout * 4;
        let timed_out = |_| Error::TransferTimedOut;
        self.wait_for_match(id, None, deadline).await?;
        self.raft().runtime_config().heartbeat(false);
        // The members' leader lease, plus the transit time of the last message.
        let heartbeat_pause = election_timeout / 2 + self.0.settings.heartbeat_interval / 2;
        loop {
            tokio::time::sleep_until(deadline.min(Instant::now() + heartbeat_pause)).await;
            let response = successor.campaign(pb::CampaignRequest { cluster_id: self.cluster_id() });
            let response = tokio::time::timeout_at(deadline, response).await.map_err(timed_out)?;
            response?;
            let election_deadline = Instant::now() + election_timeout;
            while Instant::now() < election_deadline.min(deadline) {
                match self.cluster_status().leader {
                    Some(leader) if leader == id => return Ok(()),
                    // Another member won the election, so only it can transfer leadership.
                    Some(leader) if leader != self.id() => return Err(Error::LeaderChanged),
                    _ => tokio::time::sleep(POLL_INTERVAL).await,
                }
            }
            if Instant::now() >= deadline {
                return Err(Error::TransferTimedOut);
            }
        }
    }

    /// Waits until a member has every entry up to `index`, or the whole log.
    pub(super) async fn wait_for_match(&self, id: u64, index: Option<u64>, deadline: Instant) -> Result<()> {
        let mut metrics = self.raft().metrics();
        let caught_up = metrics.wait_until(move |m| {
            let matched = m.replication.as_ref().and_then(|members| members.get(&id)).copied().flatten();
            m.current_leader != Some(m.id) || matched.index() >= index.or(m.last_log_index)
        });
        let caught_up = tokio::time::timeout_at(deadline, caught_up).await.map_err(|_| Error::TransferTimedOut)?;
        caught_up.map(|_| ()).map_err(|_| Error::Stopped)
    }

    /// Whether this member is transferring leadership and accepts no requests.
    pub(super) fn is_transferring_leadership(&self) -> bool {
        self.0.transferring_leadership.load(Ordering::SeqCst)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::single_member;

    #[tokio::test]
    async fn a_rejected_transfer_does_not_end_the_running_one() {
        let dir = tempfile::tempdir().unwrap();
        let node = single_member(dir.path()).await;
        let running = TransferGuard::begin(&node).unwrap();
        assert!(TransferGuard::begin(&node).is_none());
        assert!(TransferGuard::begin(&node).is_none(), "the first transfer is still running");
        drop(running);
        assert!(TransferGuard::begin(&node).is_some());
    }
}
