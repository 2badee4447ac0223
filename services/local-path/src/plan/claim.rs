//! Decides whether a claim gets a volume on this node, and builds that volume.

use k8s_openapi::api::core::v1::{
    CSIPersistentVolumeSource, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, PersistentVolume,
    PersistentVolumeClaim, PersistentVolumeClaimSpec, PersistentVolumeSpec, VolumeNodeAffinity,
};
use k8s_openapi::api::storage::v1::StorageClass;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use trireme_client::Object as _;
use trireme_client::events::reference;

use super::{FINALIZER, NODE_ANNOTATION, PROVISIONED_BY, annotation};
use crate::PROVISIONER;

const STORAGE_PROVISIONER: &str = "volume.kubernetes.io/storage-provisioner";
const BETA_STORAGE_PROVISIONER: &str = "volume.beta.kubernetes.io/storage-provisioner";
const BETA_STORAGE_CLASS: &str = "volume.beta.kubernetes.io/storage-class";
const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
pub(crate) const HOSTNAME: &str = "kubernetes.io/hostname";

/// What to do about a claim.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Plan {
    Ignore,
    /// The claim needs something that a directory cannot provide.
    Reject(String),
    Provision,
}

/// Whether the PV controller is waiting for one of these provisioners to create the claim's volume.
pub(crate) fn is_pending(claim: &PersistentVolumeClaim, names: &[String]) -> bool {
    let provisioner = annotation(&claim.metadata, STORAGE_PROVISIONER)
        .or_else(|| annotation(&claim.metadata, BETA_STORAGE_PROVISIONER));
    let volume = claim.spec.as_ref().and_then(|spec| spec.volume_name.as_deref());
    names.iter().any(|name| provisioner == Some(name)) && volume.is_none_or(str::is_empty) && !claim.is_deleting()
}

pub(crate) fn class_name(claim: &PersistentVolumeClaim) -> &str {
    annotation(&claim.metadata, BETA_STORAGE_CLASS)
        .or_else(|| claim.spec.as_ref()?.storage_class_name.as_deref())
        .unwrap_or_default()
}

/// The name of the claim's volume, which is also its handle and the name of its directory.
pub(crate) fn volume_name(claim: &PersistentVolumeClaim) -> String {
    format!("pvc-{}", claim.uid())
}

pub(crate) fn plan(claim: &PersistentVolumeClaim, class: &StorageClass, node: &str, names: &[String]) -> Plan {
    let Some(spec) = claim.spec.as_ref().filter(|_| is_pending(claim, names) && names.contains(&class.provisioner))
    else {
        return Plan::Ignore;
    };
    let is_delayed = class.volume_binding_mode.as_deref() == Some("WaitForFirstConsumer");
    match annotation(&claim.metadata, SELECTED_NODE).filter(|selected| !selected.is_empty()) {
        Some(selected) if selected != node => Plan::Ignore,
        // No node will ever be selected for such a claim, so every node reports it.
        _ if !is_delayed => {
            Plan::Reject("volumeBindingMode Immediate is not supported: use WaitForFirstConsumer".into())
        }
        None => Plan::Ignore,
        Some(_) => unsupported(spec, class)
            .map_or(Plan::Provision, |feature| Plan::Reject(format!("{feature} is not supported"))),
    }
}

/// The first requested feature that a directory cannot provide.
fn unsupported(spec: &PersistentVolumeClaimSpec, class: &StorageClass) -> Option<String> {
    if let Some(mode) = spec.access_modes.iter().flatten().find(|mode| mode.ends_with("Many")) {
        return Some(format!("access mode {mode}"));
    }
    if let Some((parameter, _)) = class.parameters.iter().flatten().next() {
        return Some(format!("parameter {parameter:?}"));
    }
    let features = [
        ("volumeMode Block", spec.volume_mode.as_deref() == Some("Block")),
        ("a data source", spec.data_source.is_some() || spec.data_source_ref.is_some()),
        ("a selector", spec.selector.is_some()),
        ("a VolumeAttributesClass", spec.volume_attributes_class_name.as_ref().is_some_and(|name| !name.is_empty())),
        ("mountOptions", class.mount_options.as_ref().is_some_and(|options| !options.is_empty())),
    ];
    features.into_iter().find(|(_, is_requested)| *is_requested).map(|(feature, _)| feature.to_owned())
}

/// The claim's volume on `node`, whose hostname label is `hostname`. It has no host path, so the data directory can
/// move.
pub(crate) fn build_volume(
    claim: &PersistentVolumeClaim,
    class: &StorageClass,
    node: &str,
    hostname: &str,
) -> PersistentVolume {
    let name = volume_name(claim);
    let spec = claim.spec.clone().unwrap_or_default();
    let size = spec.resources.and_then(|resources| resources.requests?.remove_entry("storage"));
    let policy = class.reclaim_policy.as_deref().unwrap_or("Delete");
    let annotations = [(PROVISIONED_BY, PROVISIONER), (NODE_ANNOTATION, node)];
    PersistentVolume {
        metadata: ObjectMeta {
            name: Some(name.clone()),
            annotations: Some(annotations.map(|(key, value)| (key.to_owned(), value.to_owned())).into()),
            finalizers: (policy == "Delete").then(|| vec![FINALIZER.to_owned()]),
            ..ObjectMeta::default()
        },
        spec: Some(PersistentVolumeSpec {
            access_modes: spec.access_modes,
            capacity: Some(size.into_iter().collect()),
            claim_ref: Some(reference(claim)),
            csi: Some(CSIPersistentVolumeSource {
                driver: PROVISIONER.to_owned(),
                volume_handle: name,
                ..CSIPersistentVolumeSource::default()
            }),
            node_affinity: Some(affinity(hostname)),
            persistent_volume_reclaim_policy: Some(policy.to_owned()),
            storage_class_name: class.metadata.name.clone(),
            volume_mode: Some("Filesystem".to_owned()),
            ..PersistentVolumeSpec::default()
        }),
        status: None,
    }
}

