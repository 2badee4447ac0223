//! Diagnoses an unscheduled Pod.

use std::collections::BTreeSet;

use serde_json::Value;
use trireme_machinery::{
    labels::Selector,
    placement::{Expression, NodeTerm, Taint},
    resources,
};

use super::{devices, filters::FilterResults};
use crate::model::text::quoted;
use crate::model::{Component, Condition, Facts, Finding, Object, Reason};
use crate::rules::leaders::{Leader, LeaderState};
use crate::rules::{REACTION_SECS, claim, deletion, node, node_pool};

/// The taints of unhealthy nodes.
const UNHEALTHY_TAINTS: [&str; 3] =
    ["node.kubernetes.io/unreachable", "node.kubernetes.io/not-ready", node::UNINITIALIZED];
const NODE_TERMS: &str = "/spec/affinity/nodeAffinity/requiredDuringSchedulingIgnoredDuringExecution/nodeSelectorTerms";

pub(super) fn diagnose(facts: &Facts, pod: &Object) -> Option<Finding> {
    if !pod.text("/spec/nodeName").is_empty() {
        return None;
    }
    if let Some(gate) = pod.list("/spec/schedulingGates").first() {
        return Some(diagnose_gated(pod, gate["name"].as_str().unwrap_or_default()));
    }
    let blocker = claim::diagnose_scheduling_blocker(facts, pod);
    if let Some(finding) = blocker.or_else(|| devices::diagnose_scheduling_blocker(facts, pod)) {
        return Some(finding);
    }
    match pod.condition("PodScheduled").filter(|condition| condition.status == "False") {
        Some(condition) => {
            Some(node_pool::explain_scale_up(facts, pod, diagnose_unschedulable(facts, pod, &condition)))
        }
        None => Some(diagnose_unprocessed(facts, pod)),
    }
}

fn diagnose_gated(pod: &Object, gate: &str) -> Finding {
    let sentence = format!("{pod} cannot be scheduled until its scheduling gate {gate} is removed.");
    let finding = Finding::new(deletion::owner_component(gate), Reason::SchedulingGated, sentence)
        .since(pod.creation_timestamp());
    finding.field(pod, "spec.schedulingGates", gate)
}

fn diagnose_unprocessed(facts: &Facts, pod: &Object) -> Finding {
    let name = pod.text("/spec/schedulerName");
    let is_default = matches!(name, "" | "default-scheduler");
    let (reason, sentence) = match Leader::Scheduler.state(facts) {
        _ if !is_default => {
            ("SchedulerNotFound", format!("{pod} is waiting for a scheduler named {name}, which has not processed it."))
        }
        LeaderState::Expired(_) => {
            let outage_note = Leader::Scheduler.outage_note(facts);
            ("SchedulerNotRunning", format!("{pod} is waiting for the scheduler{outage_note}."))
        }
        _ => ("Pending", format!("{pod} is waiting for the scheduler, which has not processed it yet.")),
    };
    let finding = Finding::new(Component::Scheduler, reason, sentence).since(pod.creation_timestamp());
    let finding = finding.field(pod, "spec.nodeName", "not set, and there is no PodScheduled condition");
    let finding = if reason == "Pending" { finding.normal_for(facts, REACTION_SECS) } else { finding };
    finding.next(if is_default {
        "check that the scheduler is running".to_owned()
    } else {
        format!("check that {name} is running")
    })
}

fn diagnose_unschedulable(facts: &Facts, pod: &Object, condition: &Condition<'_>) -> Finding {
    let with_condition = |finding: Finding| finding.condition(pod, condition);
    if let Some(finding) = devices::diagnose_selector(pod, condition.message) {
        return with_condition(finding);
    }
    let Some(results) = FilterResults::parse(condition.message) else {
        if condition.message.contains("no nodes available") {
            let sentence = format!("{pod} is waiting for a node: the cluster has none.");
            return with_condition(Finding::new(Component::Node, Reason::NoNodes, sentence).next("start a kubelet"));
        }
        let reason = if condition.reason.is_empty() { "Unschedulable" } else { condition.reason };
        let sentence = format!("{pod} cannot be scheduled: {}", condition.message);
        return with_condition(Finding::new(Component::Scheduler, reason, sentence));
    };
    if results.is_caused_by_volumes() {
        return with_condition(claim::diagnose_pod_claims(facts, pod).unwrap_or_else(|| {
            let sentence = format!("{pod} cannot be scheduled because of its volumes: {}.", results.summary());
            let finding = Finding::new(Component::Volume, results.reason_name(), sentence);
            if results.reason_name() == "VolumeNodeAffinityConflict" {
                add_volume_nodes(facts, pod, finding)
            } else {
                finding
            }
        }));
    }
    if results.reason_name() == "InsufficientDevices"
        && let Some(finding) = devices::diagnose_shortage(facts, pod)
    {
        return with_condition(finding);
    }
    if let Some(unhealthy) = all_nodes_unhealthy(facts, pod) {
        return with_condition(unhealthy);
    }
    let sentence = format!("{pod} cannot be scheduled: {}.", results.summary());
    let finding = with_condition(Finding::new(Component::Scheduler, results.reason_name(), sentence));
    results.reason_names().fold(finding, |finding, reason| match reason {
        "InsufficientCPU" => compare_requests(facts, pod, finding, "cpu"),
        "InsufficientMemory" => compare_requests(facts, pod, finding, "memory"),
        "InsufficientEphemeralStorage" => compare_requests(facts, pod, finding, "ephemeral-storage"),
        "InsufficientResource" => finding.next("install the resource's device plugin: kubectl describe nodes"),
        "NodeAffinity" => add_missing_labels(facts, pod, finding),
        "UntoleratedTaint" => add_untolerated_taints(facts, pod, finding),
        "NodePorts" => super::neighbors::add_port_holder(facts, pod, finding),
        "NodeUnschedulable" => finding.next("kubectl uncordon NODE"),
        "VolumeNodeAffinityConflict" => add_volume_nodes(facts, pod, finding),
        "InterPodAffinity" | "PodTopologySpread" => add_topology(facts, pod, finding),
        _ => finding,
    })
}

