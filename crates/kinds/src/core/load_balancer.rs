//! Validates `status.loadBalancer`, of a Service or of an Ingress.

use serde_json::Value;
use trireme_machinery::field::ErrorList;
use trireme_machinery::names;

use crate::check::Node;
use crate::{cells, ip};

/// Follows upstream's `ValidateLoadBalancerStatus`.
pub(super) fn of_service(new: &Value, old: &Value, errors: &mut ErrorList) {
    let balancer = Node::of(new, "status").get("loadBalancer");
    if new["spec"]["type"] != "LoadBalancer" && !balancer.is_empty("ingress") {
        return balancer.forbidden("ingress", "may only be used when `spec.type` is 'LoadBalancer'", errors);
    }
    for point in balancer.list("ingress") {
        address(&point, old, errors);
        if point.is_empty("ip") {
            point.forbidden("ipMode", "may not be specified when `ip` is not set", errors);
        } else if point.has("ipMode") {
            point.one_of("ipMode", &["Proxy", "VIP"], errors);
        } else {
            point.required_as("ipMode", "must be specified when `ip` is set", errors);
        }
        hostname(&point, errors);
    }
}

/// Follows upstream's `ValidateIngressLoadBalancerStatus`.
pub(crate) fn of_ingress(new: &Value, old: &Value, errors: &mut ErrorList) {
    for point in Node::of(new, "status").get("loadBalancer").list("ingress") {
        address(&point, old, errors);
        hostname(&point, errors);
    }
}

/// An address that the old object already has is not validated again.
fn address(point: &Node<'_>, old: &Value, errors: &mut ErrorList) {
    let address = point.str("ip");
    if !address.is_empty() && cells::list(old, "status.loadBalancer.ingress").iter().all(|had| had["ip"] != address) {
        errors.extend(ip::address(&point.path.child("ip"), address));
    }
}

fn hostname(point: &Node<'_>, errors: &mut ErrorList) {
    if !point.is_empty("hostname") {
        point.named("hostname", names::is_dns1123_subdomain, errors);
    }
    if ip::parse(point.str("hostname")).is_some() {
        point.invalid("hostname", "must be a DNS name, not an IP address", errors);
    }
}

/// Warns about addresses that are not in canonical form.
pub(crate) fn warnings(object: &Value) -> Vec<String> {
    let points = Node::of(object, "status").get("loadBalancer").list("ingress");
    points.into_iter().filter_map(|point| ip::address_warning(&Node { value: &point.value["ip"], ..point })).collect()
}
