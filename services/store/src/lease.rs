//! The lessor: the actor that tracks lease deadlines.
//!
//! Only the leader has deadlines, on its monotonic clock. They are not replicated, so a new leader and a restarted
//! actor both give every lease its full TTL again: a lease may expire late, but never early. An expiry is a command in
//! the log.
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use actix::{Actor, ActorFutureExt as _, AsyncContext as _, Context, Handler, Message, WrapFuture as _};
use tokio::sync::Semaphore;
use tokio::time::Instant;
use trireme_proto::raft::v1::LeaseRevoke;
use trireme_proto::raft::v1::command::Op;
use trireme_service::actor::{self, Address, Limits};

use crate::error::{Error, Result};
use crate::mvcc::Lease;
use crate::raft::Node;

const MAILBOX_CAPACITY: usize = 1024;
/// The shortest interval between checks for expired leases, as in etcd.
const EXPIRY_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The delay before a revocation is retried.
const REVOKE_RETRY_DELAY: Duration = Duration::from_secs(1);
/// The maximum number of revocations in flight. Many leases may expire at once, and writes must not queue behind them.
const MAX_REVOCATIONS: u32 = 32;

/// A lease's TTL, in seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LeaseTtl {
    /// The granted TTL.
    pub(crate) granted: i64,
    /// The remaining TTL.
    pub(crate) remaining: i64,
}

/// Requests a lease's TTL, optionally renewing it first. The response is `None` for an unknown lease.
#[derive(Message)]
#[rtype(result = "Result<Option<LeaseTtl>>")]
pub(crate) struct TimeToLive {
    pub(crate) lease: i64,
    pub(crate) renew: bool,
}

/// Requests the IDs of all leases, in order of expiry.
#[derive(Message)]
#[rtype(result = "Vec<i64>")]
pub(crate) struct ListLeases;

struct Deadline {
    grant_index: u64,
    ttl: i64,
    at: Instant,
    /// The earliest time to propose revocation; `None` while one is in flight.
    revoke_at: Option<Instant>,
}

pub(crate) struct Lessor {
    node: Node,
    /// The term in which the deadlines are valid; `None` while another member is the leader.
    term: Option<u64>,
    leases: imbl::OrdMap<i64, Lease>,
    deadlines: HashMap<i64, Deadline>,
    /// One permit per revocation in flight. It outlives a restart, as those revocations do.
    revocations: Arc<Semaphore>,
}

impl Lessor {
    pub(crate) fn start(node: Node) -> Address<Self> {
        let revocations = Arc::new(Semaphore::new(MAX_REVOCATIONS as usize));
        let create = move || Self {
            node: node.clone(),
            term: None,
            leases: imbl::OrdMap::new(),
            deadlines: HashMap::new(),
            revocations: revocations.clone(),
        };
        actor::spawn("lessor", create, Limits { mailbox: MAILBOX_CAPACITY, ..Limits::default() })
    }

    /// Catches up with changes of the state and of leadership.
    fn sync(&mut self) {
        let status = self.node.cluster_status();
        let term = status.is_leader.then_some(status.term);
        if term != self.term {
            self.term = term;
            self.deadlines.clear();
            self.leases = imbl::OrdMap::new();
        }
        let leases = &self.node.view().state.leases;
        if self.leases.ptr_eq(leases) {
            return;
        }
        self.leases = leases.clone();
        if term.is_none() {
            return;
        }
        self.deadlines
            .retain(|id, deadline| leases.get(id).is_some_and(|lease| lease.grant_index == deadline.grant_index));
        for (id, lease) in leases {
            self.deadlines.entry(*id).or_insert_with(|| {
                let at = Instant::now() + seconds(lease.ttl);
                Deadline { grant_index: lease.grant_index, ttl: lease.ttl, at, revoke_at: Some(at) }
            });
        }
    }

    /// Revokes expired leases. Unless one is about to expire, the next check waits for a change.
    fn check(&mut self, context: &mut Context<Self>) {
        let changed = self.node.next_change();
        self.sync();
        self.revoke_expired(context);
        let earliest = Instant::now() + EXPIRY_CHECK_INTERVAL;
        let expiry = self.deadlines.values().map(|deadline| deadline.at).min();
        let due = async move {
            match expiry {
                Some(expiry) => drop(tokio::time::timeout_at(expiry, changed).await),
                None => changed.await,
            }
            tokio::time::sleep_until(earliest).await;
        };
        context.spawn(due.into_actor(self).map(|(), lessor, context| lessor.check(context)));
    }

