//! Validates the status of a Node (upstream's `ValidateNode` and `ValidateNodeUpdate`).

use std::collections::HashSet;

use serde_json::Value;
use trireme_machinery::field::{self, ErrorList};

use super::pod_spec;
use crate::check::JsonField;
use crate::hooks::Context;
use crate::{internal, strategy};

const MAX_FEATURE_LEN: usize = 253;

/// Dynamic kubelet configuration was removed, so a Node may not start reporting it.
pub(super) fn prepare(new: &mut Value, old: &Value, _: &Context<'_>) {
    if old["status"]["config"].is_null() {
        strategy::reset(new, old, &["status", "config"]);
    }
}

/// Validates any status, including that of a new Node.
pub(super) fn validate(node: &Value, errors: &mut ErrorList) {
    let status = JsonField::field(node, "status");
    for key in ["capacity", "allocatable"] {
        for (resource, _) in status.entries(key) {
            pod_spec::validate_quantity(resource, &status.get(key).get(resource), errors);
        }
    }
    let mut previous = None;
    for feature in status.list("declaredFeatures") {
        let name = feature.text();
        if previous == Some(name) {
            errors.push(field::duplicate(&feature.path, name));
        } else if previous > Some(name) {
            errors.push(field::invalid(&feature.path, name, "list must be sorted alphabetically"));
        }
        feature.validate_value(is_feature, errors);
        previous = Some(name);
    }
}

/// Validates a status update.
pub(super) fn validate_update(new: &Value, _: &Value, errors: &mut ErrorList) {
    validate(new, errors);
    let mut seen = HashSet::new();
    for address in JsonField::field(new, "status").list("addresses") {
        if !seen.insert((address.str("type"), address.str("address"))) {
            let formatted = internal::format("core.v1.NodeAddress", address.value);
            errors.push(field::duplicate(&address.path, address.value).with_formatted_value(formatted));
        }
    }
}

fn is_feature(name: &str) -> Vec<String> {
    let is_segment =
        |segment: &str| segment.starts_with(char::is_alphabetic) && segment.chars().all(|c| c.is_ascii_alphanumeric());
    if name.len() > MAX_FEATURE_LEN {
        vec![format!("invalid feature name {name:?}: must be no more than {MAX_FEATURE_LEN} characters")]
    } else if name.starts_with(char::is_uppercase) && name.split('/').all(is_segment) {
        Vec::new()
    } else {
        vec![format!(
            "invalid feature name {name:?}: must start with an UpperCamelCase segment, with subsequent segments separated \
             by '/' (e.g., MyFeature or MyFeature/mySubFeature), and contain only alphanumeric characters and slashes"
        )]
    }
}
