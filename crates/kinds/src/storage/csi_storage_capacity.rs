//! CSIStorageCapacity (v1 of storage.k8s.io).

use crate::check::{JsonField, NOT_NEGATIVE, validate_immutable};
use crate::core::pod_warnings;
use crate::definition::Definition;
use serde_json::Value;
use trireme_machinery::field::ErrorList;
use trireme_machinery::names;

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("storage.k8s.io", "v1", "CSIStorageCapacity", "csistoragecapacities")
        .requires_resource_version()
        .validator(validate)
        .update_validator(validate_update)
        .warn(warnings)
}

fn validate(obj: &Value, errors: &mut ErrorList) {
    let root = JsonField::root(obj);
    if root.has("nodeTopology") {
        root.validate_selector("nodeTopology", errors);
    }
    root.validate_name("storageClassName", names::is_dns1123_subdomain, errors);
    if root.get("capacity").quantity().is_some_and(|q| q.is_negative()) {
        root.invalid("capacity", NOT_NEGATIVE, errors);
    }
}

fn validate_update(new: &Value, old: &Value, errors: &mut ErrorList) {
    validate(new, errors);
    for key in ["nodeTopology", "storageClassName"] {
        validate_immutable(&JsonField::root(new), &JsonField::root(old), key, errors);
    }
}

/// Warns about deprecated Node labels.
fn warnings(capacity: &Value) -> Vec<String> {
    let (topology, mut warnings) = (JsonField::field(capacity, "nodeTopology"), Vec::new());
    pod_warnings::warn_selector_term(&topology, false, &mut warnings);
    for (key, _) in topology.entries("matchLabels") {
        warnings.extend(
            pod_warnings::label_deprecation(key).map(|message| format!("nodeTopology.matchLabels.{key}: {message}")),
        );
    }
    warnings
}