/// Names the nodes that can reach each of the Pod's volumes.
fn add_volume_nodes(facts: &Facts, pod: &Object, finding: Finding) -> Finding {
    let claims = claim::claim_names(pod).filter_map(|name| facts.find("PersistentVolumeClaim", pod.namespace(), &name));
    let volumes = claims.filter_map(|claim| facts.find("PersistentVolume", "", claim.text("/spec/volumeName")));
    let pinned = volumes.map(|volume| (volume, volume.list("/spec/nodeAffinity/required/nodeSelectorTerms")));
    let finding = pinned.filter(|(_, terms)| !terms.is_empty()).fold(finding, |finding, (volume, terms)| {
        let nodes =
            Vec::from_iter(facts.all("Node").filter(|node| matches_terms(terms, node)).map(Object::name).take(5));
        let nodes = if nodes.is_empty() { "no node".to_owned() } else { nodes.join(", ") };
        finding.because(&format!("Its {volume} is reachable from {nodes}.")).field(volume, "spec.nodeAffinity", nodes)
    });
    finding.next("let the Pod run where its volumes are, or give it a new claim, which starts empty")
}

/// Names the rule that relates the Pod to others, or the topology label that no node has.
fn add_topology(facts: &Facts, pod: &Object, finding: Finding) -> Finding {
    let required = |kind: &str| format!("/spec/affinity/{kind}/requiredDuringSchedulingIgnoredDuringExecution");
    let rules = [
        (
            required("podAntiAffinity"),
            "allows no other Pod",
            "add nodes, lower the replicas, or make the rule preferred",
        ),
        (required("podAffinity"), "needs a running Pod", "start that Pod, or correct the rule's labelSelector"),
        ("/spec/topologySpreadConstraints".to_owned(), "limits the Pods", "raise maxSkew, or use ScheduleAnyway"),
    ];
    let terms = rules.iter().flat_map(|rule| pod.list(&rule.0).iter().map(move |term| (rule, term)));
    terms.fold(finding, |finding, ((path, effect, remedy), term)| {
        let (key, field) = (term["topologyKey"].as_str().unwrap_or_default(), path[1..].replace('/', "."));
        if !has_topology(facts, term) {
            let finding = finding.because(&format!("No node has the label {key}, the topologyKey in {field}."));
            return finding.next("label the nodes, or use the topologyKey kubernetes.io/hostname");
        }
        let selector =
            Selector::from_label_selector(&term["labelSelector"]).map(|it| it.to_string()).unwrap_or_default();
        finding.because(&format!("{field} {effect} with the labels {selector} in the same {key}.")).next(*remedy)
    })
}

/// Whether some node may have the label of a rule's `topologyKey`.
pub(crate) fn has_topology(facts: &Facts, rule: &Value) -> bool {
    !facts.lacks("Node", |node| rule["topologyKey"].as_str().is_some_and(|key| node.labels().contains_key(key)))
}

/// If every eligible node is unhealthy, that is the cause and the taint is only its symptom.
fn all_nodes_unhealthy(facts: &Facts, pod: &Object) -> Option<Finding> {
    let nodes: Vec<&Object> = facts.all("Node").filter(|node| matches_node_affinity(pod, node)).collect();
    let is_unhealthy =
        |node: &&Object| untolerated_taints(pod, node).iter().any(|key| UNHEALTHY_TAINTS.contains(&key.as_str()));
    if !nodes.iter().all(is_unhealthy) {
        return None;
    }
    nodes.iter().find_map(|node| node::fault(facts, node).or_else(|| node::diagnose_uninitialized(node)))
}

