//! Read indexes. One round serves all reads that were waiting when it began: on the leader a quorum's confirmation, and
//! on a follower a call to the leader. A later read waits for the next round, since the current one may predate a write
//! that it must see.
use std::time::Duration;

use openraft::ReadPolicy;
use openraft::errors::{LinearizableReadError, RaftError};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use trireme_proto::raft::v1 as pb;

use super::types::Raft;
use super::{Node, REQUEST_TIMEOUT};
use crate::error::{Error, Result};

/// The queue's capacity; further reads are rejected.
pub(super) const QUEUE_CAPACITY: usize = 16384;
/// How long a round is retried while the members do not respond.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a follower waits for the leader's read index.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);

/// The reply channel for a read index and the leader's term.
pub(super) type ReadWaiter = oneshot::Sender<Result<(u64, u64)>>;

/// Runs rounds until the queue is closed.
pub(super) async fn run<F>(mut queue: mpsc::Receiver<ReadWaiter>, round: impl Fn() -> F)
where
    F: Future<Output = Result<(u64, u64)>>,
{
    let mut waiters = Vec::new();
    while queue.recv_many(&mut waiters, QUEUE_CAPACITY).await > 0 {
        let result = round().await;
        for waiter in waiters.drain(..) {
            let _ = waiter.send(result.clone());
        }
    }
}

/// Waits for the result of the next round.
async fn next_round(queue: &mpsc::Sender<ReadWaiter>) -> Result<(u64, u64)> {
    let (tx, rx) = oneshot::channel();
    queue.try_send(tx).map_err(|_| Error::TooManyRequests)?;
    rx.await.map_err(|_| Error::Stopped)?
}

/// Runs a read round on the leader: confirms its leadership with a quorum.
pub(super) async fn confirm_leadership(raft: Raft) -> Result<(u64, u64)> {
    let deadline = Instant::now() + QUORUM_TIMEOUT;
    loop {
        match raft.get_read_log_id(ReadPolicy::ReadIndex).await {
            Ok((id, _)) => return Ok((id.index(), id.committed_leader_id().term)),
            Err(RaftError::Fatal(_)) => return Err(Error::Stopped),
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(_))) => return Err(Error::NotLeader),
            Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => {
                if Instant::now() >= deadline {
                    return Err(Error::TimedOut);
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }
    }
}

impl Node {
    /// Waits until this member has applied everything committed before the call. Returns that index and the term.
    pub(crate) async fn read_index(&self) -> Result<(u64, u64)> {
        let deadline = Instant::now() + REQUEST_TIMEOUT;
        loop {
            let is_leader = self.wait_for_leader(deadline).await? == self.id();
            let round = async {
                if is_leader { self.read_index_local().await } else { next_round(&self.0.follower_reads).await }
            };
            match tokio::time::timeout_at(deadline, round).await.map_err(|_| Error::TimedOut)? {
                Ok((index, term)) => {
                    self.wait_applied(index, deadline).await?;
                    return Ok((index, term));
                }
                Err(Error::Stopped) => return Err(Error::Stopped),
                Err(_) if Instant::now() < deadline => tokio::time::sleep(Duration::from_millis(25)).await,
                Err(_) => return Err(Error::TimedOut),
            }
        }
    }

    pub(super) async fn read_index_local(&self) -> Result<(u64, u64)> {
        // A read round would renew the leader lease on the members.
        if self.is_transferring_leadership() {
            return Err(Error::NotLeader);
        }
        next_round(&self.0.reads).await
    }

    /// Runs a read round on a follower: requests the read index from the leader.
    pub(super) async fn request_read_index(self) -> Result<(u64, u64)> {
        let leader = self.cluster_status().leader.ok_or(Error::NoLeader)?;
        let mut client = self.client(leader).ok_or(Error::NoLeader)?;
        let call = client.read_index(pb::ReadIndexRequest { cluster_id: self.cluster_id() });
        let response = self.await_response(leader, Instant::now() + LEADER_TIMEOUT, call).await?;
        let response = response.map_err(|_| Error::NotLeader)?.into_inner();
        Ok((response.log_index, response.term))
    }

    /// Waits until this member has applied an entry.
    pub(super) async fn wait_applied(&self, index: u64, deadline: Instant) -> Result<()> {
        if self.0.feed.views.borrow().applied_index >= index {
            return Ok(());
        }
        let mut views = self.0.feed.views.clone();
        let reached = views.wait_for(|view| view.applied_index >= index);
        let reached = tokio::time::timeout_at(deadline, reached).await.map_err(|_| Error::TimedOut)?;
        reached.map(drop).map_err(|_| Error::Stopped)
    }
}
