//! Validates the source of a PersistentVolume.

use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::names;

use super::iscsi::{PORTAL_TOO_LONG, validate_iscsi};
use super::storage::validate_common_source;
use super::types::{MULTIPLE_TYPES, TYPES};
use crate::check::JsonField;
use crate::core::pod_spec::paths::validate_no_backsteps;

/// The order in which sources are checked, which differs from a Pod's.
const SOURCE_ORDER: [&str; 22] = [
    "hostPath",
    "gcePersistentDisk",
    "awsElasticBlockStore",
    "glusterfs",
    "flocker",
    "nfs",
    "rbd",
    "quobyte",
    "cephfs",
    "iscsi",
    "cinder",
    "fc",
    "flexVolume",
    "azureFile",
    "vsphereVolume",
    "photonPersistentDisk",
    "portworxVolume",
    "azureDisk",
    "scaleIO",
    "local",
    "storageos",
    "csi",
];

/// Validates a PersistentVolume's sources, of which there must be exactly one. `name` is the volume's name.
pub(crate) fn validate_persistent_sources(
    spec: &JsonField<'_>,
    name: &str,
    has_affinity: bool,
    errors: &mut ErrorList,
) {
    let mut found = false;
    for &(key, error_key, multiple_types_key) in
        SOURCE_ORDER.iter().filter_map(|key| TYPES.iter().find(|ty| ty.0 == *key))
    {
        let Some(source) = spec.get_opt(key) else { continue };
        if found && key != "flexVolume" {
            errors.push(field::forbidden(&spec.path.child(multiple_types_key), MULTIPLE_TYPES));
            continue;
        }
        found = true;
        let source = JsonField { value: source.value, path: spec.path.child(error_key) };
        validate_source(key, &source, name, errors);
        if key == "local" && !has_affinity {
            errors.push(field::required(&spec.path.child("nodeAffinity"), "Local volume requires node affinity"));
        }
    }
    if !found {
        errors.push(field::required(&spec.path, "must specify a volume type"));
    }
}

fn validate_source(key: &str, source: &JsonField<'_>, name: &str, errors: &mut ErrorList) {
    match key {
        "glusterfs" => {
            validate_common_source(key, source, errors);
            if let Some(namespace) = source.get_opt("endpointsNamespace") {
                if namespace.text().is_empty() {
                    let detail = "if the endpointnamespace is set, it must be a valid namespace name";
                    errors.push(field::invalid(&namespace.path, "", detail));
                } else {
                    namespace.validate_value(names::is_dns1123_label, errors);
                }
            }
        }
        "iscsi" => {
            let total = name.len() + 1 + source.str("targetPortal").len();
            if source.has("initiatorName") && total > 64 {
                errors.push(field::invalid(
                    &source.path.child("targetportal"),
                    source.str("targetPortal"),
                    PORTAL_TOO_LONG,
                ));
            }
            validate_iscsi(source, "must be valid format", errors);
            if let Some(secret) = source.get_opt("secretRef") {
                secret.required("name", errors);
            }
        }
        "cinder" | "storageos" => {
            validate_common_source(key, source, errors);
            if let Some(secret) = source.get_opt("secretRef") {
                secret.required("namespace", errors);
            }
        }
        "azureFile" => {
            validate_common_source(key, source, errors);
            if source.has("secretNamespace") {
                source.required("secretNamespace", errors);
            }
        }
        "local" => {
            if source.required("path", errors) {
                validate_no_backsteps(source.str("path"), &source.path.child("path"), errors);
            }
        }
        "csi" => {
            source.validate_csi_driver("driver", errors);
            source.required("volumeHandle", errors);
            for key in [
                "controllerPublishSecretRef",
                "controllerExpandSecretRef",
                "nodePublishSecretRef",
                "nodeExpandSecretRef",
            ] {
                if let Some(secret) = source.get_opt(key) {
                    secret.required_name("name", names::is_dns1123_subdomain, errors);
                    secret.required_name("namespace", names::is_dns1123_label, errors);
                }
            }
        }
        key => validate_common_source(key, source, errors),
    }
}
