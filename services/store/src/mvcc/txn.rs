//! Validates transactions and applies them.
use std::collections::HashSet;
use std::sync::Arc;

use bytes::Bytes;
use trireme_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use trireme_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use trireme_proto::etcdserverpb::request_op::Request;
use trireme_proto::etcdserverpb::response_op::Response;
use trireme_proto::etcdserverpb::{
    Compare, DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse, RangeRequest, RequestOp, ResponseHeader,
    ResponseOp, TxnRequest, TxnResponse,
};

use super::write::WriteTxn;
use super::{Bounds, Change, State, Version};
use crate::error::{Error, Result};

/// The maximum number of operations in a transaction, including nested ones.
const MAX_OPS: usize = 128;

// === validation, before a request is proposed ===

/// Rejects an invalid range request.
pub(crate) fn check_range(request: &RangeRequest) -> Result<()> {
    if request.key.is_empty() {
        return Err(Error::EmptyKey);
    }
    let is_sort_valid =
        SortOrder::try_from(request.sort_order).is_ok() && SortTarget::try_from(request.sort_target).is_ok();
    if is_sort_valid { Ok(()) } else { Err(Error::InvalidSortOption) }
}

/// Rejects a put with contradictory options.
pub(crate) fn check_put(request: &PutRequest) -> Result<()> {
    if request.key.is_empty() {
        Err(Error::EmptyKey)
    } else if request.ignore_value && !request.value.is_empty() {
        Err(Error::ValueProvided)
    } else if request.ignore_lease && request.lease != 0 {
        Err(Error::LeaseProvided)
    } else {
        Ok(())
    }
}

/// Rejects a transaction that is too large, is malformed or modifies a key twice.
pub(crate) fn check_txn(request: &TxnRequest) -> Result<()> {
    check_ops(request, MAX_OPS)?;
    check_duplicates(&request.success)?;
    check_duplicates(&request.failure)?;
    Ok(())
}

fn check_ops(request: &TxnRequest, budget: usize) -> Result<()> {
    let ops = request.compare.len().max(request.success.len()).max(request.failure.len());
    let remaining = budget.checked_sub(ops).ok_or(Error::TooManyOps)?;
    if request.compare.iter().any(|c| c.key.is_empty()) {
        return Err(Error::EmptyKey);
    }
    request.success.iter().chain(&request.failure).try_for_each(|op| match &op.request {
        Some(Request::RequestRange(r)) => check_range(r),
        Some(Request::RequestPut(p)) => check_put(p),
        Some(Request::RequestDeleteRange(d)) if d.key.is_empty() => Err(Error::EmptyKey),
        Some(Request::RequestDeleteRange(_)) => Ok(()),
        Some(Request::RequestTxn(t)) => check_ops(t, remaining),
        None => Err(Error::KeyNotFound),
    })
}

/// Whether a transaction writes nothing on any path. A nested one counts as writing, as in etcd.
pub(crate) fn is_read_only(request: &TxnRequest) -> bool {
    let is_read = |op: &RequestOp| matches!(op.request, Some(Request::RequestRange(_)));
    request.success.iter().chain(&request.failure).all(is_read)
}

/// Whether a transaction contains a put, on any path.
pub(crate) fn has_put(request: &TxnRequest) -> bool {
    request.success.iter().chain(&request.failure).any(|op| match &op.request {
        Some(Request::RequestPut(_)) => true,
        Some(Request::RequestTxn(nested)) => has_put(nested),
        _ => false,
    })
}

/// The keys put and the ranges deleted by one branch, including its nested transactions.
#[derive(Default)]
struct WriteSet {
    puts: HashSet<Bytes>,
    deletes: Vec<Bounds>,
}

impl WriteSet {
    fn add_put(&mut self, key: &Bytes) -> Result<()> {
        let is_new = !self.deletes.iter().any(|d| d.contains(key)) && self.puts.insert(key.clone());
        if is_new { Ok(()) } else { Err(Error::DuplicateKey) }
    }
}

/// Rejects a key that is put twice, or put and deleted, on one path. As in etcd, open-ended deletes are not detected.
fn check_duplicates(ops: &[RequestOp]) -> Result<WriteSet> {
    let mut writes = WriteSet::default();
    for op in ops {
        if let Some(Request::RequestDeleteRange(d)) = &op.request
            && d.range_end.as_ref() != [0]
        {
            writes.deletes.push(Bounds::new(d.key.clone(), &d.range_end));
        }
    }
    for op in ops {
        if let Some(Request::RequestTxn(t)) = &op.request {
            let (success, failure) = (check_duplicates(&t.success)?, check_duplicates(&t.failure)?);
            for key in &success.puts {
                writes.add_put(key)?;
            }
            // Only one of the two branches runs, so they may share keys.
            for key in failure.puts.difference(&success.puts) {
                writes.add_put(key)?;
            }
            for key in failure.puts.intersection(&success.puts) {
                if writes.deletes.iter().any(|d| d.contains(key)) {
                    return Err(Error::DuplicateKey);
                }
            }
            writes.deletes.extend(success.deletes.into_iter().chain(failure.deletes));
        }
    }
    for op in ops {
        if let Some(Request::RequestPut(p)) = &op.request {
            writes.add_put(&p.key)?;
        }
    }
    Ok(writes)
}

