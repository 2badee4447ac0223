//! Validates claims, including those of ephemeral volumes.

use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::names;

use crate::check::{JsonField, POSITIVE};
use crate::core::pod_spec::resources::validate_quantity;
use crate::metadata;

pub(super) fn validate_ephemeral(
    source: &JsonField<'_>,
    volume: &JsonField<'_>,
    pod_name: Option<&str>,
    errors: &mut ErrorList,
) {
    match source.get_opt("volumeClaimTemplate") {
        None => errors.push(field::required(&source.path.child("volumeClaimTemplate"), "")),
        Some(template) => {
            metadata::validate_template(&template.get("metadata"), errors);
            validate_claim_spec(&template.get("spec"), errors);
        }
    }
    let name = volume.str("name");
    if let Some(pod_name) = pod_name.filter(|_| !name.is_empty()) {
        let claim = format!("{pod_name}-{name}");
        for message in names::is_dns1123_subdomain(&claim) {
            volume.invalid("name", format!("PVC name {claim:?}: {message}"), errors);
        }
    }
}

const ACCESS_MODES: [&str; 4] = ["ReadOnlyMany", "ReadWriteMany", "ReadWriteOnce", "ReadWriteOncePod"];

/// Validates access modes.
pub(crate) fn validate_access_modes(spec: &JsonField<'_>, detail: &str, errors: &mut ErrorList) {
    spec.required_with_detail("accessModes", detail, errors);
    let modes: Vec<&str> = spec.list("accessModes").iter().map(JsonField::text).collect();
    let path = spec.path.child("accessModes");
    for mode in modes.iter().filter(|m| !ACCESS_MODES.contains(m)) {
        errors.push(field::not_supported(&path, mode, ACCESS_MODES));
    }
    let has_rwop = modes.contains(&"ReadWriteOncePod");
    if has_rwop && modes.iter().any(|m| *m != "ReadWriteOncePod" && ACCESS_MODES.contains(m)) {
        errors.push(field::forbidden(&path, "may not use ReadWriteOncePod with other access modes"));
    }
}

/// Validates a claim's spec.
pub(crate) fn validate_claim_spec(spec: &JsonField<'_>, errors: &mut ErrorList) {
    validate_access_modes(spec, "at least 1 access mode is required", errors);
    spec.validate_selector("selector", errors);
    let path = spec.path.child("resources").key("storage");
    match spec.get("resources").get("requests").get_opt("storage") {
        None => errors.push(field::required(&path, "")),
        Some(storage) => {
            let storage = JsonField { value: storage.value, path };
            if storage.quantity().is_some_and(|q| q.is_zero() || q.is_negative()) {
                errors.push(field::invalid(&storage.path, storage.text(), POSITIVE));
            } else {
                validate_quantity("storage", &storage, errors);
            }
        }
    }
    for key in ["storageClassName", "volumeAttributesClassName"] {
        if !spec.is_empty(key) {
            spec.validate_name(key, names::is_dns1123_subdomain, errors);
        }
    }
    spec.one_of("volumeMode", &["Block", "Filesystem"], errors);
    for key in ["dataSource", "dataSourceRef"] {
        if let Some(source) = spec.get_opt(key) {
            validate_data_source(&source, errors);
        }
    }
    let (source, reference) = (spec.get("dataSource"), spec.get("dataSourceRef"));
    if source.value.is_null() || reference.value.is_null() {
        return;
    }
    let empty = serde_json::json!({});
    if !reference.is_empty("namespace") {
        errors.push(field::invalid(
            &spec.path,
            &empty,
            "may not be specified when dataSourceRef.namespace is specified",
        ));
    } else if ["name", "kind", "apiGroup"].iter().any(|k| source.get(k).value != reference.get(k).value) {
        errors.push(field::invalid(&spec.path, &empty, "must match dataSourceRef"));
    }
}

fn validate_data_source(source: &JsonField<'_>, errors: &mut ErrorList) {
    source.required("name", errors);
    source.required("kind", errors);
    if source.is_empty("apiGroup") {
        if source.str("kind") != "PersistentVolumeClaim" {
            let detail = "must be 'PersistentVolumeClaim' when referencing the default apiGroup";
            errors.push(field::invalid(&source.path, source.str("kind"), detail));
        }
    } else {
        source.validate_name("apiGroup", names::is_dns1123_subdomain, errors);
    }
    if !source.is_empty("namespace") {
        source.validate_name("namespace", names::is_dns1123_label, errors);
    }
}
