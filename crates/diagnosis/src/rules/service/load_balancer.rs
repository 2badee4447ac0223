//! A Service of type LoadBalancer: its address, and the ports that its load balancer reports errors for.

use crate::model::{Component, Facts, Finding, Object};
use crate::rules::leaders::{Leader, LeaderState};

const PENDING: &str = "LoadBalancerPending";
/// The service controller puts these before the provider's error.
const ERROR_PREFIXES: [&str; 2] = ["Error syncing load balancer: ", "failed to ensure load balancer: "];
/// Substrings of the built-in provider's errors, and the remedy for each.
const REMEDIES: [(&str, &str); 3] = [
    ("is exhausted", "delete a LoadBalancer Service that is not needed, or enlarge --load-balancer-pool"),
    ("loadBalancerIP", "remove spec.loadBalancerIP, or set it to a free address of the pool"),
    ("database error", "check the cloud-controller's database; it retries automatically"),
];

/// The Service has no address.
pub(super) fn diagnose_pending(facts: &Facts, service: &Object) -> Option<Finding> {
    if service.text("/spec/type") != "LoadBalancer" || !service.list("/status/loadBalancer/ingress").is_empty() {
        return None;
    }
    let pending = |cause: &str| {
        Finding::new(Component::CloudController, PENDING, format!("{service} has no address yet: {cause}."))
    };
    if let Some(event) = facts.latest_event(service, &["SyncLoadBalancerFailed", "CreatingLoadBalancerFailed"]) {
        let cause = ERROR_PREFIXES.iter().fold(event.note(), |text, prefix| text.strip_prefix(prefix).unwrap_or(text));
        let remedy = REMEDIES.iter().find(|(pattern, _)| cause.contains(pattern));
        let next = remedy.map_or("correct the Service, or see the cloud-controller's log", |(_, remedy)| remedy);
        return Some(pending(cause.trim_end_matches('.')).event(event).next(next));
    }
    let class = service.text("/spec/loadBalancerClass");
    if !class.is_empty() {
        let finding =
            pending(&format!("no controller of the load balancer class {class} has created its load balancer"));
        let next = "install that controller, or recreate the Service without spec.loadBalancerClass";
        return Some(
            finding.since(service.creation_timestamp()).field(service, "spec.loadBalancerClass", class).next(next),
        );
    }
    if let LeaderState::Expired(since) = Leader::CloudController.state(facts) {
        let finding = pending("the cloud-controller is not running").since(since.or(service.creation_timestamp()));
        return Some(finding.next("start it with `trireme up` or `docker compose up`, and read its log"));
    }
    let finding = pending("the cloud controller has not created its load balancer");
    Some(match facts.latest_event(service, &["EnsuringLoadBalancer"]) {
        Some(event) => finding.event(event).next("wait, or see the cloud-controller's log"),
        None => finding
            .since(service.creation_timestamp())
            .field(service, "status.loadBalancer", "{}")
            .next("run a cloud controller, or use type NodePort or ClusterIP"),
    })
}

/// Source ranges drop other clients' packets without any error.
pub(super) fn source_ranges_hint(_: &Facts, service: &Object) -> Option<String> {
    let ranges = service.list("/spec/loadBalancerSourceRanges").iter().filter_map(|range| range.as_str());
    let ranges = ranges.collect::<Vec<_>>().join(", ");
    (!ranges.is_empty()).then(|| format!("if connections time out: the load balancer accepts only clients in {ranges}"))
}

/// The load balancer exists, but reports an error for a port.
pub(super) fn diagnose_port_error(facts: &Facts, service: &Object) -> Option<Finding> {
    let ingress = service.list("/status/loadBalancer/ingress").iter();
    let mut ports = ingress.filter_map(|ingress| ingress["ports"].as_array()).flatten();
    let (port, error) = ports.find_map(|port| Some((port["port"].as_i64()?, port["error"].as_str()?)))?;
    // Errors are CamelCase, and provider-specific ones have a domain prefix.
    let reason = error.rsplit('/').next().unwrap_or(error);
    let with_sentence = |sentence| Finding::new(Component::CloudController, reason, sentence);
    let finding = match facts.latest_event(service, &[reason]) {
        Some(event) => {
            with_sentence(format!("{service} has a problem with its load balancer: {}.", event.note())).event(event)
        }
        None => with_sentence(format!("The load balancer of {service} reports {error} for port {port}.")),
    };
    let next = match reason {
        "PortConflict" => "use the load balancer's address, or free the port; an Ingress can share it among Services",
        _ => "see the cloud-controller's log",
    };
    Some(finding.field(service, "status.loadBalancer.ingress[].ports[].error", error).next(next))
}
