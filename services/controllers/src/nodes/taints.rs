//! Maps a node's conditions to taints. No I/O.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Taint};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::common::conditions;
use crate::common::taint::{NO_EXECUTE, NO_SCHEDULE};

pub(super) const NOT_READY: &str = "node.kubernetes.io/not-ready";
pub(super) const UNREACHABLE: &str = "node.kubernetes.io/unreachable";
const UNSCHEDULABLE: &str = "node.kubernetes.io/unschedulable";
/// (condition, its status, taint)
const BY_CONDITION: [(&str, &str, &str); 6] = [
    ("Ready", "False", NOT_READY),
    ("Ready", "Unknown", UNREACHABLE),
    ("MemoryPressure", "True", "node.kubernetes.io/memory-pressure"),
    ("DiskPressure", "True", "node.kubernetes.io/disk-pressure"),
    ("NetworkUnavailable", "True", "node.kubernetes.io/network-unavailable"),
    ("PIDPressure", "True", "node.kubernetes.io/pid-pressure"),
];

/// Whether a node's NoExecute taint may be set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum EvictionDecision {
    /// The taint for its Ready condition may be added.
    Allowed,
    /// An existing taint may change, but none may be added.
    Deferred,
    /// The taint is removed: all nodes appear down, so the fault is probably in the control plane.
    Suspended,
}

fn ready_status(node: &Node) -> &str {
    conditions::of_node(node, "Ready").map_or("", |c| c.status.as_str())
}

/// The NoExecute taint for the node's Ready condition.
pub(super) fn eviction_taint(node: &Node) -> Option<&'static str> {
    match ready_status(node) {
        "False" => Some(NOT_READY),
        "Unknown" => Some(UNREACHABLE),
        _ => None,
    }
}

/// Whether the node already has either NoExecute taint.
pub(super) fn has_eviction_taint(node: &Node) -> bool {
    taints_of(node).iter().any(|t| t.effect == NO_EXECUTE && matches!(t.key.as_str(), NOT_READY | UNREACHABLE))
}

fn taints_of(node: &Node) -> Vec<Taint> {
    node.spec.as_ref().and_then(|s| s.taints.clone()).unwrap_or_default()
}

fn is_managed(taint: &Taint) -> bool {
    let key = taint.key.as_str();
    match taint.effect.as_str() {
        NO_SCHEDULE => key == UNSCHEDULABLE || BY_CONDITION.iter().any(|(_, _, t)| *t == key),
        NO_EXECUTE => matches!(key, NOT_READY | UNREACHABLE),
        _ => false,
    }
}

/// The node's new taints, or `None` if they are unchanged.
pub(super) fn plan(node: &Node, eviction: EvictionDecision, now: Timestamp) -> Option<Vec<Taint>> {
    let before = taints_of(node);
    let mut desired: Vec<(&str, &str)> = Vec::new();
    for (kind, status, taint) in BY_CONDITION {
        if conditions::of_node(node, kind).is_some_and(|c| c.status == status) {
            desired.push((taint, NO_SCHEDULE));
        }
    }
    if node.spec.as_ref().and_then(|s| s.unschedulable).unwrap_or(false) {
        desired.push((UNSCHEDULABLE, NO_SCHEDULE));
    }
    let can_evict = match eviction {
        EvictionDecision::Allowed => true,
        EvictionDecision::Deferred => has_eviction_taint(node),
        EvictionDecision::Suspended => false,
    };
    // A node keeps its not-ready taint until its first report.
    let unreported = conditions::of_node(node, "Ready").is_none();
    if let Some(taint) = eviction_taint(node).filter(|_| can_evict) {
        desired.push((taint, NO_EXECUTE));
    }
    let is_desired = |t: &Taint| desired.iter().any(|(key, effect)| *key == t.key && *effect == t.effect);
    let mut after: Vec<Taint> = before
        .iter()
        .filter(|t| !is_managed(t) || is_desired(t) || (unreported && t.key == NOT_READY))
        .cloned()
        .collect();
    for (key, effect) in desired {
        if !after.iter().any(|t| t.key == key && t.effect == effect) {
            after.push(Taint {
                key: key.to_owned(),
                effect: effect.to_owned(),
                value: None,
                time_added: Some(Time(now)),
            });
        }
    }
    (after != before).then_some(after)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn node(ready: &str, taints: Value) -> Node {
        serde_json::from_value(json!({"metadata": {"name": "n"}, "spec": {"taints": taints},
            "status": {"conditions": [{"type": "Ready", "status": ready}]}}))
        .unwrap()
    }

    fn keys(taints: &[Taint]) -> Vec<String> {
        taints.iter().map(|t| format!("{}:{}", t.key, t.effect)).collect()
    }

    fn run(node: &Node, eviction: EvictionDecision) -> Option<Vec<String>> {
        plan(node, eviction, Timestamp::UNIX_EPOCH).map(|t| keys(&t))
    }

    #[test]
    fn a_node_that_is_not_ready_gets_both_taints() {
        let custom = json!([{"key": "situation", "effect": "NoSchedule"}]);
        let down = node("False", custom.clone());
        let expected = [
            "situation:NoSchedule",
            "node.kubernetes.io/not-ready:NoSchedule",
            "node.kubernetes.io/not-ready:NoExecute",
        ];
        assert_eq!(run(&down, EvictionDecision::Allowed).unwrap(), expected);
        assert_eq!(run(&down, EvictionDecision::Deferred).unwrap(), expected[..2]);
        assert_eq!(run(&node("True", custom), EvictionDecision::Allowed), None);
    }

    #[test]
    fn unknown_replaces_not_ready_at_once() {
        let tainted = json!([{"key": NOT_READY, "effect": "NoSchedule"}, {"key": NOT_READY, "effect": "NoExecute"}]);
        let expected = ["node.kubernetes.io/unreachable:NoSchedule", "node.kubernetes.io/unreachable:NoExecute"];
        assert_eq!(run(&node("Unknown", tainted.clone()), EvictionDecision::Deferred).unwrap(), expected);
        assert_eq!(run(&node("True", tainted), EvictionDecision::Deferred).unwrap(), Vec::<String>::new());
    }

    #[test]
    fn a_full_disruption_suspends_evictions() {
        let tainted =
            json!([{"key": UNREACHABLE, "effect": "NoSchedule"}, {"key": UNREACHABLE, "effect": "NoExecute"}]);
        assert_eq!(
            run(&node("Unknown", tainted), EvictionDecision::Suspended).unwrap(),
            ["node.kubernetes.io/unreachable:NoSchedule"]
        );
    }

    #[test]
    fn cordon_and_pressure_add_no_schedule_taints() {
        let node: Node = serde_json::from_value(json!({"metadata": {}, "spec": {"unschedulable": true},
            "status": {"conditions": [{"type": "Ready", "status": "True"}, {"type": "MemoryPressure", "status": "True"}]}}))
        .unwrap();
        assert_eq!(
            run(&node, EvictionDecision::Allowed).unwrap(),
            ["node.kubernetes.io/memory-pressure:NoSchedule", "node.kubernetes.io/unschedulable:NoSchedule"]
        );
    }

    #[test]
    fn unreported_node_keeps_its_not_ready_taint() {
        let node: Node = serde_json::from_value(json!({"metadata": {},
            "spec": {"taints": [{"key": NOT_READY, "effect": "NoSchedule"}]}}))
        .unwrap();
        assert_eq!(run(&node, EvictionDecision::Allowed), None);
    }
}
