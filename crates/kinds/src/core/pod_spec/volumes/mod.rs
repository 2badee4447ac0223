//! Validates volume sources and mounts.

mod claim;
mod iscsi;
mod mounts;
mod persistent;
mod projected;
mod storage;
mod types;

use std::collections::HashMap;

use serde_json::Value;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::names;

pub(crate) use claim::{validate_access_modes, validate_claim_spec};
pub(super) use mounts::{validate_devices, validate_mounts};
pub(crate) use persistent::validate_persistent_sources;

use super::paths::validate_local_path;
use crate::check::JsonField;
use claim::validate_ephemeral;
use iscsi::{PORTAL_TOO_LONG, validate_iscsi};
use projected::{validate_downward_api_file, validate_keys_to_paths, validate_projections};
use storage::validate_common_source;
use types::{MULTIPLE_TYPES, TYPES};

/// Validates the volumes and returns the valid ones by name.
pub(super) fn validate<'a>(
    spec: &JsonField<'a>,
    pod_name: Option<&str>,
    errors: &mut ErrorList,
) -> HashMap<&'a str, &'a Value> {
    let volumes = spec.list("volumes");
    let pod_name = pod_name.filter(|name| !name.is_empty());
    let ephemeral_claims: Vec<String> = match pod_name {
        Some(pod_name) => {
            volumes.iter().filter(|v| v.has("ephemeral")).map(|v| format!("{pod_name}-{}", v.str("name"))).collect()
        }
        None => Vec::new(),
    };
    let mut valid = HashMap::new();
    for volume in &volumes {
        let mut volume_errors = validate_sources(volume, pod_name);
        let name = volume.str("name");
        volume.required_name("name", names::is_dns1123_label, &mut volume_errors);
        if valid.contains_key(name) {
            volume_errors.push(field::duplicate(&volume.path.child("name"), name));
        }
        if volume_errors.is_empty() {
            valid.insert(name, volume.value);
        } else {
            errors.extend(volume_errors);
        }
        let claim = volume.get("persistentVolumeClaim");
        if ephemeral_claims.iter().any(|c| c == claim.str("claimName")) {
            claim.invalid("claimName", "must not reference a PVC that gets created for an ephemeral volume", errors);
        }
    }
    valid
}

/// Validates a Pod volume's sources, of which there must be exactly one.
fn validate_sources(volume: &JsonField<'_>, pod_name: Option<&str>) -> ErrorList {
    let mut errors = ErrorList::new();
    let mut found = false;
    if let Some(dir) = volume.get_opt("emptyDir") {
        found = true;
        if dir.get("sizeLimit").quantity().is_some_and(|q| q.is_negative()) {
            errors.push(field::forbidden(
                &dir.path.child("sizeLimit"),
                "SizeLimit field must be a valid resource quantity",
            ));
        }
        if let Some(mode) = dir.opt_int("mode").filter(|m| !(0..=0o1777).contains(m)) {
            errors.push(field::invalid(
                &dir.path.child("mode"),
                &mode,
                "must be a number between 0 and 01777 (octal), both inclusive",
            ));
        }
    }
    for (key, error_key, multiple_types_key) in TYPES {
        let Some(source) = volume.get_opt(key) else { continue };
        if found {
            errors.push(field::forbidden(&volume.path.child(multiple_types_key), MULTIPLE_TYPES));
            continue;
        }
        found = true;
        let source = JsonField { value: source.value, path: volume.path.child(error_key) };
        validate_source(key, &source, volume, pod_name, &mut errors);
    }
    if !found {
        errors.push(field::required(&volume.path, "must specify a volume type"));
    }
    errors
}

fn validate_source(
    key: &str,
    source: &JsonField<'_>,
    volume: &JsonField<'_>,
    pod_name: Option<&str>,
    errors: &mut ErrorList,
) {
    match key {
        "gitRepo" => {
            source.required("repository", errors);
            validate_local_path(source.str("directory"), &source.path.child("directory"), errors);
        }
        "secret" => {
            source.required("secretName", errors);
            validate_keys_to_paths(source, errors);
        }
        "configMap" => {
            source.required("name", errors);
            validate_keys_to_paths(source, errors);
        }
        "persistentVolumeClaim" => {
            source.required("claimName", errors);
        }
        "iscsi" => {
            validate_iscsi(source, "must be valid format starting with iqn, eui, or naa", errors);
            let total = volume.str("name").len() + 1 + source.str("targetPortal").len();
            if source.has("initiatorName") && total > 64 {
                volume.invalid("name", PORTAL_TOO_LONG, errors);
            }
        }
        "downwardAPI" => {
            source.validate_file_mode("defaultMode", errors);
            for file in source.list("items") {
                validate_downward_api_file(&file, &source.path, errors);
            }
        }
        "projected" => {
            source.validate_file_mode("defaultMode", errors);
            validate_projections(source, errors);
        }
        "csi" => {
            source.validate_csi_driver("driver", errors);
            if let Some(secret) = source.get_opt("nodePublishSecretRef")
                && secret.required("name", errors)
            {
                let name = secret.str("name");
                let path = source.path.child("name");
                errors.extend(names::is_dns1123_subdomain(name).into_iter().map(|m| field::invalid(&path, name, m)));
            }
        }
        "ephemeral" => validate_ephemeral(source, volume, pod_name, errors),
        "image" => {
            source.required("reference", errors);
            source.one_of("pullPolicy", &["Always", "IfNotPresent", "Never"], errors);
        }
        "local" => {}
        key => validate_common_source(key, source, errors),
    }
}
