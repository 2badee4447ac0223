//! Finds what blocks the deletion of an object.

use serde_json::{Value, json};
use trireme_machinery::time;

use crate::answer::{Answer, Component};
use crate::facts::Facts;
use crate::leaders::{Leader, LeaderState};
use crate::object::Object;
use crate::text::quoted;
use crate::{claim, namespace, node};

/// Seconds by which a Pod's termination may exceed its grace period.
const TERMINATION_SLACK: i64 = 10;

/// The built-in finalizers, and the components that remove them.
const BUILT_IN_FINALIZERS: [(&str, Component, &str); 9] = [
    ("foregroundDeletion", Component::Controllers, "the garbage collector, once all that it owns is gone"),
    ("orphan", Component::Controllers, "the garbage collector"),
    ("kubernetes", Component::Controllers, "the namespace controller"),
    ("kubernetes.io/pvc-protection", Component::Controllers, "the controller that protects claims in use"),
    ("kubernetes.io/pv-protection", Component::Controllers, "the controller that protects volumes in use"),
    ("batch.kubernetes.io/job-tracking", Component::Controllers, "the job controller"),
    ("service.kubernetes.io/load-balancer-cleanup", Component::CloudController, "the cloud controller"),
    ("external-provisioner.volume.kubernetes.io/finalizer", Component::Volume, "the volume's provisioner"),
    ("customresourcecleanup.apiextensions.k8s.io", Component::Apiserver, "the API server, once its objects are gone"),
];

/// What blocks the deletion of an object.
pub(crate) fn answer(facts: &Facts, object: &Object) -> Option<Answer> {
    let deleted = object.deleted()?;
    if object.kind() == "Namespace" {
        return Some(namespace::answer(facts, object));
    }
    let finalizers: Vec<&str> = object.list("/metadata/finalizers").iter().filter_map(Value::as_str).collect();
    if !finalizers.is_empty() {
        return Some(held(facts, object, &finalizers).since(Some(deleted)));
    }
    if object.kind() == "Pod" { Some(terminating(facts, object)) } else { None }
}

/// Finalizers block it. Being in use is reported first, since removing a finalizer would then delete it under its user.
fn held(facts: &Facts, object: &Object, finalizers: &[&str]) -> Answer {
    let used = finalizers.iter().find_map(|finalizer| in_use(facts, object, finalizer));
    let owns = || if finalizers.contains(&"foregroundDeletion") { dependent(facts, object) } else { None };
    // Built-in finalizers are removed while their components run. For a third party's, that is not certain.
    let foreign = finalizers.iter().copied().find(|finalizer| known(finalizer).is_none());
    let answer = used.or_else(owns).unwrap_or_else(|| awaited(facts, object, foreign.unwrap_or(finalizers[0])));
    finalizers.iter().fold(answer, |answer, finalizer| answer.field(object, "metadata.finalizers", *finalizer))
}

fn known(finalizer: &str) -> Option<(Component, &'static str)> {
    BUILT_IN_FINALIZERS
        .iter()
        .find(|(name, _, _)| *name == finalizer)
        .map(|(_, component, remover)| (*component, *remover))
}

/// The finalizer's owner has to remove it.
fn awaited(facts: &Facts, object: &Object, finalizer: &str) -> Answer {
    let known = known(finalizer);
    let setter = setter(object, finalizer);
    let (component, remover) = match (known, setter) {
        (Some((component, remover)), _) => (component, remover.to_owned()),
        (None, Some(manager)) if is_interactive(manager) => (Component::Client, format!("its owner ({manager})")),
        (None, Some(manager)) => (Component::Controllers, manager.to_owned()),
        (None, None) => (owner(finalizer), "the controller that the finalizer is named after".to_owned()),
    };
    let outage_note = if component == Component::Controllers && known.is_some() {
        Leader::Controllers.outage_note(facts)
    } else {
        String::new()
    };
    let sentence =
        format!("{object} is being deleted, and stays until {remover} removes the finalizer {finalizer}{outage_note}.");
    let answer = Answer::new(component, "Finalizer", sentence).field(object, "metadata.finalizers", finalizer);
    if known.is_some() {
        return answer;
    }
    let step = "if that controller is gone, clean up its resources manually, then run:";
    answer.next(step).next(removal(object, finalizer))
}

/// The command that removes only this finalizer. It fails if the list has changed.
fn removal(object: &Object, finalizer: &str) -> String {
    let index = object.list("/metadata/finalizers").iter().position(|one| one == finalizer).unwrap_or_default();
    let path = format!("/metadata/finalizers/{index}");
    let patch = json!([{"op": "test", "path": path, "value": finalizer}, {"op": "remove", "path": path}]);
    let (resource, n) = (object.kind().to_lowercase(), crate::text::flag(object.namespace()));
    format!("kubectl patch {resource} {}{n} --type=json -p {}", quoted(object.name()), quoted(&patch.to_string()))
}

