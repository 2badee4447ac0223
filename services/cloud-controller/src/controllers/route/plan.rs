//! Computes a Node's route and its NetworkUnavailable condition.

use ipnet::IpNet;
use k8s_openapi::api::core::v1::{Node, NodeCondition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;

use crate::objects::NodeExt as _;
use crate::provider::Route;

const CONDITION: &str = "NetworkUnavailable";

/// A route for each of the cluster's ranges. A Node can choose its Pod CIDRs when it registers, and one outside these
/// ranges would divert unrelated traffic.
pub(super) fn routes(node: &Node, cluster_cidrs: &[IpNet]) -> Vec<Route> {
    let route = |cluster_cidr: &IpNet| {
        let spec = node.spec.as_ref()?;
        let mut cidrs = spec.pod_cidrs.iter().flatten().chain(&spec.pod_cidr).filter_map(|cidr| cidr.parse().ok());
        let destination = cidrs.find(|cidr: &IpNet| cluster_cidr.contains(cidr))?.trunc();
        Some(Route { destination, gateway: node.internal_ip_for(destination)? })
    };
    cluster_cidrs.iter().filter_map(route).collect()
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
            let addresses =
                ["10.0.0.2", "2001:db8::2"].map(|address| json!({"type": "InternalIP", "address": address}));
            let node = from_json(&json!({"spec": {"podCIDRs": cidrs}, "status": {"addresses": addresses}}));
            let routes = routes(&node, &["10.244.0.0/16", "fd00::/56"].map(|cidr| cidr.parse().unwrap()));
            Vec::from_iter(routes.iter().map(|route| format!("{} via {}", route.destination, route.gateway)))
        };
        assert_eq!(
            route_for(&["fd00::/64", "10.244.1.0/24"]),
            ["10.244.1.0/24 via 10.0.0.2", "fd00::/64 via 2001:db8::2"]
        );
        assert!(route_for(&["0.0.0.0/0", "::/0"]).is_empty() && route_for(&[]).is_empty());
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