fn affinity(hostname: &str) -> VolumeNodeAffinity {
    let requirement = NodeSelectorRequirement {
        key: HOSTNAME.to_owned(),
        operator: "In".to_owned(),
        values: Some(vec![hostname.to_owned()]),
    };
    let term = NodeSelectorTerm { match_expressions: Some(vec![requirement]), match_fields: None };
    VolumeNodeAffinity { required: Some(NodeSelector { node_selector_terms: vec![term] }) }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::from_json;

    fn objects() -> Value {
        json!({
            "claim": {
                "metadata": {
                    "name": "data", "namespace": "shop", "uid": "1234",
                    "annotations": {STORAGE_PROVISIONER: PROVISIONER, SELECTED_NODE: "node-1"},
                },
                "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
            },
            "class": {
                "metadata": {"name": "local-path"},
                "provisioner": PROVISIONER,
                "volumeBindingMode": "WaitForFirstConsumer",
            },
        })
    }

    /// The plan after setting `key` of the object at `pointer`.
    fn plan_with(pointer: &str, key: &str, value: Value) -> Plan {
        let mut objects = objects();
        objects.pointer_mut(pointer).unwrap()[key] = value;
        plan(&from_json(&objects["claim"]), &from_json(&objects["class"]), "node-1", &[PROVISIONER.to_owned()])
    }

    #[test]
    fn only_pending_claims_of_this_node_are_provisioned() {
        assert_eq!(plan_with("/claim/spec", "accessModes", json!(["ReadWriteOncePod"])), Plan::Provision);
        let beta = json!({BETA_STORAGE_PROVISIONER: PROVISIONER, SELECTED_NODE: "node-1"});
        assert_eq!(plan_with("/claim/metadata", "annotations", beta), Plan::Provision);
        for (pointer, key, value) in [
            ("/claim/metadata/annotations", SELECTED_NODE, "node-2"),
            ("/claim/metadata/annotations", SELECTED_NODE, ""),
            ("/claim/metadata/annotations", STORAGE_PROVISIONER, "example.com/other"),
            ("/claim/metadata", "deletionTimestamp", "2026-01-01T00:00:00Z"),
            ("/claim/spec", "volumeName", "disk"),
            ("/class", "provisioner", "example.com/other"),
        ] {
            assert_eq!(plan_with(pointer, key, json!(value)), Plan::Ignore, "{key}: {value}");
        }
    }

    #[test]
    fn unsupported_features_are_rejected_by_name() {
        let source = json!({"kind": "PersistentVolumeClaim", "name": "original"});
        for (pointer, key, value, expected) in [
            ("/claim/spec", "volumeMode", json!("Block"), "Block"),
            ("/claim/spec", "accessModes", json!(["ReadWriteOnce", "ReadWriteMany"]), "ReadWriteMany"),
            ("/claim/spec", "accessModes", json!(["ReadOnlyMany"]), "ReadOnlyMany"),
            ("/claim/spec", "dataSource", source.clone(), "data source"),
            ("/claim/spec", "dataSourceRef", source, "data source"),
            ("/claim/spec", "selector", json!({"matchLabels": {"a": "b"}}), "selector"),
            ("/claim/spec", "volumeAttributesClassName", json!("fast"), "VolumeAttributesClass"),
            ("/class", "parameters", json!({"type": "ssd"}), "\"type\""),
            ("/class", "mountOptions", json!(["noatime"]), "mountOptions"),
            ("/class", "volumeBindingMode", json!("Immediate"), "Immediate"),
        ] {
            let plan = plan_with(pointer, key, value);
            assert!(matches!(&plan, Plan::Reject(reason) if reason.contains(expected)), "{key}: {plan:?}");
        }
    }

    #[test]
    fn the_volume_is_bound_to_the_claim_and_pinned_to_the_node() {
        let objects = objects();
        let (claim, mut class) = (from_json(&objects["claim"]), from_json(&objects["class"]));
        let on_host = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": ["host-1"]});
        let expected = json!({
            "metadata": {
                "name": "pvc-1234",
                "annotations": {"pv.kubernetes.io/provisioned-by": "local-path.trireme.io", NODE_ANNOTATION: "node-1"},
                "finalizers": ["external-provisioner.volume.kubernetes.io/finalizer"],
            },
            "spec": {
                "accessModes": ["ReadWriteOnce"],
                "capacity": {"storage": "1Gi"},
                "claimRef": {
                    "apiVersion": "v1", "kind": "PersistentVolumeClaim", "namespace": "shop", "name": "data", "uid": "1234",
                },
                "csi": {"driver": "local-path.trireme.io", "volumeHandle": "pvc-1234"},
                "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [on_host]}]}},
                "persistentVolumeReclaimPolicy": "Delete",
                "storageClassName": "local-path",
                "volumeMode": "Filesystem",
            },
        });
        assert_eq!(build_volume(&claim, &class, "node-1", "host-1"), from_json(&expected));

        class.reclaim_policy = Some("Retain".into());
        let retained = build_volume(&claim, &class, "node-1", "host-1");
        assert_eq!(retained.metadata.finalizers, None);
        assert_eq!(retained.spec.unwrap().persistent_volume_reclaim_policy.unwrap(), "Retain");
    }
}