// === applying ===

/// A transaction with its branches chosen, based on the state before its first write.
struct Plan<'a> {
    succeeded: bool,
    ops: Vec<Step<'a>>,
}

enum Step<'a> {
    Range(&'a RangeRequest),
    Put(&'a PutRequest),
    Delete(&'a DeleteRangeRequest),
    Nested(Plan<'a>),
}

impl Plan<'_> {
    fn has_range(&self) -> bool {
        self.ops.iter().any(|step| match step {
            Step::Range(_) => true,
            Step::Nested(nested) => nested.has_range(),
            Step::Put(_) | Step::Delete(_) => false,
        })
    }
}

fn header(revision: i64) -> Option<ResponseHeader> {
    Some(ResponseHeader { revision, ..Default::default() })
}

impl State {
    /// Applies a transaction atomically, and returns its response and any changes. An error leaves the state unchanged.
    pub(crate) fn txn(&mut self, request: &TxnRequest) -> Result<(TxnResponse, Option<Arc<[Change]>>)> {
        // Evaluate the comparisons to choose the operations, and reject invalid ones before anything is changed.
        let plan = self.plan(request);
        self.check_plan(&plan)?;

        // Only a range can still fail, so only a transaction with one needs a copy to roll back to. The copy is cheap,
        // because it shares the state's structure.
        let before = if plan.has_range() { Some(self.clone()) } else { None };

        let mut txn = WriteTxn::new(self);
        match txn.run(&plan) {
            Ok(response) => Ok((response, txn.finish())),
            Err(error) => {
                if let Some(before) = before {
                    *self = before;
                }
                Err(error)
            }
        }
    }

    /// Applies a single put.
    pub(crate) fn put(&mut self, request: &PutRequest) -> Result<(PutResponse, Option<Arc<[Change]>>)> {
        self.check_put(request)?;
        let mut txn = WriteTxn::new(self);
        let response = txn.run_put(request);
        Ok((response, txn.finish()))
    }

    /// Applies a single delete.
    pub(crate) fn delete_range(
        &mut self,
        request: &DeleteRangeRequest,
    ) -> (DeleteRangeResponse, Option<Arc<[Change]>>) {
        let mut txn = WriteTxn::new(self);
        let response = txn.run_delete(request);
        (response, txn.finish())
    }

    /// Removes a lease and all keys attached to it, in one revision.
    pub(crate) fn revoke(&mut self, id: i64) -> Result<Option<Arc<[Change]>>> {
        let lease = self.leases.remove(&id).ok_or(Error::LeaseNotFound)?;
        let mut txn = WriteTxn::new(self);
        for key in &lease.keys {
            if let Some(version) = txn.state().get(key).cloned() {
                txn.delete_one(&version, None);
            }
        }
        Ok(txn.finish())
    }

    /// Evaluates a transaction's comparisons, and those of nested ones, and returns the operations that they select.
    fn plan<'a>(&self, request: &'a TxnRequest) -> Plan<'a> {
        let succeeded = request.compare.iter().all(|compare| self.eval_compare(compare));
        let branch = if succeeded { &request.success } else { &request.failure };

        let steps = branch.iter().filter_map(|op| op.request.as_ref()).map(|op| match op {
            Request::RequestRange(range) => Step::Range(range),
            Request::RequestPut(put) => Step::Put(put),
            Request::RequestDeleteRange(delete) => Step::Delete(delete),
            Request::RequestTxn(nested) => Step::Nested(self.plan(nested)),
        });
        Plan { succeeded, ops: steps.collect() }
    }

    fn check_plan(&self, plan: &Plan<'_>) -> Result<()> {
        plan.ops.iter().try_for_each(|step| match step {
            Step::Range(r) if r.revision > self.revision => Err(Error::FutureRevision),
            Step::Range(r) if r.revision != 0 && r.revision < self.compact_revision => Err(Error::Compacted),
            Step::Put(p) => self.check_put(p),
            Step::Nested(nested) => self.check_plan(nested),
            Step::Range(_) | Step::Delete(_) => Ok(()),
        })
    }

    fn check_put(&self, request: &PutRequest) -> Result<()> {
        if request.lease != 0 && !self.leases.contains_key(&request.lease) {
            return Err(Error::LeaseNotFound);
        }
        let needs_key = request.ignore_value || request.ignore_lease;
        if needs_key && self.get(&request.key).is_none() { Err(Error::KeyNotFound) } else { Ok(()) }
    }

    /// Whether a comparison holds. It may name a range of keys, and must then hold for each of them.
    fn eval_compare(&self, compare: &Compare) -> bool {
        let bounds = Bounds::new(compare.key.clone(), &compare.range_end);
        let mut has_keys = false;
        let mut holds_for_all = true;
        self.for_each_live(&bounds, &mut |version| {
            has_keys = true;
            holds_for_all &= compare_version(compare, Some(version));
        });
        if has_keys {
            return holds_for_all;
        }

        // The numbers of a missing key count as zero, which is how a create requires that its key is absent. "No value"
        // cannot be expressed, so a comparison of the value always fails.
        compare.target() != CompareTarget::Value && compare_version(compare, None)
    }
}