/// Whether the node matches the Pod's node selector and required node affinity.
pub(crate) fn matches_node_affinity(pod: &Object, node: &Object) -> bool {
    let mut selector = pod.at("/spec/nodeSelector").as_object().into_iter().flatten();
    let terms = pod.list(NODE_TERMS);
    selector.all(|(key, value)| node.at("/metadata/labels").get(key) == Some(value))
        && (terms.is_empty() || matches_terms(terms, node))
}

fn matches_terms(terms: &[Value], node: &Object) -> bool {
    let labels =
        node.labels().into_iter().map(|(key, value)| (key, value.as_str().unwrap_or_default().to_owned())).collect();
    terms.iter().any(|term| parse_term(term).matches(node.name(), &labels))
}

fn parse_term(term: &Value) -> NodeTerm {
    let read = |field: &str| -> Vec<(String, String, Vec<String>)> {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let requirements = term[field].as_array().into_iter().flatten();
        let values = |requirement: &Value| requirement["values"].as_array().into_iter().flatten().map(text).collect();
        requirements
            .map(|requirement| (text(&requirement["key"]), text(&requirement["operator"]), values(requirement)))
            .collect()
    };
    let (labels, fields) = (read("matchExpressions"), read("matchFields"));
    fn expressions(requirements: &[(String, String, Vec<String>)]) -> impl Iterator<Item = Expression<'_>> {
        requirements.iter().map(|(key, operator, values)| Expression { key, operator, values })
    }
    NodeTerm::new(expressions(&labels), expressions(&fields))
}

/// The keys of the node's `NoSchedule` and `NoExecute` taints that the Pod does not tolerate.
pub(crate) fn untolerated_taints(pod: &Object, node: &Object) -> Vec<String> {
    let text = |taint: &'_ Value, field: &str| taint[field].as_str().unwrap_or_default().to_owned();
    let mut keys = Vec::new();
    for taint in node.list("/spec/taints") {
        let (key, value, effect) = (text(taint, "key"), text(taint, "value"), text(taint, "effect"));
        let taint = Taint { key: &key, value: &value, effect: &effect };
        if taint.is_hard() && !pod.list("/spec/tolerations").iter().any(|t| node::parse_toleration(t).tolerates(taint))
        {
            keys.push(key);
        }
    }
    keys
}

/// Compares the Pod's request with the largest node.
fn compare_requests(facts: &Facts, pod: &Object, finding: Finding, resource: &str) -> Finding {
    let requested = resources::of_pod_with_overhead(pod.at("/spec"), "requests").remove(resource).unwrap_or_default();
    let largest =
        facts.all("Node").filter_map(|node| resources::parse(&node.at("/status/allocatable")[resource])).max();
    let finding = finding
        .field(pod, "spec", format!("it requests {requested} of {resource} in total"))
        .suspecting(&["resources"]);
    match largest {
        Some(largest) if requested > largest => finding.next(format!(
            "it requests {requested}, and the largest node has {largest}: lower the request or add a larger node"
        )),
        Some(_) => finding.next("lower the request, add a node or remove other Pods (see `kubectl describe nodes`)"),
        None => finding,
    }
}

/// Adds the selector labels that no node has.
fn add_missing_labels(facts: &Facts, pod: &Object, finding: Finding) -> Finding {
    let selector = pod.at("/spec/nodeSelector").as_object().into_iter().flatten();
    let missing: Vec<String> = selector
        .into_iter()
        .filter(|(key, value)| facts.lacks("Node", |node| node.labels().get(*key) == Some(*value)))
        .map(|(key, value)| format!("{key}={}", value.as_str().unwrap_or_default()))
        .collect();
    if missing.is_empty() {
        let terms = pod.at(NODE_TERMS);
        let finding =
            if terms.is_null() { finding } else { finding.field(pod, "spec.affinity.nodeAffinity", terms.to_string()) };
        return finding.next("kubectl get nodes --show-labels");
    }
    let labels: Vec<String> = missing.iter().map(|label| quoted(label)).collect();
    finding
        .field(pod, "spec.nodeSelector", format!("no node has {}", missing.join(" ")))
        .next(format!("kubectl label node NODE {}", labels.join(" ")))
}

/// Adds the taints that the Pod does not tolerate.
fn add_untolerated_taints(facts: &Facts, pod: &Object, finding: Finding) -> Finding {
    let keys: BTreeSet<String> = facts.all("Node").flat_map(|node| untolerated_taints(pod, node)).collect();
    if keys.is_empty() {
        return finding;
    }
    let keys = keys.into_iter().collect::<Vec<_>>().join(", ");
    let finding = finding.field(pod, "spec.tolerations", format!("none tolerates {keys}"));
    finding.next(format!("tolerate {keys} in the Pod, or remove the taint: kubectl taint node NODE KEY-"))
}
