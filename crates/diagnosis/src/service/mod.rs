//! A Service: from its selector over Pods and EndpointSlices to the rules on the nodes and the name in the DNS.

mod endpoints;
mod programmed;

use crate::answer::{Answer, Component};
use crate::facts::Facts;
use crate::object::Object;

type Rule = fn(&Facts, &Object) -> Option<Answer>;

/// The steps in their order. An address from outside does not wait for endpoints, so it comes first.
const STEPS: [Rule; 5] = [balancer, endpoints::selected, endpoints::sliced, programmed::proxies, programmed::names];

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

/// It waits for an address from the cloud.
fn balancer(facts: &Facts, service: &Object) -> Option<Answer> {
    if service.text("/spec/type") != "LoadBalancer" || !service.list("/status/loadBalancer/ingress").is_empty() {
        return None;
    }
    let sentence = format!("{service} has no address yet: the cloud controller has not created its load balancer.");
    let answer = Answer::new(Component::CloudController, "LoadBalancerPending", sentence);
    let told = facts.event(service, &["SyncLoadBalancerFailed", "CreatingLoadBalancerFailed", "EnsuringLoadBalancer"]);
    let answer = match told {
        Some(event) => answer.event(event),
        None => answer.since(service.created()).field(service, "status.loadBalancer", "{}"),
    };
    Some(answer.next("run a cloud controller, or use type NodePort or ClusterIP"))
}
