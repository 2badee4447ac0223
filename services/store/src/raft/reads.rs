//! Read indexes. One quorum round serves all reads that were waiting when it began. A later read waits for the next round,
//! since the current one may predate a write that it must see.
use std::time::Duration;

use openraft::error::{CheckIsLeaderError, RaftError};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use trireme_proto::raft::v1 as pb;

use super::types::{LogId, Raft};
use super::{Node, REQUEST_TIMEOUT};
use crate::error::{Error, Result};

/// The queue's capacity; further reads are rejected.
pub(super) const QUEUE: usize = 16384;
/// How long a round is retried while the members do not respond.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The reply channel for a read index and the leader's term.
pub(super) type Waiting = oneshot::Sender<Result<(u64, u64)>>;

/// Runs until the queue is closed. Only a leader's rounds succeed.
///
/// No read index is lower than `last_at_start`, the end of the log when it was opened. A restarted leader resumes its term
/// with the commit index on disk, which lags behind acknowledged writes. Log IDs order by term first, so the bound has no
/// effect in later terms.
pub(super) async fn run(raft: Raft, last_at_start: Option<LogId>, mut queue: mpsc::Receiver<Waiting>) {
    let mut waiting = Vec::new();
    while queue.recv_many(&mut waiting, QUEUE).await > 0 {
        let result = round(&raft, last_at_start).await;
        for reader in waiting.drain(..) {
            let _ = reader.send(result.clone());
        }
    }
}

async fn round(raft: &Raft, floor: Option<LogId>) -> Result<(u64, u64)> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match raft.get_read_log_id().await {
            Ok((index, _)) => return Ok(index.max(floor).map_or((0, 0), |id| (id.index, id.leader_id.term))),
            Err(RaftError::Fatal(_)) => return Err(Error::Stopped),
            Err(RaftError::APIError(CheckIsLeaderError::ForwardToLeader(_))) => return Err(Error::NotLeader),
            Err(RaftError::APIError(CheckIsLeaderError::QuorumNotEnough(_))) => {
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
            let leader = self.leader(deadline).await?;
            let found = if leader == self.id() {
                tokio::time::timeout_at(deadline, self.read_index_local()).await.map_err(|_| Error::TimedOut)?
            } else {
                self.read_index_at(leader, deadline).await
            };
            match found {
                Ok((index, term)) => {
                    self.applied(index, deadline).await?;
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
        let (done, found) = oneshot::channel();
        self.0.reads.try_send(done).map_err(|_| Error::TooManyRequests)?;
        found.await.map_err(|_| Error::Stopped)?
    }

    async fn read_index_at(&self, leader: u64, deadline: Instant) -> Result<(u64, u64)> {
        let mut client = self.client(leader).ok_or(Error::NoLeader)?;
        let call = client.read_index(pb::ReadIndexRequest { cluster_id: self.cluster_id() });
        let response = self.await_response(leader, deadline.min(Instant::now() + Duration::from_secs(2)), call).await?;
        let response = response.map_err(|_| Error::NotLeader)?.into_inner();
        Ok((response.log_index, response.term))
    }

    /// Waits until this member has applied an entry.
    pub(super) async fn applied(&self, index: u64, deadline: Instant) -> Result<()> {
        let mut views = self.0.outlet.views.clone();
        let reached = views.wait_for(|view| view.applied >= index);
        let reached = tokio::time::timeout_at(deadline, reached).await.map_err(|_| Error::TimedOut)?;
        reached.map(drop).map_err(|_| Error::Stopped)
    }
}
