//! Leadership transfer (Raft thesis, 3.10).
//!
//! openraft votes only for a candidate with the whole log, and not within the lease of a live leader. So the leader stops
//! accepting writes, lets the successor catch up, stops heartbeats for one lease, and then triggers the successor's
//! election before any other member's timer fires.
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::LogIdOptionExt;
use tokio::time::Instant;
use trireme_proto::raft::v1 as pb;

use super::Node;
use crate::error::{Error, Result};

/// The interval between checks of whether the successor leads.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// While this guard exists, the leader accepts no requests and sends no heartbeats. Only one transfer runs at a time.
struct HandoverGuard<'a>(&'a Node);

impl<'a> HandoverGuard<'a> {
    fn begin(node: &'a Node) -> Option<Self> {
        let before = node.0.transferring_leadership.swap(true, Ordering::SeqCst);
        (!before).then_some(Self(node))
    }
}

impl Drop for HandoverGuard<'_> {
    fn drop(&mut self) {
        self.0.raft().runtime_config().heartbeat(true);
        self.0.0.transferring_leadership.store(false, Ordering::SeqCst);
    }
}

impl Node {
    /// Transfers leadership to member `id`, and returns once it leads. On failure this member remains the leader and
    /// returns etcd's transfer timeout error. An unreachable or lagging successor causes no disruption; otherwise
    /// requests are blocked for at most four election timeouts.
    pub(crate) async fn hand_over(&self, id: u64) -> Result<()> {
        let mut roster = self.roster();
        let member = roster.members.remove(&id).filter(|_| roster.voters.contains(&id)).ok_or(Error::BadTransferee)?;
        let mut successor = self.0.peers.client(id, &member)?;
        let election = self.0.settings.election;
        self.describe(id, &member).await.map_err(|_| Error::TransferTimedOut)?;
        let newest = self.raft().metrics().borrow().last_log_index;
        self.has_matched(id, newest, Instant::now() + election).await?;

        let Some(_guard) = HandoverGuard::begin(self) else { return Err(Error::TransferTimedOut) };
        let deadline = Instant::now() + election * 4;
        let too_long = |_| Error::TransferTimedOut;
        self.has_matched(id, None, deadline).await?;
        self.raft().runtime_config().heartbeat(false);
        // The members' leader lease, plus the transit time of the last message.
        let heartbeat_pause = election / 2 + self.0.settings.heartbeat / 2;
        loop {
            tokio::time::sleep_until(deadline.min(Instant::now() + heartbeat_pause)).await;
            let response = successor.campaign(pb::CampaignRequest { cluster_id: self.cluster_id() });
            let response = tokio::time::timeout_at(deadline, response).await.map_err(too_long)?;
            response?;
            let decided = Instant::now() + election;
            while Instant::now() < decided.min(deadline) {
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
    pub(super) async fn has_matched(&self, id: u64, index: Option<u64>, deadline: Instant) -> Result<()> {
        let mut metrics = self.raft().metrics();
        let caught_up = metrics.wait_for(move |m| {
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
