//! A Service's backends: the Pods that it selects, and its EndpointSlices.

use std::collections::BTreeSet;

use serde_json::Value;
use trireme_machinery::labels::Selector;
use trireme_machinery::meta;

use crate::model::graph::{selected_pods, selector};
use crate::model::text::quoted;
use crate::model::{Component, Facts, Finding, Object, Reason};
use crate::rules::leaders::Leader;
use crate::rules::workload;

const SIMULATED_LABEL: &str = "trireme.dev/simulated";

/// The label that names the Service of a slice.
const SERVICE_NAME_LABEL: &str = "kubernetes.io/service-name";
/// The controllers are at fault only if they take longer to publish a change.
const PUBLISH_SECS: i64 = 5;

/// The Pods that receive the Service's traffic.
pub(super) fn ready_pods<'a>(facts: &'a Facts, service: &Object) -> Vec<&'a Object> {
    selected_pods(facts, service).into_iter().filter(|pod| pod.is_ready()).collect()
}

/// Checks that the Service selects a ready Pod.
pub(super) fn diagnose_selector(facts: &Facts, service: &Object) -> Option<Finding> {
    let selector = selector(service)?;
    let pods = selected_pods(facts, service);
    let ready = pods.iter().filter(|pod| pod.is_ready()).count();
    if pods.is_empty() {
        return facts.is_fully_listed("Pod").then(|| diagnose_no_pods(facts, service, &selector));
    }
    if ready > 0 {
        return diagnose_named_port(service, &pods);
    }
    let finding = workload::diagnose_pods(facts, &pods)?;
    Some(finding.field(service, "spec.selector", format!("{selector} selects {} Pods, none of them ready", pods.len())))
}

/// No Pod has the labels. The workload that would create one may itself be blocked.
fn diagnose_no_pods(facts: &Facts, service: &Object, selector: &Selector) -> Finding {
    let workloads = ["Deployment", "StatefulSet", "DaemonSet", "ReplicaSet", "ReplicationController", "Job"];
    let matches_template = |object: &&Object| {
        object.at("/spec/template/metadata/labels").as_object().is_some_and(|labels| selector.matches(labels))
    };
    let workloads: Vec<&Object> = workloads
        .iter()
        .flat_map(|kind| facts.in_namespace(kind, service.namespace()))
        // The ReplicaSets of earlier revisions are always scaled to zero.
        .filter(|workload| workload.kind() != "ReplicaSet" || meta::controller(&workload.0).is_none())
        .filter(matches_template)
        .collect();
    if let Some(finding) = workloads.iter().find_map(|owner| workload::diagnose(facts, owner)) {
        return finding.field(service, "spec.selector", format!("{selector} selects no Pods yet"));
    }
    let namespace_flag = crate::model::text::namespace_arg(service.namespace());
    let sentence = match workloads.first() {
        Some(owner) => format!("{service} has no endpoints: {owner}, whose Pods it selects, is scaled to zero."),
        None => format!("{service} has no endpoints: no running Pod matches its selector ({selector})."),
    };
    let finding = Finding::new(Component::Client, Reason::NoEndpoints, sentence);
    let finding = finding
        .field(service, "spec.selector", selector.to_string())
        .quoting(selector.to_string())
        .suspecting(&["labels"]);
    match workloads.first() {
        Some(owner) => {
            let name = quoted(owner.name());
            let finding = finding.field(owner, "spec.replicas", "0");
            finding.next(format!("kubectl scale {} {name} --replicas=1{namespace_flag}", owner.kind().to_lowercase()))
        }
        None => add_closest_match(facts, service, selector, finding)
            .next(format!("kubectl get pods --show-labels{namespace_flag}")),
    }
}

