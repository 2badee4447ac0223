//! Computes a Node's route and its NetworkUnavailable condition.

use k8s_openapi::api::core::v1::{Node, NodeCondition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use trireme_machinery::cidr::Cidr;

use crate::objects::NodeExt as _;
use crate::provider::Route;

const CONDITION: &str = "NetworkUnavailable";

/// A Node can choose its Pod CIDR when it registers. One outside the cluster's range would divert unrelated traffic.
pub(super) fn route(node: &Node, cluster_cidr: Cidr) -> Option<Route> {
    let spec = node.spec.as_ref()?;
    let destination: Cidr = spec.pod_cidrs.iter().flatten().chain(&spec.pod_cidr).find_map(|cidr| cidr.parse().ok())?;
    let gateway = node.internal_ip()?;
    cluster_cidr.contains(destination).then_some(Route { destination, gateway })
}

/// The condition to write, unless the Node has it.
pub(super) fn condition(node: &Node, has_route: bool, now: Timestamp) -> Option<NodeCondition> {
    let (status, reason, message) = match has_route {
        true => ("False", "RouteCreated", "RouteController created a route"),
        false => ("True", "NoRouteCreated", "RouteController failed to create a route"),
    };
    let current = node.condition(CONDITION);
    if current.is_some_and(|current| current.status == status && current.reason.as_deref() == Some(reason)) {
        return None;
    }
    Some(NodeCondition {
        type_: CONDITION.to_owned(),
        status: status.to_owned(),
        reason: Some(reason.to_owned()),
        message: Some(message.to_owned()),
        last_heartbeat_time: Some(Time(now)),
        last_transition_time: Some(Time(now)),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::from_json;

    #[test]
    fn only_a_pod_cidr_within_the_cluster_is_routed() {
        let route_for = |cidrs: &[&str]| {
            let status = json!({"addresses": [{"type": "InternalIP", "address": "10.0.0.2"}]});
            let node = from_json(&json!({"spec": {"podCIDRs": cidrs}, "status": status}));
            route(&node, "10.244.0.0/16".parse().unwrap())
        };
        let expected = Route { destination: "10.244.1.0/24".parse().unwrap(), gateway: [10, 0, 0, 2].into() };
        assert_eq!(route_for(&["fd00::/64", "10.244.1.0/24"]), Some(expected));
        assert_eq!(route_for(&["0.0.0.0/0"]), None);
        assert_eq!(route_for(&[]), None);
    }

    #[test]
    fn the_condition_is_written_when_it_changes() {
        let now = Timestamp::UNIX_EPOCH;
        let created = condition(&Node::default(), true, now).unwrap();
        assert_eq!((created.status.as_str(), created.reason.as_deref()), ("False", Some("RouteCreated")));
        let node = from_json(&json!({"status": {"conditions": [created]}}));
        assert_eq!(condition(&node, true, now), None);
        assert_eq!(condition(&node, false, now).unwrap().reason.as_deref(), Some("NoRouteCreated"));
    }
}
