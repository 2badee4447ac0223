//! A Service: from its selector over Pods and EndpointSlices to the rules on the nodes and the name in the DNS.

mod endpoints;
mod load_balancer;
mod programmed;

use crate::answer::Answer;
use crate::facts::Facts;
use crate::object::Object;

type Rule = fn(&Facts, &Object) -> Option<Answer>;

/// The steps in their order. An address from outside does not wait for endpoints, so it comes first.
const STEPS: [Rule; 6] = [
    load_balancer::pending,
    endpoints::selected,
    endpoints::sliced,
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
    endpoints::selected(facts, service).or_else(|| endpoints::sliced(facts, service))
}

/// What may be odd about one with which nothing is wrong.
pub(crate) fn hint(facts: &Facts, service: &Object) -> Option<String> {
    endpoints::odd_port(facts, service)
}
