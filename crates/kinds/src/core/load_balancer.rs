//! Validates `status.loadBalancer`, of a Service or of an Ingress.

use serde_json::Value;
use trireme_machinery::field::ErrorList;
use trireme_machinery::names;

use crate::check::JsonField;
use crate::{ip, json};

/// Follows upstream's `ValidateLoadBalancerStatus`.
pub(super) fn validate_service(new: &Value, old: &Value, errors: &mut ErrorList) {
    let balancer = JsonField::field(new, "status").get("loadBalancer");
    if new["spec"]["type"] != "LoadBalancer" && !balancer.is_empty("ingress") {
        return balancer.forbidden("ingress", "may only be used when `spec.type` is 'LoadBalancer'", errors);
    }
    for ingress in balancer.list("ingress") {
        validate_ip(&ingress, old, errors);
        if ingress.is_empty("ip") {
            ingress.forbidden("ipMode", "may not be specified when `ip` is not set", errors);
        } else if ingress.has("ipMode") {
            ingress.one_of("ipMode", &["Proxy", "VIP"], errors);
        } else {
            ingress.required_with_detail("ipMode", "must be specified when `ip` is set", errors);
        }
        validate_hostname(&ingress, errors);
    }
}

/// Follows upstream's `ValidateIngressLoadBalancerStatus`.
pub(crate) fn validate_ingress(new: &Value, old: &Value, errors: &mut ErrorList) {
    for ingress in JsonField::field(new, "status").get("loadBalancer").list("ingress") {
        validate_ip(&ingress, old, errors);
        validate_hostname(&ingress, errors);
    }
}

/// An address that the old object already has is not validated again.
fn validate_ip(ingress: &JsonField<'_>, old: &Value, errors: &mut ErrorList) {
    let address = ingress.str("ip");
    if !address.is_empty()
        && json::list(old, "status.loadBalancer.ingress").iter().all(|previous| previous["ip"] != address)
    {
        errors.extend(ip::validate_address(&ingress.path.child("ip"), address));
    }
}

fn validate_hostname(ingress: &JsonField<'_>, errors: &mut ErrorList) {
    if !ingress.is_empty("hostname") {
        ingress.validate_name("hostname", names::is_dns1123_subdomain, errors);
    }
    if ip::parse(ingress.str("hostname")).is_some() {
        ingress.invalid("hostname", "must be a DNS name, not an IP address", errors);
    }
}

/// Warns about addresses that are not in canonical form.
pub(crate) fn warnings(object: &Value) -> Vec<String> {
    let ingresses = JsonField::field(object, "status").get("loadBalancer").list("ingress");
    ingresses
        .into_iter()
        .filter_map(|ingress| ip::address_warning(&JsonField { value: &ingress.value["ip"], ..ingress }))
        .collect()
}
