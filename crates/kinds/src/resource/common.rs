//! Validators that several kinds of the group share.

use std::collections::HashSet;

use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::names;
use trireme_machinery::path::Path;

use crate::check::{JsonField, validate_csi_driver_name};
use crate::declarative;

const MAX_CONDITIONS: usize = 8;
const MAX_POOL_NAME_LEN: usize = 253;
const MAX_IDENTIFIER_LEN: usize = 32;
/// The maximum size of a driver's parameters, in bytes.
const MAX_PARAMETERS_BYTES: usize = 10 * 1024;
const EFFECTS: [&str; 3] = ["NoExecute", "NoSchedule", "None"];

fn check_rule(rule: fn(&str) -> Vec<String>, text: &str, path: &Path, errors: &mut ErrorList) {
    errors.extend(rule(text).into_iter().map(|detail| field::invalid(path, text, detail)));
}

/// Validates a pool name: subdomains separated by slashes.
pub(super) fn validate_pool_name(name: &str, path: &Path, errors: &mut ErrorList) {
    if name.is_empty() {
        return errors.push(field::required(path, ""));
    }
    if name.len() > MAX_POOL_NAME_LEN {
        errors.push(field::too_long(path, MAX_POOL_NAME_LEN));
    }
    name.split('/').for_each(|part| check_rule(names::is_dns1123_subdomain, part, path, errors));
}

fn validate_identifier(name: &str, path: &Path, errors: &mut ErrorList) {
    if name.len() > MAX_IDENTIFIER_LEN {
        errors.push(field::too_long(path, MAX_IDENTIFIER_LEN));
    }
    check_rule(names::is_c_identifier, name, path, errors);
}

/// Validates an attribute or capacity name: an identifier with an optional domain.
pub(super) fn validate_qualified_name(name: &str, path: &Path, errors: &mut ErrorList) {
    match name.split('/').collect::<Vec<_>>()[..] {
        [id] => validate_identifier(id, path, errors),
        [domain, id] => {
            if domain.is_empty() {
                errors.push(field::invalid(path, "", "the domain must not be empty"));
            } else {
                validate_csi_driver_name(domain, path, errors);
            }
            if id.is_empty() {
                errors.push(field::invalid(path, "", "the name must not be empty"));
            } else {
                validate_identifier(id, path, errors);
            }
        }
        _ => errors.push(field::invalid(path, name, "must not contain more than one slash")),
    }
}

/// Like [`validate_qualified_name`], but the domain is required.
pub(super) fn validate_fully_qualified_name(name: &str, path: &Path, errors: &mut ErrorList) {
    validate_qualified_name(name, path, errors);
    if !name.contains('/') {
        let detail = "a fully qualified name must be a domain and a name separated by a slash";
        errors.push(field::invalid(path, name, detail));
    }
}

/// Validates a driver configuration.
pub(super) fn validate_configuration(config: &JsonField<'_>, errors: &mut ErrorList) {
    let Some(opaque) = config.get_opt("opaque") else {
        return errors.push(field::required(&config.path.child("opaque"), ""));
    };
    declarative::validate_driver_name(&opaque, "driver", errors);
    validate_raw_object(&opaque.get("parameters"), errors);
}

/// Validates the conditions of a device or rule.
pub(super) fn validate_conditions(status: &JsonField<'_>, errors: &mut ErrorList) {
    check_max_items(status, "conditions", MAX_CONDITIONS, errors);
    crate::conditions::validate(status, errors);
}

/// Validates opaque driver data.
pub(super) fn validate_raw_object(parameters: &JsonField<'_>, errors: &mut ErrorList) {
    if parameters.value.is_null() {
        errors.push(field::required(&parameters.path, ""));
    } else if parameters.value.to_string().len() > MAX_PARAMETERS_BYTES {
        errors.push(field::too_long(&parameters.path, MAX_PARAMETERS_BYTES));
    } else if !parameters.value.is_object() {
        errors.push(field::invalid(&parameters.path, "<value omitted>", "must be a valid JSON object"));
    }
}

/// Validates a device taint.
pub(super) fn validate_taint(node: &JsonField<'_>, errors: &mut ErrorList) {
    node.validate_name("key", names::is_qualified_name, errors);
    node.validate_name("value", names::is_label_value, errors);
    node.required_one_of("effect", &EFFECTS, errors);
}

/// Validates device tolerations.
pub(super) fn validate_tolerations(parent: &JsonField<'_>, errors: &mut ErrorList) {
    for toleration in parent.list("tolerations") {
        if !toleration.is_empty("key") {
            toleration.validate_name("key", names::is_qualified_name, errors);
        }
        match toleration.str("operator") {
            "Exists" if !toleration.is_empty("value") => {
                toleration.invalid("value", "must be empty for operator `Exists`", errors);
            }
            "Exists" => {}
            "Equal" => toleration.validate_name("value", names::is_label_value, errors),
            _ => toleration.required_one_of("operator", &["Equal", "Exists"], errors),
        }
        if !toleration.is_empty("effect") {
            toleration.one_of("effect", &EFFECTS, errors);
        }
    }
}

/// Checks the maximum number of items. Returns false if it is exceeded, in which case the items are not validated.
pub(super) fn check_max_items(parent: &JsonField<'_>, key: &str, max: usize, errors: &mut ErrorList) -> bool {
    let count = parent.list(key).len();
    if count > max {
        errors.push(field::too_many(&parent.path.child(key), count, max));
    }
    count <= max
}

/// Reports items with duplicate keys.
pub(super) fn check_unique(items: &[JsonField<'_>], key_fn: fn(&JsonField<'_>) -> String, errors: &mut ErrorList) {
    let mut seen = HashSet::new();
    for item in items {
        let key = key_fn(item);
        if !seen.insert(key.clone()) {
            errors.push(field::duplicate(&item.path, &key));
        }
    }
}
