//! The limit on the size of the data.
//!
//! etcd raises a replicated NOSPACE alarm, which rejects every put until an operator clears it. Here each member checks
//! a write before proposing it, so writes resume as soon as there is space, and those that free space can be admitted.

use std::time::Duration;

use trireme_proto::etcdserverpb::alarm_request::AlarmAction;
use trireme_proto::etcdserverpb::{AlarmRequest, AlarmType};
use trireme_proto::raft::v1::command::Op;
use trireme_proto::store::v1::{QUOTA_EXEMPT, QUOTA_RESERVE};

use crate::raft::Node;

/// The reserve is an eighth of the quota, and at least this many bytes.
const MIN_RESERVE: usize = 16 << 20;
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The size of the data above which a write that requests this `exemption` is rejected.
pub(crate) fn limit(quota: usize, exemption: &str) -> usize {
    match exemption {
        QUOTA_EXEMPT => usize::MAX,
        QUOTA_RESERVE => quota.saturating_add(MIN_RESERVE.max(quota / 8)),
        _ => quota,
    }
}

/// The raised alarms, as member and kind. They include this member's NOSPACE while its data exceeds the quota.
pub(crate) fn alarms(node: &Node, quota: usize) -> imbl::OrdSet<(u64, i32)> {
    let state = &node.view().state;
    let exceeded = (state.size() > quota).then(|| (node.id(), AlarmType::Nospace as i32));
    state.alarms.iter().copied().chain(exceeded).collect()
}

/// Whether ordinary writes are rejected for lack of space.
pub(crate) fn is_exceeded(node: &Node, quota: usize) -> bool {
    alarms(node, quota).iter().any(|(_, kind)| *kind == AlarmType::Nospace as i32)
}

/// Clears the stored NOSPACE alarms with which a member starts. Earlier releases raised them, and never cleared them.
pub(crate) async fn clear_stored_alarms(node: Node) {
    // The alarm may be in a part of the log that is not applied yet.
    while node.read_index().await.is_err() {
        tokio::time::sleep(RETRY_DELAY).await;
    }
    let alarms = node.view().state.alarms.clone();
    for (member_id, alarm) in alarms.into_iter().filter(|(_, kind)| *kind == AlarmType::Nospace as i32) {
        let request = AlarmRequest { action: AlarmAction::Deactivate as i32, member_id, alarm };
        while node.propose(Op::Alarm(request)).await.is_err() {
            tokio::time::sleep(RETRY_DELAY).await;
        }
        tracing::info!(member_id, "cleared a stored NOSPACE alarm");
    }
}