/// The finalizer protects an object in use: a claim of a Pod, or the volume of a claim.
fn in_use(facts: &Facts, object: &Object, finalizer: &str) -> Option<Answer> {
    let user = match finalizer {
        "kubernetes.io/pvc-protection" => {
            let pod = claim::users(facts, object).find(|pod| protects(pod, object))?;
            // The user is being deleted too, and may be blocked itself.
            if let Some(cause) = answer(facts, pod) {
                return Some(cause);
            }
            pod.to_string()
        }
        "kubernetes.io/pv-protection" if object.text("/status/phase") == "Bound" => {
            let claim = |field: &str| object.text(&format!("/spec/claimRef/{field}"));
            crate::object::named("PersistentVolumeClaim", claim("namespace"), claim("name"))
        }
        _ => return None,
    };
    let sentence = format!("{object} is being deleted, and stays while {user} uses it.");
    let answer = Answer::new(Component::Client, "InUse", sentence).field(object, "metadata.finalizers", finalizer);
    Some(answer.next(format!("delete {user}")))
}

/// Whether the Pod protects its claim: from scheduling until deletion, even after it has terminated. An ephemeral
/// volume's claim is protected only until the node has shut the Pod down.
fn protects(pod: &Object, claim: &Object) -> bool {
    let is_shut_down = pod.deleted().is_some() && pod.number("/metadata/deletionGracePeriodSeconds") == Some(0);
    let is_released = claim.is_of(pod) && is_shut_down;
    !pod.text("/spec/nodeName").is_empty() && !is_released
}

/// A dependent that the garbage collector is waiting for, if that is blocked itself.
fn dependent(facts: &Facts, object: &Object) -> Option<Answer> {
    let kinds = ["ReplicaSet", "Pod", "Job"];
    let mut left = kinds.iter().flat_map(|kind| facts.all(kind)).filter(|one| one.is_of(object));
    left.find_map(|one| answer(facts, one))
}

/// The field manager that wrote the finalizer.
fn setter<'a>(object: &'a Object, finalizer: &str) -> Option<&'a str> {
    let path = format!("/fieldsV1/f:metadata/f:finalizers/v:\"{}\"", finalizer.replace('~', "~0").replace('/', "~1"));
    let wrote = |manager: &&Value| manager.pointer(&path).is_some();
    object.list("/metadata/managedFields").iter().find(wrote)?["manager"].as_str()
}

/// Whether the field manager is an interactive client.
fn is_interactive(manager: &str) -> bool {
    ["kubectl", "helm", "k9s", "Mozilla", "curl", "python", "OpenAPI-Generator"]
        .iter()
        .any(|name| manager.starts_with(name))
}

/// The owner of a finalizer or gate, judging by its name: a built-in controller or third-party software.
pub(crate) fn owner(name: &str) -> Component {
    let domain = name.split('/').next().unwrap_or_default();
    let is_own = domain == "kubernetes.io" || domain.ends_with(".kubernetes.io") || domain.ends_with(".k8s.io");
    if is_own || !name.contains('/') { Component::Controllers } else { Component::Client }
}

/// A terminating Pod: within its grace period, or overdue because its node has not confirmed the termination.
fn terminating(facts: &Facts, pod: &Object) -> Answer {
    let due = pod.deleted();
    let node = facts.find("Node", "", pod.text("/spec/nodeName"));
    let node_fault = node.and_then(|node| node::heartbeat_lost(facts, node));
    if let Some(node_fault) = node_fault {
        let sentence = format!(
            "{pod} is being deleted, and stays until its node confirms that it has terminated. {}",
            node_fault.sentence
        );
        let answer = Answer { sentence, ..node_fault };
        return answer.next(format!(
            "if that machine is gone for good: kubectl delete node {}",
            quoted(pod.text("/spec/nodeName"))
        ));
    }
    let late = due.is_some_and(|at| facts.age(at) > TERMINATION_SLACK);
    let deadline = due.map(time::format).unwrap_or_default();
    if pod.text("/spec/nodeName").is_empty() || !late {
        let hook = crate::pod::pre_stop_note(pod);
        let sentence = format!("{pod} is terminating; its grace period ends at {deadline}.{hook}");
        let answer = Answer::new(Component::Workload, "Terminating", sentence).since(due);
        let answer = pod.condition("DisruptionTarget").iter().fold(answer, |answer, why| answer.condition(pod, why));
        return answer.field(pod, "metadata.deletionTimestamp", deadline);
    }
    let sentence = format!("{pod} should have terminated at {deadline}; its kubelet cannot stop its containers.");
    let answer = Answer::new(Component::Kubelet, "Terminating", sentence).since(due);
    let answer = match facts.event(pod, &["FailedKillPod", "FailedPreStopHook"]) {
        Some(event) => answer.event(event),
        None => answer.field(pod, "metadata.deletionTimestamp", deadline),
    };
    answer.next(format!("check the kubelet log on {}", pod.text("/spec/nodeName")))
}

/// Whether the controllers are unavailable, which blocks every deletion that needs them.
pub(crate) fn controllers_unavailable(facts: &Facts) -> bool {
    matches!(Leader::Controllers.state(facts), LeaderState::Expired(_))
}
