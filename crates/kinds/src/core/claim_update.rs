//! Validates updates of a PersistentVolumeClaim (upstream's `ValidatePersistentVolumeClaimUpdate` and `…StatusUpdate`).

use serde_json::Value;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::path::Path;
use trireme_machinery::quantity::Quantity;
use trireme_machinery::{meta, names};

use crate::check::{IMMUTABLE, JsonField, semantic_eq, validate_immutable};
use crate::internal::unified_diff;
use crate::strategy::reset;

/// The legacy annotation for the storage class, which predates the field.
pub(super) const CLASS_ANNOTATION: &str = "volume.beta.kubernetes.io/storage-class";
const ATTRIBUTES_CLASS: &str = "volumeAttributesClassName";
const RESIZE_STATES: [&str; 5] = [
    "ControllerResizeInProgress",
    "ControllerResizeInfeasible",
    "NodeResizeInProgress",
    "NodeResizeInfeasible",
    "NodeResizePending",
];

/// A claim's volume and class can be set only once. While it is bound, its size and attributes class may change.
pub(super) fn validate_spec(new: &Value, old: &Value, errors: &mut ErrorList) {
    let (spec, old_spec, status) =
        (JsonField::field(new, "spec"), JsonField::field(old, "spec"), JsonField::field(old, "status"));
    let (mut after, mut before) = (spec.value.clone(), old_spec.value.clone());
    if old_spec.is_empty("volumeName") {
        reset(&mut before, spec.value, &["volumeName"]);
    }
    let [annotation, old_annotation] = [new, old].map(|claim| meta::annotation(claim, CLASS_ANNOTATION));
    let sets_class = !old_spec.has("storageClassName")
        && spec.has("storageClassName")
        && old_annotation.is_none_or(|class| class == spec.str("storageClassName"));
    if sets_class {
        reset(&mut after, old_spec.value, &["storageClassName"]);
    }
    let moves_to_field = sets_class && annotation.is_none();
    if !moves_to_field && annotation.unwrap_or_default() != old_annotation.unwrap_or_default() {
        let path = Path::new("metadata").child("annotations").child(CLASS_ANNOTATION);
        errors.push(field::invalid(&path, annotation.unwrap_or_default(), IMMUTABLE));
    }
    let [request, old_request] = [&spec, &old_spec].map(|spec| spec.get("resources").get("requests").get("storage"));
    let size = |amount: &JsonField<'_>| amount.quantity().unwrap_or_else(Quantity::zero);
    let is_bound = status.str("phase") == "Bound";
    // The same size may be written in other units.
    if is_bound || size(&request) == size(&old_request) {
        reset(&mut after, old_spec.value, &["resources", "requests", "storage"]);
    }
    if is_bound {
        reset(&mut after, old_spec.value, &[ATTRIBUTES_CLASS]);
    }
    if !semantic_eq(&after, &before) {
        let detail =
            "spec is immutable after creation except resources.requests and volumeAttributesClassName for bound claims";
        let diff = unified_diff("core.v1.PersistentVolumeClaimSpec", &before, &after);
        errors.push(field::forbidden(&spec.path, format!("{detail}\n{diff}")));
    }
    // A request may be lowered after an excessive expansion, as long as it still exceeds the capacity.
    if size(&request) < size(&old_request) && size(&request) <= size(&status.get("capacity").get("storage")) {
        errors.push(field::forbidden(&request.path, "field can not be less than status.capacity"));
    }
    // Upstream reports this field without its parent.
    validate_immutable(&JsonField::root(spec.value), &old_spec, "volumeMode", errors);
    let is_cleared =
        spec.is_empty(ATTRIBUTES_CLASS) && spec.value[ATTRIBUTES_CLASS] != old_spec.value[ATTRIBUTES_CLASS];
    if is_cleared && status.has("currentVolumeAttributesClassName") {
        let to = if spec.has(ATTRIBUTES_CLASS) { "empty string" } else { "nil" };
        let detail = format!("update to {to} is forbidden when status.currentVolumeAttributesClassName is not nil");
        errors.push(field::forbidden(&spec.path.child(ATTRIBUTES_CLASS), detail));
    }
}

/// Validates a status update.
pub(super) fn validate_status(new: &Value, _: &Value, errors: &mut ErrorList) {
    let status = JsonField::field(new, "status");
    for (_, amount) in status.entries("capacity") {
        validate_nonnegative(&amount, errors);
    }
    let path = status.path.child("allocatedResourceStatuses");
    for (resource, state) in status.entries("allocatedResourceStatuses") {
        errors.extend(validate_resource_name(resource, &path));
        if !RESIZE_STATES.contains(&state.text()) {
            errors.push(field::not_supported(&path, resource, RESIZE_STATES));
        }
    }
    for (resource, amount) in status.entries("allocatedResources") {
        let name_errors = validate_resource_name(resource, &status.path.child("allocatedResources"));
        if name_errors.is_empty() {
            validate_nonnegative(&amount, errors);
        }
        errors.extend(name_errors);
    }
}

/// A storage amount must not be negative.
pub(super) fn validate_nonnegative(amount: &JsonField<'_>, errors: &mut ErrorList) {
    if let Some(quantity) = amount.quantity().filter(Quantity::is_negative) {
        errors.push(field::invalid(&amount.path, &quantity.value(), "must be a valid resource quantity"));
    }
}

/// `storage` is the only native resource that a claim may name.
fn validate_resource_name(resource: &str, path: &Path) -> ErrorList {
    let name_errors = names::is_qualified_name(resource);
    if name_errors.is_empty() && super::pod_spec::is_native_resource(resource) && resource != "storage" {
        return vec![field::not_supported(path, resource, ["storage"])];
    }
    name_errors.into_iter().map(|detail| field::invalid(path, resource, detail)).collect()
}
