//! What a reset does with an object that differs from the checkpoint. No I/O.
//!
//! Everything returns to the checkpoint, except what describes a running machine or process: a reset cannot change
//! those, and their objects must stay true.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use trireme_machinery::gvk::GroupResource;
use trireme_machinery::{meta, tree};

use super::reset_volumes::{self, Files};

/// The most fields that are listed for one object.
const MAX_FIELDS: usize = 10;
/// The prefixes of the taints that follow from a node's state.
const STATE_TAINTS: [&str; 3] = ["node.kubernetes.io/", "node.cloudprovider.kubernetes.io/", "trireme.dev/"];
/// The prefixes of the labels and annotations that Trireme's components put on a Node.
const OWN_KEYS: [&str; 2] = ["trireme.dev/", "trireme.node-restriction.kubernetes.io/"];
/// The field manager of `trireme token create` in every release.
const OWN_MANAGER: &str = "trireme";

#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize)]
pub(super) enum Action {
    Create,
    Update,
    /// A deletion and then a creation, because no client expects this change in an update.
    Replace,
    Delete,
}

/// What a decision depends on besides the object.
pub(super) struct Cluster<'a> {
    /// The names of the nodes with a real kubelet.
    pub(super) machines: BTreeSet<String>,
    /// The UIDs of the checkpoint's PersistentVolumeClaims.
    pub(super) claims: BTreeSet<String>,
    /// The name of the Checkpoint that undoes this reset.
    pub(super) undo: Option<&'a str>,
}

pub(super) struct Decision {
    /// The action, and the object to write unless it is deleted. `None` leaves the object alone.
    pub(super) change: Option<(Action, Option<Value>)>,
    pub(super) files: Option<Files>,
}

pub(super) fn decide(
    resource: &GroupResource,
    saved: Option<&Value>,
    current: Option<&Value>,
    cluster: &Cluster<'_>,
) -> Decision {
    // Without machines, a volume holds no files.
    if *resource != GroupResource::new("", "persistentvolumes") || cluster.machines.is_empty() {
        return Decision { change: change(resource, saved, current, &cluster.machines), files: None };
    }
    let has_claim = current.is_some_and(|it| cluster.claims.contains(tree::text(it, &["spec", "claimRef", "uid"])));
    let (restored, files) = reset_volumes::restore(saved, current, has_claim, cluster.undo);
    Decision { change: change(resource, restored.as_ref(), current, &cluster.machines), files }
}

fn change(
    resource: &GroupResource,
    saved: Option<&Value>,
    current: Option<&Value>,
    machines: &BTreeSet<String>,
) -> Option<(Action, Option<Value>)> {
    let object = current.or(saved)?;
    let is_machine = |name: &str| machines.contains(name);
    let is_on_machine = |object: &Value| is_machine(tree::text(object, &["spec", "nodeName"]));
    let namespace = meta::namespace(object);
    let mut restored = saved.cloned();
    match (resource.group.as_str(), resource.resource.as_str()) {
        ("coordination.k8s.io", "leases")
            if matches!(namespace, "kube-system" | "kube-node-lease") || (saved.is_some() && current.is_some()) =>
        {
            return None;
        }
        ("", "configmaps" | "secrets") if describes_cluster(namespace, meta::name(object)) => return None,
        ("storage.k8s.io", "csinodes") if is_machine(meta::name(object)) => return None,
        ("storage.k8s.io", "volumeattachments") | ("resource.k8s.io", "resourceslices") if is_on_machine(object) => {
            return None;
        }
        // Another client's edit is undone.
        ("rbac.authorization.k8s.io" | "admissionregistration.k8s.io", _)
            if current.is_some_and(admits_machines)
                && (saved.is_none() || managers(object).all(|entry| entry["manager"] == OWN_MANAGER)) =>
        {
            return None;
        }
        ("", "nodes") if is_machine(meta::name(object)) => restored = Some(restore_node(saved?, current?)),
        ("", "pods") => {
            if let Some(pod) = restored.as_mut().filter(|pod| is_on_machine(pod) && !has_finished(pod)) {
                match current.filter(|current| is_same_object(pod, current) && !has_finished(current)) {
                    Some(running) => pod["status"] = running["status"].clone(),
                    None => forget_containers(pod),
                }
            }
        }
        _ => {}
    }
    let action = match (&restored, current) {
        (None, _) => Action::Delete,
        (Some(_), None) => Action::Create,
        (Some(restored), Some(current)) if restored == current => return None,
        (Some(restored), Some(current)) => {
            let is_revived = resource.resource == "pods" && has_finished(current) && !has_finished(restored);
            if is_same_object(restored, current) && !is_revived { Action::Update } else { Action::Replace }
        }
    };
    Some((action, restored))
}

/// The cluster's membership, specification, keys and join tokens.
fn describes_cluster(namespace: &str, name: &str) -> bool {
    match namespace {
        "kube-system" => name.starts_with("trireme-") || name.starts_with("bootstrap-token-"),
        "kube-public" => name == "cluster-info",
        _ => false,
    }
}

