//! A Service's backends: the Pods that it selects, and its EndpointSlices.

use std::collections::BTreeSet;

use serde_json::Value;
use trireme_machinery::labels::Selector;

use crate::answer::{Answer, Component};
use crate::facts::Facts;
use crate::leaders::Leader;
use crate::object::Object;
use crate::text::quoted;
use crate::{pod, workload};

/// The label that names the Service of a slice.
const SERVICE: &str = "kubernetes.io/service-name";

/// Its selector, if it has one.
fn selector(service: &Object) -> Option<Selector> {
    let wanted = service.at("/spec/selector").as_object().filter(|selector| !selector.is_empty())?;
    Selector::from_label_selector(&serde_json::json!({ "matchLabels": wanted })).ok()
}

/// The selected Pods, except for finished and terminating ones, which never become endpoints.
fn pods<'a>(facts: &'a Facts, service: &Object, selector: &Selector) -> Vec<&'a Object> {
    let in_namespace = |object: &&Object| object.namespace() == service.namespace();
    let is_active =
        |pod: &&Object| pod.deleted().is_none() && !matches!(pod.text("/status/phase"), "Succeeded" | "Failed");
    let selects = |pod: &&Object| selector.matches(&pod.labels());
    facts.all("Pod").filter(in_namespace).filter(selects).filter(is_active).collect()
}

/// The Pods that receive the Service's traffic.
pub(super) fn ready_pods<'a>(facts: &'a Facts, service: &Object) -> Vec<&'a Object> {
    let Some(selector) = selector(service) else { return Vec::new() };
    pods(facts, service, &selector).into_iter().filter(|pod| pod::is_ready(pod)).collect()
}

/// Checks that the Service selects a ready Pod.
pub(super) fn selected(facts: &Facts, service: &Object) -> Option<Answer> {
    let selector = selector(service)?;
    let pods = pods(facts, service, &selector);
    let ready = pods.iter().filter(|pod| pod::is_ready(pod)).count();
    if pods.is_empty() {
        return facts.knows("Pod").then(|| none(facts, service, &selector));
    }
    if ready > 0 {
        return unnamed_port(service, &pods);
    }
    let answer = workload::of_pods(facts, &pods)?;
    Some(answer.field(service, "spec.selector", format!("{selector} selects {} Pods, none of them ready", pods.len())))
}

/// No Pod has the labels. The workload that would create one may itself be blocked.
fn none(facts: &Facts, service: &Object, selector: &Selector) -> Answer {
    let workloads = ["Deployment", "StatefulSet", "DaemonSet", "ReplicaSet", "ReplicationController", "Job"];
    let in_namespace = |object: &&Object| object.namespace() == service.namespace();
    let template = |object: &&Object| {
        object.at("/spec/template/metadata/labels").as_object().is_some_and(|labels| selector.matches(labels))
    };
    let workloads: Vec<&Object> =
        workloads.iter().flat_map(|kind| facts.all(kind)).filter(in_namespace).filter(template).collect();
    if let Some(answer) = workloads.iter().find_map(|owner| workload::answer(facts, owner)) {
        return answer.field(service, "spec.selector", format!("{selector} selects no Pods yet"));
    }
    let n = crate::text::flag(service.namespace());
    let sentence = match workloads.first() {
        Some(owner) => format!("{service} has no endpoints: {owner}, whose Pods it selects, is scaled to zero."),
        None => format!("{service} has no endpoints: no running Pod matches its selector ({selector})."),
    };
    let answer = Answer::new(Component::Client, "NoEndpoints", sentence);
    let answer = answer.field(service, "spec.selector", selector.to_string());
    match workloads.first() {
        Some(owner) => {
            let name = quoted(owner.name());
            answer.next(format!("kubectl scale {} {name} --replicas=1{n}", owner.kind().to_lowercase()))
        }
        None => nearest(facts, service, selector, answer).next(format!("kubectl get pods --show-labels{n}")),
    }
}

