//! Stand-ins for the objects that a live fork could not copy, but that its other objects name. Without them, its
//! controllers would delete Pods, mark claims as lost, and reject new Pods. No I/O.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde_json::{Value, json};
use trireme_machinery::{meta, time, tree};

use super::gaps::Gaps;

const ANNOTATION: &str = "testing.trireme.dev/stand-in";
const DRIVER: &str = "stand-in.testing.trireme.dev";

pub(super) fn add(objects: &mut Vec<Value>, gaps: &Gaps, now: Timestamp) {
    objects.iter_mut().for_each(|object| drop_unread_owners(object, gaps));
    let of_kind = |kind| objects.iter().filter(move |it| meta::api_version(it) == "v1" && meta::kind(it) == kind);
    let pods = Vec::from_iter(of_kind("Pod"));
    let claims = Vec::from_iter(of_kind("PersistentVolumeClaim"));
    let mut added = Vec::new();
    let mut provide = |resource: &str, users: &[&Value], field: &str, build: &dyn Fn(&[&Value]) -> Value| {
        for (name, users) in by_field(users, field).into_iter().filter(|_| gaps.lacks(resource)) {
            let mut object = build(&users);
            meta::set_name(&mut object, name);
            added.push(object);
        }
    };
    provide("nodes", &pods, "nodeName", &|pods| node(pods, now));
    provide("persistentvolumes", &claims, "volumeName", &|claims| volume(claims[0]));
    provide(
        "storageclasses.storage.k8s.io",
        &claims,
        "storageClassName",
        &|_| json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "provisioner": DRIVER, "allowVolumeExpansion": true}),
    );
    provide("priorityclasses.scheduling.k8s.io", &pods, "priorityClassName", &|pods| {
        let spec = &pods[0]["spec"];
        json!({"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "value": spec["priority"], "preemptionPolicy": spec["preemptionPolicy"]})
    });
    provide(
        "runtimeclasses.node.k8s.io",
        &pods,
        "runtimeClassName",
        &|_| json!({"apiVersion": "node.k8s.io/v1", "kind": "RuntimeClass", "handler": "stand-in"}),
    );
    if gaps.lacks("nodes") && by_field(&pods, "nodeName").is_empty() {
        added.push(node(&[], now));
    }
    for (number, object) in added.iter_mut().enumerate() {
        meta::set_uid(object, &format!("00000000-0000-4000-8000-{number:012x}"));
        meta::set_annotation(object, ANNOTATION, "true");
        object["metadata"]["creationTimestamp"] = json!(time::format(now));
    }
    objects.extend(added);
}

/// Groups objects by the name in a field of their spec.
fn by_field<'a>(objects: &[&'a Value], field: &str) -> BTreeMap<&'a str, Vec<&'a Value>> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for object in objects {
        groups.entry(tree::text(object, &["spec", field])).or_default().push(*object);
    }
    groups.remove("");
    groups
}

/// It has room for any Pod, and the labels that its Pods select.
fn node(pods: &[&Value], now: Timestamp) -> Value {
    let mut node = trireme_simulator::node::object(1, now);
    let room = json!({"cpu": "1M", "memory": "1Pi", "ephemeral-storage": "1Pi", "pods": "1M"});
    node["status"]["capacity"] = room.clone();
    node["status"]["allocatable"] = room;
    for pod in pods {
        meta::set_label(&mut node, "kubernetes.io/hostname", tree::text(pod, &["spec", "nodeName"]));
        for (key, value) in pod["spec"]["nodeSelector"].as_object().into_iter().flatten() {
            node["metadata"]["labels"][key] = value.clone();
        }
    }
    node
}

fn volume(claim: &Value) -> Value {
    let spec = &claim["spec"];
    json!({
        "apiVersion": "v1", "kind": "PersistentVolume",
        "spec": {
            "claimRef": {"namespace": meta::namespace(claim), "name": meta::name(claim), "uid": meta::uid(claim)},
            "capacity": claim["status"].get("capacity").unwrap_or(&spec["resources"]["requests"]),
            "accessModes": spec["accessModes"], "volumeMode": spec["volumeMode"], "storageClassName": spec["storageClassName"],
            "hostPath": {"path": "/nonexistent"},
        },
        "status": {"phase": "Bound"},
    })
}

/// The garbage collector would take such an owner for deleted.
fn drop_unread_owners(object: &mut Value, gaps: &Gaps) {
    let is_unread = |owner: &Value| {
        let group = meta::api_version(owner).split_once('/').map_or("", |(group, _)| group);
        gaps.unread().any(|resource| resource.group == group && resource.kind == meta::kind(owner))
    };
    if let Some(Value::Array(owners)) = object.pointer_mut("/metadata/ownerReferences") {
        owners.retain(|owner| !is_unread(owner));
    }
}