/// Whether an update can turn `current` into `saved`: none changes a UID, cancels a deletion or unbinds a Pod.
fn is_same_object(saved: &Value, current: &Value) -> bool {
    meta::uid(saved) == meta::uid(current)
        && (meta::is_deleting(saved) || !meta::is_deleting(current))
        && (meta::kind(saved) != "Pod" || saved["spec"]["nodeName"] == current["spec"]["nodeName"])
}

fn has_finished(pod: &Value) -> bool {
    matches!(tree::text(pod, &["status", "phase"]), "Succeeded" | "Failed")
}

/// Whether this is one of the roles and policies that `trireme token create` installs for joined machines.
fn admits_machines(object: &Value) -> bool {
    let name = meta::name(object);
    // Add-ons have the same manager, and other names.
    (name.starts_with("trireme:") || name.ends_with(".trireme.io"))
        && managers(object).any(|entry| entry["manager"] == OWN_MANAGER)
}

fn managers(object: &Value) -> impl Iterator<Item = &Value> {
    tree::items(&object["metadata"]["managedFields"])
}

/// Gives a Pod the status of one that has just been scheduled, so that its kubelet starts it again.
fn forget_containers(pod: &mut Value) {
    let Some(status) = pod["status"].as_object_mut() else { return };
    let kept = ["qosClass", "conditions", "resourceClaimStatuses", "extendedResourceClaimStatus"];
    status.retain(|field, _| kept.contains(&field.as_str()));
    status.insert("phase".to_owned(), json!("Pending"));
    if let Some(Value::Array(conditions)) = status.get_mut("conditions") {
        conditions.retain(|condition| condition["type"] == "PodScheduled");
    }
}

/// The current Node, with the labels, annotations, taints and cordon of the saved one.
fn restore_node(saved: &Value, current: &Value) -> Value {
    let mut node = current.clone();
    let is_condition = |taint: &&Value| STATE_TAINTS.iter().any(|it| tree::text(taint, &["key"]).starts_with(it));
    let chosen = tree::items(&saved["spec"]["taints"]).filter(|taint| !is_condition(taint));
    let taints = Vec::from_iter(chosen.chain(tree::items(&current["spec"]["taints"]).filter(is_condition)));
    for (section, field, value) in [
        ("metadata", "labels", restore_node_map(saved, current, "labels")),
        ("metadata", "annotations", restore_node_map(saved, current, "annotations")),
        ("spec", "unschedulable", saved["spec"]["unschedulable"].clone()),
        ("spec", "taints", if taints.is_empty() { Value::Null } else { json!(taints) }),
    ] {
        match value {
            Value::Null => drop(tree::remove(&mut node, &[section, field])),
            value => node[section][field] = value,
        }
    }
    node
}

/// The saved labels or annotations, except for those that the machine has reported. Kubelets and network plugins
/// write theirs through the status subresource.
fn restore_node_map(saved: &Value, current: &Value, field: &str) -> Value {
    let is_reporter = |entry: &&Value| {
        let manager = tree::text(entry, &["manager"]);
        entry["subresource"] == "status" || ["kubelet", "trireme-kubelet", "trireme-network"].contains(&manager)
    };
    let is_reported = |key: &str| {
        let owns =
            |entry: &Value| entry["fieldsV1"]["f:metadata"][format!("f:{field}")][format!("f:{key}")].is_object();
        OWN_KEYS.iter().any(|prefix| key.starts_with(prefix)) || managers(current).filter(is_reporter).any(owns)
    };
    let entries = |node: &Value| node["metadata"][field].as_object().cloned().unwrap_or_default();
    let mut map = entries(saved);
    map.retain(|key, _| !is_reported(key));
    map.extend(entries(current).into_iter().filter(|(key, _)| is_reported(key)));
    if map.is_empty() { Value::Null } else { Value::Object(map) }
}

/// The order of the creations. Deletions go in the opposite one.
pub(super) fn rank(resource: &GroupResource) -> u8 {
    match resource.resource.as_str() {
        "namespaces" | "customresourcedefinitions" => 0,
        // A bound volume without its claim would be released.
        "persistentvolumes" => 2,
        "pods" => 3,
        _ => 1,
    }
}