/// Cites a Pod that has some of the selector's keys but does not match it.
fn add_closest_match(facts: &Facts, service: &Object, selector: &Selector, finding: Finding) -> Finding {
    let has_key = |pod: &&Object| {
        let has_any_key = selector.requirements().iter().any(|requirement| !pod.label(&requirement.key).is_empty());
        has_any_key && !selector.matches(&pod.labels())
    };
    let Some(pod) = facts.in_namespace("Pod", service.namespace()).find(has_key) else {
        return finding;
    };
    let labels: Vec<String> = selector
        .requirements()
        .iter()
        .map(|requirement| format!("{}={}", requirement.key, pod.label(&requirement.key)))
        .collect();
    finding.field(pod, "metadata.labels", format!("closest match: {}", labels.join(",")))
}

/// The ports that containers declare.
fn declared_ports<'a>(pods: &[&'a Object]) -> impl Iterator<Item = &'a Value> {
    pods.iter()
        .copied()
        .flat_map(Object::containers)
        .flat_map(|container| container["ports"].as_array().into_iter().flatten())
}

/// A target port that the Pods do not declare, although they declare others. Only a hint, since declaring is optional.
pub(super) fn undeclared_port_hint(facts: &Facts, service: &Object) -> Option<String> {
    let pods = selected_pods(facts, service);
    let declared: BTreeSet<i64> = declared_ports(&pods).filter_map(|port| port["containerPort"].as_i64()).collect();
    let target_ports = service.list("/spec/ports").iter().filter_map(|port| port["targetPort"].as_i64());
    let undeclared = target_ports.into_iter().find(|port| !declared.contains(port)).filter(|_| !declared.is_empty())?;
    let declared: Vec<String> = declared.iter().map(i64::to_string).collect();
    Some(format!("if connections fail: targetPort is {undeclared}, and the Pods declare {}", declared.join(", ")))
}

/// A named target port that no Pod has.
fn diagnose_named_port(service: &Object, pods: &[&Object]) -> Option<Finding> {
    let is_declared = |name: &str| declared_ports(pods).any(|port| port["name"] == name);
    let port_names = service.list("/spec/ports").iter().filter_map(|port| port["targetPort"].as_str());
    let missing = port_names.into_iter().find(|name| !is_declared(name))?;
    let sentence = format!("{service} targets a port named {missing}, and none of its Pods has one.");
    let finding = Finding::new(Component::Client, Reason::TargetPortNotFound, sentence);
    Some(
        finding
            .field(service, "spec.ports[*].targetPort", missing)
            .quoting(missing)
            .suspecting(&["ports"])
            .field(
                pods.first()?,
                "spec.containers[*].ports",
                Value::from_iter(declared_ports(&pods[..1]).cloned()).to_string(),
            )
            .next("name the port in the Pods, or use its number"),
    )
}

/// No ready Pod has an address in one of the Service's families, as on a node that lacks that family.
pub(super) fn diagnose_family(facts: &Facts, service: &Object) -> Option<Finding> {
    let pods = ready_pods(facts, service);
    let addresses = pods.iter().flat_map(|pod| pod.list("/status/podIPs")).filter_map(|address| address["ip"].as_str());
    let present = BTreeSet::from_iter(addresses.map(|address| if address.contains(':') { "IPv6" } else { "IPv4" }));
    let pod = pods.first().filter(|_| !present.is_empty() && service.text("/spec/clusterIP") != "None")?;
    let missing =
        service.list("/spec/ipFamilies").iter().filter_map(Value::as_str).find(|family| !present.contains(family))?;
    let sentence = format!("{service} has an {missing} address, but none of its Pods has one.");
    let finding = Finding::new(Component::Client, Reason::IPFamilyMismatch, sentence);
    Some(
        finding
            .field(service, "spec.ipFamilies", service.at("/spec/ipFamilies").to_string())
            .field(pod, "status.podIPs", pod.at("/status/podIPs").to_string())
            .next(format!(
                "give the Pods' nodes an {missing} address and Pod CIDR, or remove {missing} from the Service"
            )),
    )
}

