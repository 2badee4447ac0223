//! Transactions: every write of the API server is one.

use bytes::Bytes;
use tokio::time::Instant;
use trireme_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use trireme_proto::etcdserverpb::request_op::Request as Op;
use trireme_proto::etcdserverpb::response_op::Response as OpResponse;
use trireme_proto::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, ResponseOp, TxnRequest,
};
use trireme_proto::mvccpb::KeyValue;
use trireme_proto::resources::v1::Fence;
use trireme_proto::store::v1::{self as store, QUOTA_EXEMPT, QUOTA_RESERVE};
use trireme_telemetry::Cause;

use super::{Client, causes};
use crate::error::Error;

/// The store allows 128 operations in a transaction, and a few are needed for its guards and its author.
const MAX_BATCH_CHANGES: usize = 120;
/// A revision of this size still fits in a message of the bus.
const MAX_BATCH_BYTES: usize = 256 << 10;

/// A change of one key that was computed from a version of it.
#[derive(Debug, Clone)]
pub(crate) struct Change {
    /// The key.
    pub(crate) key: String,
    /// The revision of the version it was computed from, or 0 if there was none. `None` skips the comparison.
    pub(crate) expected_revision: Option<i64>,
    /// The new value; None deletes.
    pub(crate) value: Option<Bytes>,
    /// The store lease attached to the value; 0 for none.
    pub(crate) lease: i64,
    /// The cause of the change.
    pub(crate) cause: Option<Cause>,
}

impl Change {
    /// Whether it deletes a key that must not exist, and so is only a comparison.
    fn is_only_condition(&self) -> bool {
        self.value.is_none() && self.expected_revision == Some(0)
    }
}

/// A key that a transaction does not change, but requires to be unchanged.
#[derive(Debug, Clone)]
pub(crate) struct Guard {
    pub(crate) key: String,
    pub(crate) revision: i64,
}

/// Changes that are applied atomically.
#[derive(Debug, Clone, Default)]
pub(crate) struct Transaction {
    /// The changes; the first is the one the request is about.
    pub(crate) changes: Vec<Change>,
    /// The shard lease that the writer holds.
    pub(crate) fence: Option<Fence>,
    /// The key of that shard lease.
    pub(crate) fence_key: String,
    /// It may use the store's reserve, because space could not be freed without it.
    pub(crate) is_needed_to_free_space: bool,
    /// It may exceed the store's quota.
    pub(crate) is_exempt_from_quota: bool,
    /// A further condition.
    pub(crate) guard: Option<Guard>,
    /// The last Reset before the request.
    pub(crate) reset: Option<Guard>,
    /// The creation time, in Unix nanoseconds.
    time: i64,
}

/// The outcome of a transaction.
#[derive(Debug)]
pub(crate) enum Outcome {
    /// Written, at this revision.
    Written(i64),
    /// A comparison failed. Holds the index of the first such change, and its key's current value.
    Conflict {
        /// The index of the change.
        index: usize,
        /// The key's current value.
        current: Option<Box<KeyValue>>,
    },
    /// The guard's key has changed.
    GuardChanged {
        /// Its current value.
        current: Option<Box<KeyValue>>,
    },
    /// A reset of the cluster has begun since the request arrived.
    Overtaken,
    /// The writer no longer holds the shard lease at the epoch it specified.
    ShardLeaseLost {
        /// The lease's current revision; 0 if it was deleted.
        epoch: i64,
    },
}

// === impl Transaction ===

impl Transaction {
    /// A transaction of one change.
    pub(crate) fn new(change: Change) -> Self {
        Self::of(vec![change])
    }

    /// A transaction of several changes.
    pub(crate) fn of(changes: Vec<Change>) -> Self {
        let time = i64::try_from(jiff::Timestamp::now().as_nanosecond()).unwrap_or(i64::MAX);
        Self { changes, time, ..Self::default() }
    }