/// The paths of the first fields that differ. They have no values, which might be secret.
pub(super) fn differing_fields(a: &Value, b: &Value) -> Vec<String> {
    fn walk(path: &str, a: &Value, b: &Value, found: &mut Vec<String>) {
        if a == b || found.len() >= MAX_FIELDS || path == ".metadata.managedFields" {
            return;
        }
        match (a, b) {
            (Value::Object(x), Value::Object(y)) => {
                for key in BTreeSet::from_iter(x.keys().chain(y.keys())) {
                    walk(&format!("{path}.{key}"), &a[key], &b[key], found);
                }
            }
            (Value::Array(x), Value::Array(y)) if x.len() == y.len() => {
                x.iter().zip(y).enumerate().for_each(|(index, (a, b))| walk(&format!("{path}[{index}]"), a, b, found));
            }
            _ => found.push(path.trim_start_matches('.').chars().take(200).collect()),
        }
    }
    let mut found = Vec::new();
    walk("", a, b, &mut found);
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(resource: &str, saved: &Value, current: &Value) -> Option<(Action, Option<Value>)> {
        let (plural, group) = resource.split_once('.').unwrap_or((resource, ""));
        let present = |object| Some(object).filter(|object: &&Value| !object.is_null());
        change(&GroupResource::new(group, plural), present(saved), present(current), &["real".to_owned()].into())
    }

    fn pod(node: &str, status: &Value) -> Value {
        json!({"kind": "Pod", "metadata": {"uid": "u"}, "spec": {"nodeName": node}, "status": status})
    }

    #[test]
    fn a_running_container_keeps_its_status_and_a_lost_one_starts_again() {
        let saved = pod("real", &json!({"phase": "Running", "podIP": "10.0.0.1"}));
        assert_eq!(plan("pods", &saved, &pod("real", &json!({"phase": "Running", "podIP": "10.0.0.2"}))), None);
        let pending = Some(pod("real", &json!({"phase": "Pending"})));
        assert_eq!(plan("pods", &saved, &Value::Null), Some((Action::Create, pending.clone())));
        assert_eq!(plan("pods", &saved, &pod("real", &json!({"phase": "Failed"}))), Some((Action::Replace, pending)));
        let simulated = pod("simulated", &saved["status"]);
        assert_eq!(plan("pods", &simulated, &Value::Null), Some((Action::Create, Some(simulated))));
    }

    #[test]
    fn what_no_update_can_do_is_a_deletion_and_a_creation() {
        let action = |current: Value| plan("configmaps", &json!({"metadata": {"uid": "a"}}), &current).map(|it| it.0);
        assert_eq!(action(json!({"metadata": {"uid": "a"}, "data": {}})), Some(Action::Update));
        assert_eq!(action(json!({"metadata": {"uid": "b"}})), Some(Action::Replace));
        assert_eq!(
            action(json!({"metadata": {"uid": "a", "deletionTimestamp": "2026-01-01T00:00:00Z"}})),
            Some(Action::Replace)
        );
    }

    #[test]
    fn a_machine_loses_a_tests_changes_but_keeps_its_state() {
        let node = |spec: Value, status: &str| json!({"metadata": {"name": "real"}, "spec": spec, "status": status});
        let not_ready = json!({"key": "node.kubernetes.io/not-ready"});
        let current = node(json!({"unschedulable": true, "taints": [{"key": "test"}, not_ready]}), "now");
        let expected = node(json!({"taints": [not_ready]}), "now");
        assert_eq!(plan("nodes", &node(json!({}), "then"), &current), Some((Action::Update, Some(expected))));
        assert_eq!(plan("nodes", &Value::Null, &current), None);
        assert_eq!(plan("nodes", &current, &Value::Null), None);
        let members = json!({"metadata": {"namespace": "kube-system", "name": "trireme-control-plane"}});
        assert_eq!(plan("configmaps", &Value::Null, &members), None);
    }

    #[test]
    fn what_joined_machines_rely_on_stays() {
        let gateway = "trireme.node-restriction.kubernetes.io/gateway";
        let fields = json!({"f:metadata": {"f:annotations": {"f:flannel.alpha.coreos.com/public-ip": {}}}});
        let mut node = json!({"metadata": {
            "name": "real",
            "labels": {gateway: "192.0.2.1", "test": "1"},
            "annotations": {"flannel.alpha.coreos.com/public-ip": "192.0.2.1"},
            "managedFields": [{"manager": "flanneld", "subresource": "status", "fieldsV1": fields}],
        }});
        let saved = json!({"metadata": {"name": "real", "labels": {"trireme.dev/starting": "true"}}});
        let restored = plan("nodes", &saved, &node).unwrap().1;
        tree::remove(&mut node, &["metadata", "labels", "test"]);
        assert_eq!(restored, Some(node));

        let role = |managers: &[&str]| {
            let managers = Vec::from_iter(managers.iter().map(|manager| json!({"manager": manager})));
            json!({"metadata": {"name": "trireme:node-certificates", "managedFields": managers}})
        };
        let action = |saved, current| plan("clusterroles.rbac.authorization.k8s.io", &saved, &current).map(|it| it.0);
        assert_eq!(action(Value::Null, role(&["trireme"])), None);
        assert_eq!(action(Value::Null, role(&["kubectl"])), Some(Action::Delete));
        assert_eq!(action(role(&["trireme"]), Value::Null), Some(Action::Create));
        assert_eq!(action(role(&["trireme"]), role(&["trireme", "kubectl"])), Some(Action::Update));
    }

    #[test]
    fn differences_name_fields_but_no_values() {
        let secret = |value: &str| json!({"data": {"password": value, "user": "same"}, "list": [{"a": value}]});
        assert_eq!(differing_fields(&secret("old"), &secret("new")), ["data.password", "list[0].a"]);
    }
}
