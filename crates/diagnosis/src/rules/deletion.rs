//! Finds what blocks the deletion of an object.

use serde_json::{Value, json};
use trireme_machinery::time;

use crate::model::text::quoted;
use crate::model::{Component, Facts, Finding, Object, Reason};
use crate::rules::leaders::{Leader, LeaderState};
use crate::rules::{claim, namespace, node};

/// Seconds by which a Pod's termination may exceed its grace period.
const TERMINATION_SLACK_SECS: i64 = 10;

/// The built-in finalizers, and the components that remove them.
const BUILT_IN_FINALIZERS: [(&str, Component, &str); 9] = [
    ("foregroundDeletion", Component::Controllers, "the garbage collector, once its dependents are deleted"),
    ("orphan", Component::Controllers, "the garbage collector"),
    ("kubernetes", Component::Controllers, "the namespace controller"),
    ("kubernetes.io/pvc-protection", Component::Controllers, "the controller that protects claims in use"),
    ("kubernetes.io/pv-protection", Component::Controllers, "the controller that protects volumes in use"),
    ("batch.kubernetes.io/job-tracking", Component::Controllers, "the job controller"),
    ("service.kubernetes.io/load-balancer-cleanup", Component::CloudController, "the cloud controller"),
    ("external-provisioner.volume.kubernetes.io/finalizer", Component::Volume, "the volume's provisioner"),
    (
        "customresourcecleanup.apiextensions.k8s.io",
        Component::Apiserver,
        "the API server, once its custom resources are deleted",
    ),
];

/// What blocks the deletion of an object.
pub(crate) fn diagnose(facts: &Facts, object: &Object) -> Option<Finding> {
    let deleted = object.deletion_timestamp()?;
    let finalizers: Vec<&str> = object.list("/metadata/finalizers").iter().filter_map(Value::as_str).collect();
    if object.kind() == "Namespace" && (finalizers.is_empty() || !object.list("/spec/finalizers").is_empty()) {
        return Some(namespace::diagnose(facts, object));
    }
    if !finalizers.is_empty() {
        return Some(diagnose_finalizers(facts, object, &finalizers).since(Some(deleted)));
    }
    if object.kind() == "Pod" { Some(diagnose_terminating(facts, object)) } else { None }
}

/// Diagnoses a deletion that finalizers block. An object in use is reported first, since removing its finalizer would
/// delete it while it is still needed.
fn diagnose_finalizers(facts: &Facts, object: &Object, finalizers: &[&str]) -> Finding {
    let in_use = finalizers.iter().find_map(|finalizer| diagnose_in_use(facts, object, finalizer));
    let blocked_dependent =
        || if finalizers.contains(&"foregroundDeletion") { diagnose_dependents(facts, object) } else { None };
    // Built-in finalizers are removed as long as their components run, so a third-party one is the likelier cause.
    let third_party = finalizers.iter().copied().find(|finalizer| find_built_in(finalizer).is_none());
    let finding = in_use
        .or_else(blocked_dependent)
        .unwrap_or_else(|| diagnose_finalizer(facts, object, third_party.unwrap_or(finalizers[0])));
    finalizers.iter().fold(finding, |finding, finalizer| finding.field(object, "metadata.finalizers", *finalizer))
}

fn find_built_in(finalizer: &str) -> Option<(Component, &'static str)> {
    BUILT_IN_FINALIZERS
        .iter()
        .find(|(name, _, _)| *name == finalizer)
        .map(|(_, component, remover)| (*component, *remover))
}

