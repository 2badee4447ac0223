//! Explains a Pod that needs real root, on a node that runs in a user namespace.

use serde_json::Value;
use trireme_machinery::tree::items;

use crate::model::{Component, Facts, Finding, Object};

/// A user usually has 65,536 subordinate IDs, which follow the namespace's root.
const MAX_ID: i64 = 65_536;
const REMEDY: &str = "run it in a cluster that was started with sudo";

pub(super) fn explain(facts: &Facts, pod: &Object, finding: Finding) -> Finding {
    let node = facts.find("Node", "", pod.text("/spec/nodeName"));
    let Some(node) = node.filter(|node| node.at("/status/nodeInfo/runningInUserNamespace") == true) else {
        return finding;
    };
    let Some((cause, remedy)) = cause(pod, &finding).filter(|_| !finding.is_in_progress) else { return finding };
    let finding = finding.field(node, "status.nodeInfo.runningInUserNamespace", "true");
    finding.because(&format!("{node} runs without root, {cause}.")).first(remedy)
}

fn cause(pod: &Object, finding: &Finding) -> Option<(String, String)> {
    let mentions = |patterns: &[&str]| finding.mentions(patterns);
    let with_root = |cause: &str| Some((cause.to_owned(), REMEDY.to_owned()));
    if let Some(id) =
        ids(pod).find(|id| *id > MAX_ID).filter(|_| mentions(&["nvalid argument", "unmapped", "setg", "setu"]))
    {
        let remedy = format!("use IDs up to {MAX_ID} in the securityContext, or {REMEDY}");
        return Some((format!("and its user namespace lacks the ID {id}"), remedy));
    }
    if mentions(&["unable to setup user"]) {
        let remedy = format!("set a runAsUser and a runAsGroup up to {MAX_ID}, or {REMEDY}");
        return Some(("and its user namespace lacks the image's user".to_owned(), remedy));
    }
    if mentions(&["lchown", "Lchown"]) {
        return with_root("and its user namespace lacks the owner of a file in the image");
    }
    if pod.at("/spec/hostUsers") == false && matches!(finding.component, Component::Runtime | Component::Kubelet) {
        return with_root("so it has no IDs to give to a Pod with hostUsers: false");
    }
    if mentions(&["apparmor", "AppArmor"]) {
        return with_root("so it cannot load AppArmor profiles");
    }
    let has_privileges = |container: &Value| {
        let context = &container["securityContext"];
        context["privileged"] == true || items(&context["capabilities"]["add"]).next().is_some()
    };
    let wants_root = finding.component == Component::Volume || pod.containers().any(has_privileges);
    let is_denied = mentions(&["peration not permitted", "ermission denied", "must be superuser"]);
    if wants_root && is_denied {
        return with_root(
            "so even a privileged container cannot use devices, mount disks or change the kernel's settings",
        );
    }

    let has_host_path = pod.list("/spec/volumes").iter().any(|volume| volume["hostPath"].is_object());
    let is_root = |container: &Value| match container["securityContext"]["runAsUser"].as_i64() {
        Some(user) => user == 0,
        None => pod.at("/spec/securityContext/runAsUser") == 0,
    };
    if is_denied && has_host_path && !pod.containers().all(is_root) {
        let cause = "so your files in a hostPath volume belong to the container's user 0";
        return Some((cause.to_owned(), "to write to them, set runAsUser to 0, which is you on the host".to_owned()));
    }
    None
}

/// The users and groups that the Pod's spec names.
fn ids(pod: &Object) -> impl Iterator<Item = i64> {
    let contexts =
        pod.containers().map(|container| &container["securityContext"]).chain([pod.at("/spec/securityContext")]);
    let of_context = |context: &Value| {
        let single = ["runAsUser", "runAsGroup", "fsGroup"].map(|field| &context[field]);
        Vec::from_iter(single.into_iter().chain(items(&context["supplementalGroups"])).filter_map(Value::as_i64))
    };
    contexts.flat_map(of_context)
}
