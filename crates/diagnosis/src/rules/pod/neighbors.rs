//! Finds other Pods that use a host port or node resources that a Pod needs.

use serde_json::Value;
use trireme_machinery::{resources, tree::items};

use crate::model::object::display_name;
use crate::model::text::mentions;
use crate::model::{Condition, Facts, Finding, Object};

/// Whether the finding would improve with [`Facts::other_pods`], because a Pod lacks a host port or
/// resources.
#[must_use]
pub fn needs_other_pods(facts: &Facts) -> bool {
    facts.all("Pod").any(|pod| {
        let reason = pod.text("/status/reason");
        let is_crowded_out = |scheduled: Condition<'_>| mentions(scheduled.message, &["free ports", "Insufficient"]);
        pod.condition("PodScheduled").is_some_and(is_crowded_out)
            || reason == "NodePorts"
            || reason.starts_with("OutOf")
    })
}

/// The unfinished Pods on the Pod's node, or on any node if it has none.
pub(crate) fn on_node_of<'a>(facts: &'a Facts, pod: &'a Object) -> impl Iterator<Item = &'a Object> {
    let node = pod.text("/spec/nodeName");
    let others = facts.other_pods.iter().filter(|other| facts.find_by_uid("Pod", other.uid()).is_none());
    facts.all("Pod").chain(others).filter(move |other| {
        let other_node = other.text("/spec/nodeName");
        let is_active = !matches!(other.text("/status/phase"), "Succeeded" | "Failed");
        is_active && !other_node.is_empty() && (node.is_empty() || node == other_node)
    })
}

fn host_ports(pod: &Object) -> impl Iterator<Item = &Value> {
    let sidecars = items(&pod.pod_spec()["initContainers"]).filter(|container| container["restartPolicy"] == "Always");
    let containers = items(&pod.pod_spec()["containers"]).chain(sidecars);
    let ports = containers.flat_map(|container| container["ports"].as_array().into_iter().flatten());
    ports.filter(|port| port["hostPort"].as_i64().is_some_and(|number| number > 0))
}

/// Formats a host port, such as `8080/TCP`.
fn port_name(port: &Value) -> String {
    format!("{}/{}", port["hostPort"], port["protocol"].as_str().unwrap_or("TCP"))
}

fn conflicts(a: &Value, b: &Value) -> bool {
    let is_wildcard = |port: &Value| matches!(port["hostIP"].as_str(), None | Some("" | "0.0.0.0"));
    port_name(a) == port_name(b) && (is_wildcard(a) || is_wildcard(b) || a["hostIP"] == b["hostIP"])
}

/// Whether two Pods, or the Pods of workloads, cannot run on one node.
pub(crate) fn share_host_port(a: &Object, b: &Object) -> bool {
    host_ports(a).any(|port| host_ports(b).any(|other| conflicts(port, other)))
}

/// Adds the host port that is in use, and the Pod that uses it if the caller can see it.
pub(super) fn add_port_holder(facts: &Facts, pod: &Object, finding: Finding) -> Finding {
    let holder = |port| on_node_of(facts, pod).find(|other| host_ports(other).any(|used| conflicts(port, used)));
    let cause = match host_ports(pod).find_map(|port| Some((port, holder(port)?))) {
        Some((port, other)) => {
            let (name, node) = (display_name("Pod", other.namespace(), other.name()), other.text("/spec/nodeName"));
            format!("Host port {} on {node} is used by {name}.", port_name(port))
        }
        None if host_ports(pod).next().is_none() => return finding,
        None => format!("It needs host port {}.", host_ports(pod).map(port_name).collect::<Vec<_>>().join(", ")),
    };
    finding.because(&cause).next("use another hostPort, or expose the Pod with a Service instead")
}

/// Adds the Pod that requests the most of a resource on the Pod's node.
pub(super) fn add_largest_request(facts: &Facts, pod: &Object, resource: &str, finding: Finding) -> Finding {
    let request = |other: &Object| resources::of_pod_with_overhead(other.at("/spec"), "requests").remove(resource);
    let requests = on_node_of(facts, pod).filter_map(|other| Some((request(other)?, other)));
    let Some((amount, other)) = requests.max_by(|(a, _), (b, _)| a.cmp(b)) else { return finding };
    let name = display_name("Pod", other.namespace(), other.name());
    finding.because(&format!("The largest request for {resource} on that node is {amount}, by {name}."))
}
