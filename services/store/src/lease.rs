//! The lessor, which tracks lease deadlines. Only the leader does so, on its monotonic clock. A new leader restarts every
//! lease, so none expires early. An expiry is a command in the log.
use std::collections::HashMap;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use trireme_proto::raft::v1::LeaseRevoke;
use trireme_proto::raft::v1::command::Op;

use crate::error::{Error, Result};
use crate::raft::Node;

/// The capacity of the request queue.
pub(crate) const QUEUE: usize = 1024;
/// The interval between checks for expired leases.
const TICK: Duration = Duration::from_millis(200);
/// The delay before a revocation is retried.
const RETRY: Duration = Duration::from_secs(1);
/// The maximum number of revocations in flight. Many leases may expire while there is no leader, and writes must not
/// queue behind them.
const UNDER_WAY: usize = 32;

/// A lease's TTL, in seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Time {
    /// The granted TTL.
    pub granted: i64,
    /// The remaining TTL.
    pub remaining: i64,
}

/// A request to the lessor.
pub(crate) enum Ask {
    /// Returns a lease's TTL, optionally renewing it first.
    Time { lease: i64, renew: bool, reply: oneshot::Sender<Result<Option<Time>>> },
    /// Returns all leases in order of expiry.
    All { reply: oneshot::Sender<Vec<i64>> },
}

struct Deadline {
    granted: u64,
    ttl: i64,
    at: Instant,
    /// The earliest time to propose revocation; `None` while one is in flight.
    revoke_at: Option<Instant>,
}

struct Lessor {
    node: Node,
    /// The term in which the deadlines are valid; `None` while another member leads.
    term: Option<u64>,
    leases: imbl::OrdMap<i64, crate::mvcc::Lease>,
    deadlines: HashMap<i64, Deadline>,
}

/// Runs until the queue is closed.
pub(crate) async fn run(node: Node, mut queue: mpsc::Receiver<Ask>) {
    let mut lessor = Lessor { node, term: None, leases: Default::default(), deadlines: HashMap::new() };
    let mut ticks = tokio::time::interval(TICK);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
    let mut revocations = FuturesUnordered::new();
    loop {
        tokio::select! {
            ask = queue.recv() => match ask {
                Some(ask) => {
                    lessor.sync();
                    lessor.answer(ask);
                }
                None => return,
            },
            Some((revoke, result)) = revocations.next() => lessor.revoked(&revoke, result),
            _ = ticks.tick() => lessor.sync(),
        }
        while revocations.len() < UNDER_WAY
            && let Some(revoke) = lessor.next_ended()
        {
            let node = lessor.node.clone();
            revocations.push(async move {
                let result = node.propose(Op::LeaseRevoke(revoke)).await;
                (revoke, result.map(drop))
            });
        }
    }
}

impl Lessor {
    /// Catches up with changes of the state and of leadership.
    fn sync(&mut self) {
        let standing = self.node.standing();
        let term = standing.leads.then_some(standing.term);
        if term != self.term {
            self.term = term;
            self.deadlines.clear();
            self.leases = Default::default();
        }
        let leases = &self.node.view().state.leases;
        if self.leases.ptr_eq(leases) {
            return;
        }
        self.leases = leases.clone();
        if term.is_none() {
            return;
        }
        self.deadlines.retain(|id, d| leases.get(id).is_some_and(|l| l.granted == d.granted));
        for (id, lease) in leases {
            self.deadlines.entry(*id).or_insert_with(|| {
                let at = Instant::now() + seconds(lease.ttl);
                Deadline { granted: lease.granted, ttl: lease.ttl, at, revoke_at: Some(at) }
            });
        }
    }

    fn answer(&mut self, ask: Ask) {
        match ask {
            Ask::Time { lease, renew, reply } => {
                let _ = reply.send(self.time(lease, renew));
            }
            Ask::All { reply } => {
                let mut all: Vec<i64> = self.leases.keys().copied().collect();
                all.sort_by_key(|id| (self.deadlines.get(id).map(|d| d.at), *id));
                let _ = reply.send(all);
            }
        }
    }

    fn time(&mut self, lease: i64, renew: bool) -> Result<Option<Time>> {
        if self.term.is_none() {
            return Err(Error::NotLeader);
        }
        let now = Instant::now();
        let Some(deadline) = self.deadlines.get_mut(&lease) else { return Ok(None) };
        if renew {
            // An expired lease is awaiting revocation and cannot be renewed.
            if deadline.at <= now {
                return Ok(None);
            }
            deadline.at = now + seconds(deadline.ttl);
            deadline.revoke_at = Some(deadline.at);
        }
        let remaining = deadline.at.saturating_duration_since(now).as_secs() as i64;
        Ok(Some(Time { granted: deadline.ttl, remaining: if renew { deadline.ttl } else { remaining } }))
    }

    /// Returns the earliest expired lease that awaits revocation, and marks it as in flight.
    fn next_ended(&mut self) -> Option<LeaseRevoke> {
        let now = Instant::now();
        let ended = self.deadlines.iter_mut().filter(|(_, d)| d.revoke_at.is_some_and(|at| at <= now));
        let (id, deadline) = ended.min_by_key(|(_, d)| d.at)?;
        deadline.revoke_at = None;
        Some(LeaseRevoke { id: *id, expired: true, granted: deadline.granted })
    }

    fn revoked(&mut self, revoke: &LeaseRevoke, result: Result<()>) {
        match result {
            Ok(()) | Err(Error::LeaseNotFound) => {}
            Err(error) => {
                tracing::warn!(lease = revoke.id, %error, "failed to revoke an expired lease; retrying");
                if let Some(deadline) = self.deadlines.get_mut(&revoke.id).filter(|d| d.granted == revoke.granted) {
                    deadline.revoke_at = Some(Instant::now() + RETRY);
                }
            }
        }
    }
}

fn seconds(ttl: i64) -> Duration {
    Duration::from_secs(ttl.max(0) as u64)
}