/// The Service's slices.
pub(super) fn slices<'a>(facts: &'a Facts, service: &'a Object) -> impl Iterator<Item = &'a Object> {
    facts.with_label("EndpointSlice", service.namespace(), (SERVICE_NAME_LABEL, service.name()))
}

/// A Service's port leads to the slices' port of the same name.
fn diagnose_manual_ports(facts: &Facts, service: &Object) -> Option<Finding> {
    let name = |port: &'_ Value| port["name"].as_str().unwrap_or_default().to_owned();
    let names = BTreeSet::from_iter(slices(facts, service).flat_map(|slice| slice.list("/ports")).map(name));
    let is_manual = selector(service).is_none() && !names.is_empty() && service.text("/spec/clusterIP") != "None";
    let missing = service.list("/spec/ports").iter().map(name).find(|name| is_manual && !names.contains(name))?;
    let sentence =
        format!("{service} has a port named {missing:?}, but the ports of its endpoints are named {names:?}.");
    let finding = Finding::new(Component::Client, Reason::EndpointPortNotFound, sentence);
    Some(finding.next("give the port the same name in the Service and in its Endpoints or EndpointSlice"))
}

/// Checks that the slices list a ready Pod.
pub(super) fn diagnose_slices(facts: &Facts, service: &Object) -> Option<Finding> {
    if !facts.is_fully_listed("EndpointSlice") || !facts.has_all("EndpointSlice", service.namespace()) {
        return None;
    }
    // Without a running controller, a slice may still list a deleted or unready Pod.
    let is_ready =
        |uid: &Value| facts.find_by_uid("Pod", uid.as_str().unwrap_or_default()).is_some_and(Object::is_ready);
    let is_serving = |endpoint: &Value| {
        let uid = &endpoint["targetRef"]["uid"];
        endpoint["conditions"]["ready"] != false && (uid.is_null() || !facts.is_fully_listed("Pod") || is_ready(uid))
    };
    let has_endpoint = slices(facts, service).any(|slice| slice.list("/endpoints").iter().any(is_serving));
    if has_endpoint {
        return diagnose_manual_ports(facts, service);
    }
    if service.at("/spec/selector").as_object().is_none_or(serde_json::Map::is_empty) {
        // A test server has no address that a Pod could reach, and no Pod that would try.
        let is_simulated =
            facts.is_fully_listed("Node") && facts.all("Node").all(|it| it.labels().contains_key(SIMULATED_LABEL));
        if is_simulated && service.namespace() == "default" && service.name() == "kubernetes" {
            return None;
        }
        let sentence = format!("{service} has neither a selector nor an EndpointSlice.");
        let finding = Finding::new(Component::Client, Reason::NoEndpoints, sentence);
        return Some(
            finding.field(service, "spec.selector", "empty").next("add a selector, or create an EndpointSlice for it"),
        );
    }
    let outage_note = Leader::Controllers.outage_note(facts);
    let ready_since = ready_pods(facts, service).into_iter().map(|pod| pod.condition("Ready")?.since).min().flatten();
    let since = ready_since.max(service.creation_timestamp());
    if since.is_some_and(|at| facts.age(at) < PUBLISH_SECS) && !crate::rules::deletion::controllers_unavailable(facts) {
        let sentence = format!("{service} has no endpoints yet: it or its Pods have only just become ready.");
        return Some(
            Finding::new(Component::Workload, Reason::EndpointsPending, sentence)
                .since(since)
                .normal_for(facts, PUBLISH_SECS),
        );
    }
    let sentence =
        format!("{service} has ready Pods, but the controllers have not published its endpoints{outage_note}.");
    let finding = Finding::new(Component::Controllers, Reason::EndpointsNotWritten, sentence);
    Some(finding.since(service.creation_timestamp()).field(
        service,
        "EndpointSlices",
        "none has an endpoint that is ready",
    ))
}