    fn revoke_expired(&mut self, context: &mut Context<Self>) {
        while let Ok(permit) = self.revocations.clone().try_acquire_owned()
            && let Some(revoke) = self.next_expired()
        {
            let node = self.node.clone();
            let proposal = tokio::spawn(async move {
                let _permit = permit;
                node.propose(Op::LeaseRevoke(revoke)).await.map(drop)
            });
            context.spawn(proposal.into_actor(self).map(move |result, lessor, context| {
                lessor.finish_revocation(&revoke, result.unwrap_or_else(|error| Err(error.into())));
                lessor.revoke_expired(context);
            }));
        }
    }

    /// Returns the earliest expired lease that awaits revocation, and marks it as in flight.
    fn next_expired(&mut self) -> Option<LeaseRevoke> {
        let now = Instant::now();
        let expired = self.deadlines.iter_mut().filter(|(_, deadline)| deadline.revoke_at.is_some_and(|at| at <= now));
        let (id, deadline) = expired.min_by_key(|(_, deadline)| deadline.at)?;
        deadline.revoke_at = None;
        Some(LeaseRevoke { id: *id, expired: true, granted: deadline.grant_index })
    }

    fn finish_revocation(&mut self, revoke: &LeaseRevoke, result: Result<()>) {
        match result {
            Ok(()) | Err(Error::LeaseNotFound) => {}
            Err(error) => {
                tracing::warn!(lease = revoke.id, %error, "failed to revoke an expired lease; retrying");
                if let Some(deadline) = self.deadlines.get_mut(&revoke.id).filter(|d| d.grant_index == revoke.granted) {
                    deadline.revoke_at = Some(Instant::now() + REVOKE_RETRY_DELAY);
                }
            }
        }
    }
}

impl Actor for Lessor {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Context<Self>) {
        // Wait for the previous instance's revocations, or this one could renew a lease that is about to be revoked.
        let drained = self.revocations.clone().acquire_many_owned(MAX_REVOCATIONS);
        context.wait(drained.into_actor(self).map(|_, _, _| ()));
        context.run_later(EXPIRY_CHECK_INTERVAL, Self::check);
    }
}

impl Handler<TimeToLive> for Lessor {
    type Result = Result<Option<LeaseTtl>>;

    fn handle(&mut self, TimeToLive { lease, renew }: TimeToLive, _: &mut Context<Self>) -> Self::Result {
        self.sync();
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
        Ok(Some(LeaseTtl { granted: deadline.ttl, remaining }))
    }
}

impl Handler<ListLeases> for Lessor {
    type Result = Vec<i64>;

    fn handle(&mut self, _: ListLeases, _: &mut Context<Self>) -> Vec<i64> {
        self.sync();
        let mut ids: Vec<i64> = self.leases.keys().copied().collect();
        ids.sort_by_key(|id| (self.deadlines.get(id).map(|deadline| deadline.at), *id));
        ids
    }
}

fn seconds(ttl: i64) -> Duration {
    Duration::from_secs(ttl.max(0) as u64)
}

#[cfg(test)]
mod tests {
    use trireme_proto::etcdserverpb::LeaseGrantRequest;
    use trireme_testkit::poll;

    use super::*;
    use crate::raft::single_member;

    #[tokio::test]
    async fn after_a_panic_leases_still_expire_and_never_early() {
        let dir = tempfile::tempdir().unwrap();
        let node = single_member(dir.path()).await;
        let granted_at = Instant::now();
        for (id, ttl) in [(1, 2), (2, 600)] {
            node.propose(Op::LeaseGrant(LeaseGrantRequest { id, ttl })).await.unwrap();
        }
        node.leases().await.unwrap();

        node.lessor().unwrap().inject_panic().await;

        poll::until_true("the short lease expires", || !node.view().state.leases.contains_key(&1)).await.unwrap();
        assert!(granted_at.elapsed() >= Duration::from_secs(2), "expired after {:?}", granted_at.elapsed());
        assert_eq!(node.leases().await.unwrap(), [2]);
        assert_eq!(node.lease_ttl(2, true).await.unwrap(), Some(LeaseTtl { granted: 600, remaining: 600 }));
        node.stop().await;
    }
}