/// Diagnoses a single finalizer, which its owner has to remove.
fn diagnose_finalizer(facts: &Facts, object: &Object, finalizer: &str) -> Finding {
    let built_in = find_built_in(finalizer);
    // A workload's controller only copies the finalizers of its template.
    let field_manager = finalizer_manager(object, finalizer).filter(|manager| *manager != "kube-controller-manager");
    let (component, remover) = match (built_in, field_manager) {
        (Some((component, remover)), _) => (component, remover.to_owned()),
        (None, Some(manager)) if is_interactive(manager) => (Component::Client, format!("its owner ({manager})")),
        (None, Some(manager)) => (Component::Controllers, manager.to_owned()),
        (None, None) => (owner_component(finalizer), "the controller that the finalizer is named after".to_owned()),
    };
    let outage_note = if component == Component::Controllers && built_in.is_some() {
        Leader::Controllers.outage_note(facts)
    } else {
        String::new()
    };
    let sentence =
        format!("{object} is being deleted, and stays until {remover} removes the finalizer {finalizer}{outage_note}.");
    let finding = Finding::new(component, Reason::Finalizer, sentence).field(object, "metadata.finalizers", finalizer);
    if built_in.is_some() {
        return finding;
    }
    let command = removal_command(object, finalizer);
    finding.next(format!("if that controller no longer exists, clean up its resources manually, then run: {command}"))
}

/// The command that removes only this finalizer. It fails if the list has changed.
fn removal_command(object: &Object, finalizer: &str) -> String {
    let index = object.list("/metadata/finalizers").iter().position(|name| name == finalizer).unwrap_or_default();
    let path = format!("/metadata/finalizers/{index}");
    let patch = json!([{"op": "test", "path": path, "value": finalizer}, {"op": "remove", "path": path}]);
    let (resource, namespace_flag) =
        (object.kind().to_lowercase(), crate::model::text::namespace_arg(object.namespace()));
    format!(
        "kubectl patch {resource} {}{namespace_flag} --type=json -p {}",
        quoted(object.name()),
        quoted(&patch.to_string())
    )
}

/// The finalizer protects an object in use: a claim of a Pod, or the volume of a claim.
fn diagnose_in_use(facts: &Facts, object: &Object, finalizer: &str) -> Option<Finding> {
    let (user, volume) = match finalizer {
        "kubernetes.io/pvc-protection" => {
            let pod = claim::consumers(facts, object).find(|pod| protects(pod, object))?;
            // If the Pod is being deleted too, it may itself be blocked.
            if let Some(cause) = diagnose(facts, pod) {
                return Some(cause);
            }
            (pod.to_string(), facts.find("PersistentVolume", "", object.text("/spec/volumeName")))
        }
        "kubernetes.io/pv-protection" if object.text("/status/phase") == "Bound" => {
            let claim = |field: &str| object.text(&format!("/spec/claimRef/{field}"));
            (
                crate::model::object::display_name("PersistentVolumeClaim", claim("namespace"), claim("name")),
                Some(object),
            )
        }
        _ => return None,
    };
    let sentence = format!("{object} is being deleted, and stays while {user} uses it.");
    let finding =
        Finding::new(Component::Client, Reason::InUse, sentence).field(object, "metadata.finalizers", finalizer);
    let loss = match volume.map(|volume| volume.text("/spec/persistentVolumeReclaimPolicy")) {
        Some("Retain") => "the volume's data stays, because its reclaim policy is Retain",
        _ => "the volume's data is deleted with the claim, unless you first set the volume's reclaim policy to Retain",
    };
    Some(finding.next(format!("{loss}; to let the deletion finish, delete {user}")))
}

/// Whether the Pod protects its claim: from scheduling until deletion, even after it has terminated. An ephemeral
/// volume's claim is protected only until the node has shut the Pod down.
fn protects(pod: &Object, claim: &Object) -> bool {
    let is_shut_down =
        pod.deletion_timestamp().is_some() && pod.number("/metadata/deletionGracePeriodSeconds") == Some(0);
    let is_released = claim.is_controlled_by(pod) && is_shut_down;
    !pod.text("/spec/nodeName").is_empty() && !is_released
}

