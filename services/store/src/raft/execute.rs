//! Applies one command to the state.
use std::sync::Arc;

use bytes::Bytes;
use imbl::OrdSet;
use prost::Message as _;
use trireme_proto::etcdserverpb::alarm_request::AlarmAction;
use trireme_proto::etcdserverpb::request_op::Request;
use trireme_proto::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmResponse, AlarmType, LeaseGrantRequest, LeaseGrantResponse, PutRequest, TxnRequest,
};
use trireme_proto::raft::v1 as pb;
use trireme_proto::raft::v1::command::Op;
use trireme_proto::raft::v1::reply::Answer;

use crate::error::{Error, Result};
use crate::mvcc::{self, Change, Lease, State};

type Changes = Option<Arc<[Change]>>;

/// Decodes a command. A value that makes up most of it shares its allocation, so that the state need not copy it
/// unless it is compressed. Smaller values are copied, since they would keep the rest alive after the log is purged.
pub(super) fn decode(encoded: &Bytes) -> Result<pb::Command, prost::DecodeError> {
    let mut command = pb::Command::decode(encoded.clone())?;
    let mut copy_if_small = |put: &mut PutRequest| {
        if put.value.len() < encoded.len() / 4 * 3 {
            put.value = Bytes::copy_from_slice(&put.value);
        }
    };
    match &mut command.op {
        Some(Op::Put(put)) => copy_if_small(put),
        Some(Op::Txn(txn)) => for_each_put(txn, &mut copy_if_small),
        _ => {}
    }
    Ok(command)
}

fn for_each_put(txn: &mut TxnRequest, visit: &mut impl FnMut(&mut PutRequest)) {
    for op in txn.success.iter_mut().chain(&mut txn.failure) {
        match &mut op.request {
            Some(Request::RequestPut(put)) => visit(put),
            Some(Request::RequestTxn(nested)) => for_each_put(nested, visit),
            _ => {}
        }
    }
}

/// Applies the command at `index`. An error changes nothing, and is the same on every member.
pub(super) fn execute(state: &mut State, command: pb::Command, index: u64) -> Result<(pb::Reply, Changes)> {
    let op = command.op.ok_or_else(|| Error::Corrupt("empty command".into()))?;
    check_alarms(state, &op)?;
    let (result, changes) = match op {
        Op::Txn(txn) => {
            let (response, changes) = state.txn(&txn)?;
            (Some(Answer::Txn(response)), changes)
        }
        Op::Put(put) => {
            let (response, changes) = state.put(&put)?;
            (Some(Answer::Put(response)), changes)
        }
        Op::DeleteRange(delete) => {
            let (response, changes) = state.delete_range(&delete);
            (Some(Answer::DeleteRange(response)), changes)
        }
        Op::Compact(compact) => {
            state.compact(compact.revision)?;
            (None, None)
        }
        Op::LeaseGrant(grant) => (Some(Answer::LeaseGrant(grant_lease(state, &grant, index)?)), None),
        Op::LeaseRevoke(revoke) => {
            let is_same_grant = |lease: &Lease| !revoke.expired || lease.grant_index == revoke.granted;
            if !state.leases.get(&revoke.id).is_some_and(is_same_grant) {
                return Err(Error::LeaseNotFound);
            }
            (None, state.revoke(revoke.id)?)
        }
        Op::Alarm(alarm) => (Some(Answer::Alarm(set_alarm(state, &alarm))), None),
        Op::Founding(init) => {
            // Two leaders may each have proposed one; the first wins.
            if state.incarnation.is_empty() {
                state.incarnation = init.incarnation.into();
            }
            (None, None)
        }
    };
    Ok((pb::Reply { error: 0, revision: state.revision, answer: result }, changes))
}

fn check_alarms(state: &State, op: &Op) -> Result<()> {
    let is_raised = |kind: AlarmType| state.alarms.iter().any(|(_, k)| *k == kind as i32);
    if state.alarms.is_empty() || matches!(op, Op::Alarm(_)) {
        return Ok(());
    }
    if is_raised(AlarmType::Corrupt) {
        return Err(Error::CorruptCluster);
    }
    let needs_space = match op {
        Op::Put(_) | Op::LeaseGrant(_) => true,
        Op::Txn(txn) => mvcc::has_put(txn),
        _ => false,
    };
    if needs_space && is_raised(AlarmType::Nospace) { Err(Error::NoSpace) } else { Ok(()) }
}

fn grant_lease(state: &mut State, grant: &LeaseGrantRequest, index: u64) -> Result<LeaseGrantResponse> {
    if state.leases.contains_key(&grant.id) {
        return Err(Error::LeaseExists);
    }
    state.leases.insert(grant.id, Lease { ttl: grant.ttl, grant_index: index, keys: OrdSet::new() });
    Ok(LeaseGrantResponse { header: None, id: grant.id, ttl: grant.ttl, error: String::new() })
}

fn set_alarm(state: &mut State, request: &AlarmRequest) -> AlarmResponse {
    let alarm = (request.member_id, request.alarm);
    let is_affected = match request.action() {
        AlarmAction::Get => false,
        AlarmAction::Activate => {
            state.alarms.insert(alarm);
            true
        }
        AlarmAction::Deactivate => state.alarms.remove(&alarm).is_some(),
    };
    let alarms = is_affected.then_some(AlarmMember { member_id: alarm.0, alarm: alarm.1 });
    AlarmResponse { header: None, alarms: alarms.into_iter().collect() }
}

#[cfg(test)]
mod tests {
    use trireme_proto::etcdserverpb::RequestOp;

    use super::*;

    #[test]
    fn only_a_large_value_shares_the_memory_of_its_command() {
        let put = |key: &'static str, size| {
            let put = PutRequest { key: key.into(), value: vec![1; size].into(), ..Default::default() };
            RequestOp { request: Some(Request::RequestPut(put)) }
        };
        let txn = TxnRequest { success: vec![put("large", 1000), put("small", 10)], ..Default::default() };
        let encoded = Bytes::from(pb::Command { op: Some(Op::Txn(txn)) }.encode_to_vec());
        let mut state = State::default();
        execute(&mut state, decode(&encoded).unwrap(), 1).unwrap();
        let shares = |key: &[u8]| encoded.as_ptr_range().contains(&state.get(key).unwrap().value.to_bytes().as_ptr());
        assert!(shares(b"large") && !shares(b"small"));
    }
}