/// Cites a Pod that has some of the selector's keys but does not match it.
fn nearest(facts: &Facts, service: &Object, selector: &Selector, answer: Answer) -> Answer {
    let has_key = |pod: &&Object| {
        let has_one = selector.requirements().iter().any(|wanted| !pod.label(&wanted.key).is_empty());
        has_one && !selector.matches(&pod.labels())
    };
    let Some(pod) = facts.all("Pod").filter(|pod| pod.namespace() == service.namespace()).find(has_key) else {
        return answer;
    };
    let labels: Vec<String> =
        selector.requirements().iter().map(|wanted| format!("{}={}", wanted.key, pod.label(&wanted.key))).collect();
    answer.field(pod, "metadata.labels", format!("closest match: {}", labels.join(",")))
}

/// The ports that containers declare.
fn declared<'a>(pods: &[&'a Object]) -> impl Iterator<Item = &'a Value> {
    let containers = |pod: &'a Object| pod.list("/spec/containers").iter().chain(pod.list("/spec/initContainers"));
    pods.iter().copied().flat_map(containers).flat_map(|container| container["ports"].as_array().into_iter().flatten())
}

/// A target port that the Pods do not declare, although they declare others. Only a hint, since declaring is optional.
pub(super) fn undeclared_port(facts: &Facts, service: &Object) -> Option<String> {
    let pods = pods(facts, service, &selector(service)?);
    let known: BTreeSet<i64> = declared(&pods).filter_map(|port| port["containerPort"].as_i64()).collect();
    let wanted = service.list("/spec/ports").iter().filter_map(|port| port["targetPort"].as_i64());
    let odd = wanted.into_iter().find(|port| !known.contains(port)).filter(|_| !known.is_empty())?;
    let known: Vec<String> = known.iter().map(i64::to_string).collect();
    Some(format!("if connections fail: targetPort is {odd}, and the Pods declare {}", known.join(", ")))
}

/// A named target port that no Pod has.
fn unnamed_port(service: &Object, pods: &[&Object]) -> Option<Answer> {
    let has = |name: &str| declared(pods).any(|port| port["name"] == name);
    let named = service.list("/spec/ports").iter().filter_map(|port| port["targetPort"].as_str());
    let missing = named.into_iter().find(|name| !has(name))?;
    let sentence = format!("{service} targets a port named {missing}, and none of its Pods has one.");
    let answer = Answer::new(Component::Client, "TargetPortNotFound", sentence);
    Some(
        answer
            .field(service, "spec.ports[*].targetPort", missing)
            .next("name the port in the Pods, or give its number"),
    )
}

/// The Service's slices.
pub(super) fn slices<'a>(facts: &'a Facts, service: &'a Object) -> impl Iterator<Item = &'a Object> {
    let is = |slice: &&Object| slice.namespace() == service.namespace() && slice.label(SERVICE) == service.name();
    facts.all("EndpointSlice").filter(is)
}

/// Checks that the slices list a ready Pod.
pub(super) fn published(facts: &Facts, service: &Object) -> Option<Answer> {
    if !facts.knows("EndpointSlice") {
        return None;
    }
    // Without a running controller, a slice may still list a Pod that is gone or unready.
    let is_ready = |uid: &Value| facts.all("Pod").any(|pod| *uid == pod.uid() && pod::is_ready(pod));
    let serves = |endpoint: &Value| {
        let uid = &endpoint["targetRef"]["uid"];
        endpoint["conditions"]["ready"] != false && (uid.is_null() || !facts.knows("Pod") || is_ready(uid))
    };
    let has_endpoint = slices(facts, service).any(|slice| slice.list("/endpoints").iter().any(serves));
    if has_endpoint {
        return None;
    }
    if service.at("/spec/selector").as_object().is_none_or(serde_json::Map::is_empty) {
        let sentence = format!("{service} has neither a selector nor an EndpointSlice.");
        let answer = Answer::new(Component::Client, "NoEndpoints", sentence);
        return Some(
            answer.field(service, "spec.selector", "empty").next("give it a selector, or write its EndpointSlice"),
        );
    }
    let outage_note = Leader::Controllers.outage_note(facts);
    let sentence =
        format!("{service} has ready Pods, but the controllers have not published its endpoints{outage_note}.");
    let answer = Answer::new(Component::Controllers, "EndpointsNotWritten", sentence);
    Some(answer.since(service.created()).field(service, "EndpointSlices", "none has an endpoint that is ready"))
}
