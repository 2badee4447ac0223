//! Changes a source's objects as little as a fork allows. No I/O.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use trireme_inspect::access::Resource;
use trireme_kinds::Registry;
use trireme_machinery::{meta, tree};
use trireme_testing::simulation::{ANNOTATION, NODE_LABEL, SILENT};

fn is(object: &Value, api_version: &str, kind: &str) -> bool {
    meta::api_version(object) == api_version && meta::kind(object) == kind
}

/// Adds what a partial source lacks: the Namespaces of its objects, and the schemas of its definitions.
pub(super) fn complete(objects: &mut Vec<Value>) {
    let mut missing = BTreeSet::from_iter(objects.iter().map(meta::namespace).filter(|name| !name.is_empty()));
    for namespace in objects.iter().filter(|object| is(object, "v1", "Namespace")) {
        missing.remove(meta::name(namespace));
    }
    let namespace = |name| json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}, "status": {"phase": "Active"}});
    let namespaces = Vec::from_iter(missing.into_iter().map(namespace));
    objects.extend(namespaces);
    for definition in objects.iter_mut().filter(|it| is(it, "apiextensions.k8s.io/v1", "CustomResourceDefinition")) {
        let versions = definition.pointer_mut("/spec/versions").and_then(Value::as_array_mut).into_iter().flatten();
        for version in versions.filter(|version| version.is_object() && version["schema"].is_null()) {
            version["schema"] =
                json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
        }
    }
}

/// A definition without a schema for a custom resource, in place of the one that the caller may not read.
pub(super) fn definition(resource: &Resource) -> Option<Value> {
    let Resource { group, version, plural, kind, .. } = resource;
    if Registry::builtin().iter().any(|builtin| builtin.group == *group) {
        return None;
    }
    let names =
        json!({"plural": plural, "singular": kind.to_lowercase(), "kind": kind, "listKind": format!("{kind}List")});
    let mut version = json!({"name": version, "served": true, "storage": true});
    if resource.subresources.iter().any(|name| name == "status") {
        version["subresources"] = json!({"status": {}});
    }
    let scope = if resource.namespaced { "Namespaced" } else { "Cluster" };
    Some(json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("{plural}.{group}")},
        "spec": {"group": group, "names": names, "scope": scope, "versions": [version]},
        "status": {"acceptedNames": names, "conditions": [{"type": "Established", "status": "True"}]},
    }))
}

/// Empties a Secret's values. Tools keep a copy of them in annotations, so only those of Kubernetes' tokens stay.
pub(super) fn drop_secret_values(object: &mut Value) {
    if is(object, "v1", "Secret") {
        empty_values(object, "data");
        let annotations =
            object["metadata"].get_mut("annotations").and_then(Value::as_object_mut).into_iter().flatten();
        let is_public = |name: &str| name.starts_with("kubernetes.io/") || name.starts_with("meta.helm.sh/");
        annotations.filter(|(name, _)| !is_public(name)).for_each(|(_, value)| *value = json!(""));
    }
}

pub(super) fn empty_values(object: &mut Value, field: &str) {
    object
        .get_mut(field)
        .and_then(Value::as_object_mut)
        .into_iter()
        .flatten()
        .for_each(|(_, value)| *value = json!(""));
}

/// Hands the Nodes to the simulated kubelet, and frees the Leases that the source's controllers hold.
pub(super) fn simulate(objects: &mut Vec<Value>) {
    objects.retain(|it| !(is(it, "coordination.k8s.io/v1", "Lease") && meta::namespace(it) == "kube-system"));
    for node in objects.iter_mut().filter(|object| is(object, "v1", "Node")) {
        meta::set_label(node, NODE_LABEL, "true");
        let is_lost = |condition: &Value| condition["type"] == "Ready" && condition["status"] == "Unknown";
        if tree::items(&node["status"]["conditions"]).any(is_lost) {
            meta::set_annotation(node, ANNOTATION, SILENT);
        }
    }
}

/// The source's ranges of Service addresses, as the API server's flag has them.
pub(super) fn service_ranges(objects: &[Value]) -> Option<String> {
    let is_default = |it: &&Value| meta::kind(it) == "ServiceCIDR" && meta::name(it) == "kubernetes";
    let ranges = tree::items(&objects.iter().find(is_default)?["spec"]["cidrs"]).filter_map(Value::as_str);
    Some(Vec::from_iter(ranges).join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_keeps_its_keys_but_no_copy_of_a_value() {
        let annotations = json!({"kubectl.kubernetes.io/last-applied-configuration": "aHVudGVyMg==", "kubernetes.io/service-account.name": "a"});
        let mut secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"annotations": annotations}, "data": {"password": "aHVudGVyMg=="}});
        drop_secret_values(&mut secret);
        assert_eq!(secret["data"], json!({"password": ""}));
        assert!(!secret.to_string().contains("aHVudGVyMg"), "{secret}");
        assert_eq!(secret["metadata"]["annotations"]["kubernetes.io/service-account.name"], "a");
    }
}