    /// Sends the transaction to the store, and commits it at most once, even if the client has to send it again.
    pub(crate) async fn run(&self, client: &Client, deadline: Instant) -> Result<Outcome, Error> {
        let request = self.request();
        let result = client.txn(&request, self.quota(), deadline).await?;

        let reply = result.response;
        let revision = reply.header.as_ref().map_or(0, |header| header.revision);
        if reply.succeeded {
            return Ok(Outcome::Written(revision));
        }

        // A comparison has failed, so the store has read every compared key instead: those of the changes first, and
        // then those of the fence and the guards.
        let mut reads = reply.responses.into_iter().map(value_read_by);
        let current: Vec<Option<KeyValue>> = reads.by_ref().take(self.compared_changes().count()).collect();

        // An earlier attempt got no response. If it was committed, the retry has failed only because of that.
        if result.retried {
            if let Some(revision) = self.find_lost_write(&current, revision) {
                return Ok(Outcome::Written(revision));
            }
            let lost_update = self.find_lost_update(&current, |key, revision| read_at(client, key, revision, deadline));
            if let Some(revision) = lost_update.await? {
                return Ok(Outcome::Written(revision));
            }
            // The created object may have been changed since. The caller recognizes its own by the uid.
            if let Some(existing) = self.find_lost_create(&current) {
                return Ok(Outcome::Conflict { index: 0, current: Some(Box::new(existing)) });
            }
        }

        self.explain_failure(current, reads)
    }

    /// How far the transaction may exceed the store's quota. A delete always may, since it frees space.
    fn quota(&self) -> Option<&'static str> {
        let is_delete = self.changes.first().is_some_and(|change| change.value.is_none());
        if is_delete || self.is_exempt_from_quota {
            Some(QUOTA_EXEMPT)
        } else if self.is_needed_to_free_space {
            Some(QUOTA_RESERVE)
        } else {
            None
        }
    }

    /// Finds the comparison that has failed. `current` has the values of the changes' keys, and `conditions` yields
    /// those of the fence, the guard and the reset, in that order, for each of them that the transaction has.
    fn explain_failure(
        &self,
        current: Vec<Option<KeyValue>>,
        mut conditions: impl Iterator<Item = Option<KeyValue>>,
    ) -> Result<Outcome, Error> {
        // The fence comes before any conflict, because a writer that has lost its shard lease must not retry.
        if let Some(fence) = &self.fence {
            let epoch = revision_of(conditions.next().flatten().as_ref());
            if epoch != fence.epoch {
                return Ok(Outcome::ShardLeaseLost { epoch });
            }
        }

        // The guard is the definition of a custom resource that is being created.
        if let Some(guard) = &self.guard {
            let value = conditions.next().flatten();
            if revision_of(value.as_ref()) != guard.revision {
                return Ok(Outcome::GuardChanged { current: value.map(Box::new) });
            }
        }

        // A test has begun to reset the cluster since the request arrived.
        if let Some(reset) = &self.reset
            && revision_of(conditions.next().flatten().as_ref()) != reset.revision
        {
            return Ok(Outcome::Overtaken);
        }

        // Another writer has changed, created or deleted one of the keys.
        for ((index, change), value) in self.compared_changes().zip(current) {
            if change.expected_revision != Some(revision_of(value.as_ref())) {
                return Ok(Outcome::Conflict { index, current: value.map(Box::new) });
            }
        }

        // The comparisons hold now but failed a moment ago. That would mean a version was restored, which etcd cannot
        // do.
        Err(Error::UnexplainedTxnFailure)
    }

    /// The changes that expect a revision, each with its index.
    fn compared_changes(&self) -> impl Iterator<Item = (usize, &Change)> {
        self.changes.iter().enumerate().filter(|(_, change)| change.expected_revision.is_some())
    }

    /// Returns the revision of this transaction's create or delete, if the compared keys already have the intended
    /// state. A created object has a uid that this server generated, so it cannot be another writer's.
    fn find_lost_write(&self, current: &[Option<KeyValue>], store_revision: i64) -> Option<i64> {
        let mut revision = None;
        for ((_, change), current) in self.compared_changes().zip(current) {
            match (&change.value, current) {
                (Some(intended), Some(kv)) if change.expected_revision == Some(0) && *intended == kv.value => {
                    revision = Some(kv.mod_revision);
                }
                (None, None) if change.is_only_condition() => {}
                (None, None) => revision = revision.or(Some(store_revision)),
                _ => return None,
            }
        }
        revision
    }

    /// Finds out whether an attempt whose response was lost has committed this transaction's update, and returns its
    /// revision if so. If that update were mistaken for another writer's, a patch would be applied twice.
    async fn find_lost_update<F>(
        &self,
        current: &[Option<KeyValue>],
        read_at: impl Fn(Bytes, i64) -> F,
    ) -> Result<Option<i64>, Error>
    where
        F: Future<Output = Result<Option<KeyValue>, Error>>,
    {
        let Some(change @ Change { expected_revision: Some(expected @ 1..), value: Some(intended), .. }) =
            self.changes.first()
        else {
            return Ok(None); // The transaction is not an update.
        };

        // Others may have written since, so walk back through the key's history to the version after the expected one.
        let mut version = current.first().cloned().flatten();
        let mut successor = None;
        while let Some(newer) = version
            && newer.mod_revision > *expected
        {
            version = read_at(newer.key.clone(), newer.mod_revision - 1).await?;
            successor = Some(newer);
        }
        let Some(successor) = successor.filter(|successor| successor.value == *intended) else {
            return Ok(None); // That version is another writer's, or there is none.
        };

        // The value does not identify the writer: two writers that increment the same version write the same value,
        // and only one may win. The cause does. A stock etcd stores no causes, so there the outcome stays unknown.
        let Some(cause) = successor.cause else {
            return Err(Error::StoreTimeout("cannot determine whether the write was applied".to_owned()));
        };
        if cause == self.cause(change) { Ok(Some(successor.mod_revision)) } else { Ok(None) }
    }

    fn cause(&self, change: &Change) -> store::Cause {
        causes::to_store(change.cause, self.fence.as_ref(), self.time)
    }

    /// Returns the existing version of the object that the first change creates. The caller can tell whether it created
    /// that object; if so, the shard lease was valid at the time, whatever has happened to it since.
    fn find_lost_create(&self, current: &[Option<KeyValue>]) -> Option<KeyValue> {
        let first = self.changes.first().filter(|change| change.expected_revision == Some(0) && change.value.is_some());
        first.and_then(|_| current.first().cloned().flatten())
    }

    /// Builds etcd's form of the transaction: if every comparison holds, apply the changes, and otherwise read the keys.
    fn request(&self) -> TxnRequest {
        let mut request = TxnRequest::default();

        // Each comparison has a read in the failure branch, in the same order, from which `run` learns which one failed.
        for (_, change) in self.compared_changes() {
            require_revision(&mut request, &change.key, change.expected_revision.unwrap_or_default());
        }
        // A writer holds its shard lease as long as the Lease has the revision at which it was acquired, its epoch.
        if let Some(fence) = &self.fence {
            require_revision(&mut request, &self.fence_key, fence.epoch);
        }
        for guard in self.guard.iter().chain(&self.reset) {
            require_revision(&mut request, &guard.key, guard.revision);
        }

        // The store keeps each change's cause with its revision, so that watchers can continue the trace.
        for change in self.changes.iter().filter(|change| !change.is_only_condition()) {
            let key = Bytes::copy_from_slice(change.key.as_bytes());
            let cause = Some(self.cause(change));
            let op = match &change.value {
                Some(value) => Op::RequestPut(PutRequest {
                    key,
                    value: value.clone(),
                    lease: change.lease,
                    cause,
                    ..PutRequest::default()
                }),
                None => Op::RequestDeleteRange(DeleteRangeRequest { key, cause, ..DeleteRangeRequest::default() }),
            };
            request.success.push(RequestOp { request: Some(op) });
        }
        request
    }
}

