//! Diagnoses a Service: its selector, Pods, EndpointSlices and NetworkPolicies, the nodes' rules, and its DNS name.

mod endpoints;
mod load_balancer;
mod network_policy;
mod programmed;

use crate::answer::Answer;
use crate::facts::Facts;
use crate::object::Object;

type Rule = fn(&Facts, &Object) -> Option<Answer>;

/// The steps in their order. An address from outside does not wait for endpoints, so it comes first.
const STEPS: [Rule; 7] = [
    load_balancer::pending,
    endpoints::selected,
    endpoints::published,
    network_policy::blocked,
    programmed::proxies,
    programmed::names,
    load_balancer::port_error,
];

/// What keeps the Service from being reached.
pub(crate) fn answer(facts: &Facts, service: &Object) -> Option<Answer> {
    if service.text("/spec/type") == "ExternalName" {
        return programmed::names(facts, service);
    }
    STEPS.iter().find_map(|step| step(facts, service))
}

/// What keeps a client that connects to the Pods directly, as an ingress controller does, from finding one.
pub(crate) fn behind(facts: &Facts, service: &Object) -> Option<Answer> {
    if service.text("/spec/type") == "ExternalName" {
        return None;
    }
    endpoints::selected(facts, service).or_else(|| endpoints::published(facts, service))
}

/// What could still make connections to a healthy Service fail.
pub(crate) fn hints(facts: &Facts, service: &Object) -> Vec<String> {
    [network_policy::hint, endpoints::undeclared_port, load_balancer::source_ranges]
        .iter()
        .filter_map(|hint| hint(facts, service))
        .collect()
}
