//! Decides whether a node has sent a heartbeat recently. No I/O.
//!
//! A heartbeat is a change of its Lease or status, timed by when this worker saw it, so that no other machine's clock
//! is trusted.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, NodeCondition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use tokio::time::Instant;

use crate::common::conditions;

/// The conditions that become Unknown with the node.
const REPORTED_CONDITIONS: [&str; 4] = ["Ready", "MemoryPressure", "DiskPressure", "PIDPressure"];

/// The heartbeats observed from a node.
#[derive(Debug, Clone)]
pub(super) struct Health {
    uid: String,
    status_heartbeat: Option<Timestamp>,
    is_renewed: Option<Timestamp>,
    last_heartbeat: Instant,
}

/// A node's current heartbeat timestamps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Heartbeats {
    /// `lastHeartbeatTime` of its Ready condition.
    pub(super) status_heartbeat: Option<Timestamp>,
    /// `renewTime` of its Lease.
    pub(super) lease_renew_time: Option<Timestamp>,
}

impl Heartbeats {
    pub(super) fn of(node: &Node, renew_time: Option<Timestamp>) -> Self {
        let ready = conditions::of_node(node, "Ready");
        Self {
            status_heartbeat: ready.and_then(|c| c.last_heartbeat_time.as_ref()).map(|t| t.0),
            lease_renew_time: renew_time,
        }
    }
}

impl Health {
    pub(super) fn new(uid: &str, heartbeats: Heartbeats, now: Instant) -> Self {
        Self {
            uid: uid.to_owned(),
            status_heartbeat: heartbeats.status_heartbeat,
            is_renewed: heartbeats.lease_renew_time,
            last_heartbeat: now,
        }
    }

    /// Whether this record belongs to the node with this UID, and not to an earlier one of the same name.
    pub(super) fn has_uid(&self, uid: &str) -> bool {
        self.uid == uid
    }

    /// Records the current timestamps, and returns the time since the last heartbeat.
    pub(super) fn observe(&mut self, heartbeats: Heartbeats, now: Instant) -> Duration {
        let is_renewed = heartbeats.lease_renew_time > self.is_renewed;
        if heartbeats.status_heartbeat != self.status_heartbeat || is_renewed {
            self.last_heartbeat = now;
        }
        self.status_heartbeat = heartbeats.status_heartbeat;
        self.is_renewed = heartbeats.lease_renew_time.or(self.is_renewed);
        now.saturating_duration_since(self.last_heartbeat)
    }

    /// Leaves this time out of the age of the last heartbeat.
    pub(super) fn skip(&mut self, skipped: Duration) {
        self.last_heartbeat += skipped;
    }

    /// Restarts the grace period, after a time in which no heartbeat could be observed.
    pub(super) fn restart_grace_period(&mut self, now: Instant) {
        self.last_heartbeat = now;
    }
}

/// A node's grace period, which is longer if it has never reported.
pub(super) fn grace_period(node: &Node, monitor: Duration, startup: Duration) -> Duration {
    if conditions::of_node(node, "Ready").is_some() { monitor } else { startup }
}

/// The conditions of an unresponsive node, or `None` if it has them already.
pub(super) fn unknown_conditions(node: &Node, now: Timestamp) -> Option<Vec<NodeCondition>> {
    let before = node.status.as_ref().and_then(|s| s.conditions.clone()).unwrap_or_default();
    let mut after = before.clone();
    for kind in REPORTED_CONDITIONS {
        match after.iter_mut().find(|c| c.type_ == kind) {
            None => after.push(NodeCondition {
                type_: kind.to_owned(),
                status: "Unknown".to_owned(),
                reason: Some("NodeStatusNeverUpdated".to_owned()),
                message: Some("Kubelet never posted node status.".to_owned()),
                last_heartbeat_time: node.metadata.creation_timestamp.clone(),
                last_transition_time: Some(Time(now)),
            }),
            Some(condition) if condition.status != "Unknown" => {
                condition.status = "Unknown".to_owned();
                condition.reason = Some("NodeStatusUnknown".to_owned());
                condition.message = Some("Kubelet stopped posting node status.".to_owned());
                condition.last_transition_time = Some(Time(now));
            }
            Some(_) => {}
        }
    }
    (after != before).then_some(after)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn at(second: i64) -> Option<Timestamp> {
        Timestamp::from_second(second).ok()
    }

    #[test]
    fn heartbeats_are_timed_from_their_observation() {
        let start = Instant::now();
        let after = |seconds| start + Duration::from_secs(seconds);
        let mut health = Health::new("u", Heartbeats { status_heartbeat: at(1), lease_renew_time: at(1) }, start);
        assert_eq!(
            health.observe(Heartbeats { status_heartbeat: at(1), lease_renew_time: at(1) }, after(30)),
            Duration::from_secs(30)
        );
        assert_eq!(
            health.observe(Heartbeats { status_heartbeat: at(1), lease_renew_time: at(5) }, after(31)),
            Duration::ZERO
        );
        assert_eq!(
            health.observe(Heartbeats { status_heartbeat: at(1), lease_renew_time: at(5) }, after(41)),
            Duration::from_secs(10)
        );
        // An older Lease, as after a restore, is not a heartbeat. A different status time is.
        assert_eq!(
            health.observe(Heartbeats { status_heartbeat: at(1), lease_renew_time: at(4) }, after(42)),
            Duration::from_secs(11)
        );
        assert_eq!(
            health.observe(Heartbeats { status_heartbeat: at(0), lease_renew_time: at(4) }, after(43)),
            Duration::ZERO
        );
    }

    #[test]
    fn an_unresponsive_node_is_unknown() {
        let node: Node = serde_json::from_value(json!({"metadata": {"name": "n"}, "status": {"conditions": [
            {"type": "Ready", "status": "True", "reason": "KubeletReady"},
            {"type": "NetworkUnavailable", "status": "False"},
        ]}}))
        .unwrap();
        let mut unresponsive = node.clone();
        let conditions = unknown_conditions(&node, Timestamp::UNIX_EPOCH).unwrap();
        let ready = conditions.iter().find(|c| c.type_ == "Ready").unwrap();
        assert_eq!((ready.status.as_str(), ready.reason.as_deref()), ("Unknown", Some("NodeStatusUnknown")));
        let memory = conditions.iter().find(|c| c.type_ == "MemoryPressure").unwrap();
        assert_eq!(memory.reason.as_deref(), Some("NodeStatusNeverUpdated"));
        assert_eq!(conditions.iter().find(|c| c.type_ == "NetworkUnavailable").unwrap().status, "False");
        unresponsive.status.as_mut().unwrap().conditions = Some(conditions);
        assert_eq!(unknown_conditions(&unresponsive, Timestamp::UNIX_EPOCH), None);
    }
}