/// Splits changes into as few transactions as the store allows, in order.
pub(crate) fn batches(changes: Vec<Change>) -> Vec<Vec<Change>> {
    let mut batches: Vec<Vec<Change>> = Vec::new();
    let mut bytes = 0;
    for change in changes {
        let size = 3 * change.key.len() + change.value.as_ref().map_or(0, Bytes::len);
        bytes += size;
        match batches.last_mut().filter(|batch| batch.len() < MAX_BATCH_CHANGES && bytes <= MAX_BATCH_BYTES) {
            Some(batch) => batch.push(change),
            None => {
                batches.push(vec![change]);
                bytes = size;
            }
        }
    }
    batches
}

/// Makes a transaction conditional on a key's revision, and makes it read that key if any condition fails.
fn require_revision(request: &mut TxnRequest, key: &str, revision: i64) {
    request.compare.push(mod_revision_equals(key, revision));
    request.failure.push(range_op(key));
}

/// The value that a read of one key has found.
fn value_read_by(response: ResponseOp) -> Option<KeyValue> {
    match response.response {
        Some(OpResponse::ResponseRange(mut range)) => range.kvs.pop(),
        _ => None,
    }
}

/// The revision of a key's last change. As in a comparison, it is 0 if the key does not exist.
fn revision_of(value: Option<&KeyValue>) -> i64 {
    value.map_or(0, |kv| kv.mod_revision)
}