/// A dependent that the garbage collector is waiting for, if that is blocked itself.
fn diagnose_dependents(facts: &Facts, object: &Object) -> Option<Finding> {
    let kinds = ["ReplicaSet", "Pod", "Job"];
    let mut dependents =
        kinds.iter().flat_map(|kind| facts.all(kind)).filter(|dependent| dependent.is_controlled_by(object));
    dependents.find_map(|dependent| diagnose(facts, dependent))
}

/// The field manager that wrote the finalizer.
fn finalizer_manager<'a>(object: &'a Object, finalizer: &str) -> Option<&'a str> {
    let path = format!("/fieldsV1/f:metadata/f:finalizers/v:\"{}\"", finalizer.replace('~', "~0").replace('/', "~1"));
    let owns_finalizer = |manager: &&Value| manager.pointer(&path).is_some();
    object.list("/metadata/managedFields").iter().find(owns_finalizer)?["manager"].as_str()
}

/// Whether the field manager is an interactive client.
pub(crate) fn is_interactive(manager: &str) -> bool {
    ["kubectl", "helm", "k9s", "Mozilla", "curl", "python", "OpenAPI-Generator"]
        .iter()
        .any(|name| manager.starts_with(name))
}

/// Infers the owner of a finalizer or scheduling gate from its name: a built-in controller or third-party software.
pub(crate) fn owner_component(name: &str) -> Component {
    let domain = name.split('/').next().unwrap_or_default();
    let is_built_in = domain == "kubernetes.io" || domain.ends_with(".kubernetes.io") || domain.ends_with(".k8s.io");
    if is_built_in || !name.contains('/') { Component::Controllers } else { Component::Client }
}

/// A terminating Pod: within its grace period, or overdue because its node has not confirmed the termination.
fn diagnose_terminating(facts: &Facts, pod: &Object) -> Finding {
    let due = pod.deletion_timestamp();
    let node = facts.find("Node", "", pod.text("/spec/nodeName"));
    let node_fault = node.and_then(|node| node::diagnose_lost_heartbeat(facts, node));
    if let Some(node_fault) = node_fault {
        let finding = node_fault
            .prefaced(&format!("{pod} is being deleted, and stays until its node confirms that it has terminated."));
        return finding.next(format!(
            "if that machine is permanently lost: kubectl delete node {}",
            quoted(pod.text("/spec/nodeName"))
        ));
    }
    let is_overdue = due.is_some_and(|at| facts.age(at) > TERMINATION_SLACK_SECS);
    let deadline = due.map(time::format).unwrap_or_default();
    if pod.text("/spec/nodeName").is_empty() || !is_overdue {
        let hook = crate::rules::pod::pre_stop_note(pod);
        let sentence = format!("{pod} is terminating; its grace period ends at {deadline}.{hook}");
        let finding = Finding::new(Component::Workload, Reason::Terminating, sentence)
            .since(due)
            .normal_for(facts, TERMINATION_SLACK_SECS);
        let finding = pod
            .condition("DisruptionTarget")
            .iter()
            .fold(finding, |finding, condition| finding.condition(pod, condition));
        return finding.field(pod, "metadata.deletionTimestamp", deadline);
    }
    let sentence = format!("{pod} should have terminated at {deadline}; its kubelet cannot stop its containers.");
    let finding = Finding::new(Component::Kubelet, Reason::Terminating, sentence).since(due);
    let finding = match facts.latest_event(pod, &["FailedKillPod", "FailedPreStopHook"]) {
        Some(event) => finding.event(event),
        None => finding.field(pod, "metadata.deletionTimestamp", deadline),
    };
    finding.next(format!("check the kubelet log on {}", pod.text("/spec/nodeName")))
}

/// Whether the controllers are unavailable, which blocks every deletion that needs them.
pub(crate) fn controllers_unavailable(facts: &Facts) -> bool {
    matches!(Leader::Controllers.state(facts), LeaderState::Expired(_))
}