fn compare_version(compare: &Compare, version: Option<&Version>) -> bool {
    let actual = |field: fn(&Version) -> i64| version.map_or(0, field);
    let expected = match &compare.target_union {
        Some(
            TargetUnion::Version(n)
            | TargetUnion::CreateRevision(n)
            | TargetUnion::ModRevision(n)
            | TargetUnion::Lease(n),
        ) => *n,
        Some(TargetUnion::Value(_)) | None => 0,
    };
    // A union variant that does not match the target counts as zero.
    let operand = |matches_target: bool| if matches_target { expected } else { 0 };
    let union = compare.target_union.as_ref();
    let Ok(target) = CompareTarget::try_from(compare.target) else { return compare_unknown_target(compare) };
    let order = match target {
        CompareTarget::Version => actual(|v| v.version).cmp(&operand(matches!(union, Some(TargetUnion::Version(_))))),
        CompareTarget::Create => {
            actual(|v| v.create_revision).cmp(&operand(matches!(union, Some(TargetUnion::CreateRevision(_)))))
        }
        CompareTarget::Mod => actual(|v| v.main).cmp(&operand(matches!(union, Some(TargetUnion::ModRevision(_))))),
        CompareTarget::Lease => actual(|v| v.lease).cmp(&operand(matches!(union, Some(TargetUnion::Lease(_))))),
        CompareTarget::Value => {
            let expected: &[u8] = if let Some(TargetUnion::Value(value)) = union { value } else { b"" };
            version.map_or_else(Bytes::new, |v| v.value.to_bytes())[..].cmp(expected)
        }
    };
    match CompareResult::try_from(compare.result) {
        Ok(CompareResult::Equal) => order.is_eq(),
        Ok(CompareResult::NotEqual) => order.is_ne(),
        Ok(CompareResult::Greater) => order.is_gt(),
        Ok(CompareResult::Less) => order.is_lt(),
        Err(_) => true,
    }
}

/// An unknown target compares as equal.
fn compare_unknown_target(compare: &Compare) -> bool {
    !matches!(
        CompareResult::try_from(compare.result),
        Ok(CompareResult::NotEqual | CompareResult::Greater | CompareResult::Less)
    )
}

impl WriteTxn<'_> {
    fn run(&mut self, plan: &Plan<'_>) -> Result<TxnResponse> {
        let mut responses = Vec::with_capacity(plan.ops.len());
        for step in &plan.ops {
            let response = match step {
                Step::Range(r) => Response::ResponseRange(self.state().range(r, Some(self.revision()))?),
                Step::Put(p) => Response::ResponsePut(self.run_put(p)),
                Step::Delete(d) => Response::ResponseDeleteRange(self.run_delete(d)),
                // A nested response has an empty header.
                Step::Nested(nested) => Response::ResponseTxn(TxnResponse { header: header(0), ..self.run(nested)? }),
            };
            responses.push(ResponseOp { response: Some(response) });
        }
        Ok(TxnResponse { header: header(self.revision()), succeeded: plan.succeeded, responses })
    }

    /// Applies one put of a transaction, with etcd's options.
    fn run_put(&mut self, request: &PutRequest) -> PutResponse {
        let before = self.state().get(&request.key).cloned();

        // A put may keep the key's value or its lease. `check_put` has made sure that the key exists in that case.
        let value = match &before {
            Some(before) if request.ignore_value => before.value.to_bytes(),
            None if request.ignore_value => Bytes::new(),
            _ => request.value.clone(),
        };
        let lease = if request.ignore_lease { before.as_ref().map_or(0, |before| before.lease) } else { request.lease };

        // The client may request the version that it replaces.
        let prev_kv = match &before {
            Some(before) if request.prev_kv => Some(before.to_key_value()),
            _ => None,
        };

        self.put(&request.key, before, value, lease, request.cause.as_ref());
        PutResponse { header: header(self.revision()), prev_kv }
    }

    fn run_delete(&mut self, request: &DeleteRangeRequest) -> DeleteRangeResponse {
        let bounds = Bounds::new(request.key.clone(), &request.range_end);
        let mut prev_kvs = Vec::new();
        if request.prev_kv {
            self.state().for_each_live(&bounds, &mut |version| prev_kvs.push(version.to_key_value()));
        }
        let deleted = self.delete(&bounds, request.cause.as_ref());
        DeleteRangeResponse { header: header(self.revision()), deleted, prev_kvs }
    }
}