fn mod_revision_equals(key: &str, revision: i64) -> Compare {
    Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Mod.into(),
        key: Bytes::copy_from_slice(key.as_bytes()),
        target_union: Some(TargetUnion::ModRevision(revision)),
        ..Compare::default()
    }
}

fn range_op(key: &str) -> RequestOp {
    let range = RangeRequest { key: Bytes::copy_from_slice(key.as_bytes()), ..RangeRequest::default() };
    RequestOp { request: Some(Op::RequestRange(range)) }
}

/// Reads a key at a revision.
async fn read_at(client: &Client, key: Bytes, revision: i64, deadline: Instant) -> Result<Option<KeyValue>, Error> {
    let result = client.call(deadline, |mut member| {
        let request = RangeRequest { key: key.clone(), revision, ..RangeRequest::default() };
        async move { member.kv.range(request).await }
    });
    match result.await {
        Ok(mut result) => Ok(result.response.kvs.pop()),
        Err(Error::Compacted) => Err(Error::StoreTimeout(
            "cannot determine whether the write was applied: its revision was compacted".to_owned(),
        )),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(expected: i64, value: Option<&'static str>) -> Change {
        Change {
            key: "/registry/a".to_owned(),
            expected_revision: Some(expected),
            value: value.map(Bytes::from),
            lease: 0,
            cause: None,
        }
    }

    fn kv(value: &'static str, mod_revision: i64) -> Option<KeyValue> {
        let cause = Some(causes::to_store(None, None, 1));
        Some(KeyValue { value: value.into(), mod_revision, cause, ..KeyValue::default() })
    }

    #[test]
    fn recognizes_a_write_whose_response_was_lost() {
        assert_eq!(Transaction::new(change(0, Some("x"))).find_lost_write(&[kv("x", 7)], 9), Some(7));
        assert_eq!(Transaction::new(change(0, Some("x"))).find_lost_write(&[kv("y", 7)], 9), None);
        assert_eq!(Transaction::new(change(5, Some("x"))).find_lost_write(&[kv("x", 7)], 9), None);
        assert_eq!(Transaction::new(change(5, None)).find_lost_write(&[None], 9), Some(9));
    }

    #[test]
    fn lost_create_returns_the_existing_object() {
        assert_eq!(Transaction::new(change(0, Some("x"))).find_lost_create(&[kv("y", 7)]), kv("y", 7));
        assert_eq!(Transaction::new(change(0, Some("x"))).find_lost_create(&[None]), None);
        assert_eq!(Transaction::new(change(5, Some("x"))).find_lost_create(&[kv("y", 7)]), None);
    }

    #[test]
    fn fence_adds_a_comparison() {
        let fence = Fence { epoch: 12, claim: "c".to_owned(), ..Fence::default() };
        let mut txn = Transaction::new(change(0, Some("x")));
        txn.fence = Some(fence);
        txn.fence_key = "/registry/leases/kube-system/c".to_owned();
        let request = txn.request();
        assert_eq!(request.compare.len(), 2);
        assert_eq!(request.compare[1].target_union, Some(TargetUnion::ModRevision(12)));
        assert_eq!(request.failure.len(), 2);
    }

    #[tokio::test]
    async fn finds_a_lost_update_in_the_history() {
        let history = [kv("old", 5), kv("x", 7), kv("y", 8), kv("z", 11)];
        let read = |_, at| std::future::ready(Ok(history.iter().flatten().rfind(|kv| kv.mod_revision <= at).cloned()));
        for (value, time, expected) in [("x", 1, Some(7)), ("x", 2, None), ("y", 1, None), ("other", 1, None)] {
            let update = Transaction { time, ..Transaction::new(change(5, Some(value))) };
            assert_eq!(update.find_lost_update(&history[3..], read).await.unwrap(), expected, "{value} at {time}");
        }
        let from_etcd = [kv("x", 7).map(|kv| KeyValue { cause: None, ..kv })];
        assert!(Transaction::new(change(5, Some("x"))).find_lost_update(&from_etcd, read).await.is_err());
    }
}
