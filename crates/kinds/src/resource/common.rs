//! Validators that several kinds of the group share.

use std::collections::HashSet;

use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::names;
use trireme_machinery::path::Path;

use crate::check::{Node, csi_driver};
use crate::declarative;

const MAX_CONDITIONS: usize = 8;
const MAX_POOL_NAME_LEN: usize = 253;
const MAX_IDENTIFIER_LEN: usize = 32;
/// The maximum size of a driver's parameters, in bytes.
const MAX_PARAMETERS_BYTES: usize = 10 * 1024;
const EFFECTS: [&str; 3] = ["NoExecute", "NoSchedule", "None"];

fn check_rule(rule: fn(&str) -> Vec<String>, text: &str, at: &Path, errors: &mut ErrorList) {
    errors.extend(rule(text).into_iter().map(|detail| field::invalid(at, text, detail)));
}

/// Validates a pool name: subdomains separated by slashes.
pub(super) fn pool(name: &str, at: &Path, errors: &mut ErrorList) {
    if name.is_empty() {
        return errors.push(field::required(at, ""));
    }
    if name.len() > MAX_POOL_NAME_LEN {
        errors.push(field::too_long(at, MAX_POOL_NAME_LEN));
    }
    name.split('/').for_each(|part| check_rule(names::is_dns1123_subdomain, part, at, errors));
}

fn identifier(name: &str, at: &Path, errors: &mut ErrorList) {
    if name.len() > MAX_IDENTIFIER_LEN {
        errors.push(field::too_long(at, MAX_IDENTIFIER_LEN));
    }
    check_rule(names::is_c_identifier, name, at, errors);
}

/// Validates an attribute or capacity name: an identifier with an optional domain.
pub(super) fn qualified_name(name: &str, at: &Path, errors: &mut ErrorList) {
    match name.split('/').collect::<Vec<_>>()[..] {
        [id] => identifier(id, at, errors),
        [domain, id] => {
            if domain.is_empty() {
                errors.push(field::invalid(at, "", "the domain must not be empty"));
            } else {
                csi_driver(domain, at, errors);
            }
            if id.is_empty() {
                errors.push(field::invalid(at, "", "the name must not be empty"));
            } else {
                identifier(id, at, errors);
            }
        }
        _ => errors.push(field::invalid(at, name, "must not contain more than one slash")),
    }
}

/// Like [`qualified_name`], but the domain is required.
pub(super) fn fully_qualified_name(name: &str, at: &Path, errors: &mut ErrorList) {
    qualified_name(name, at, errors);
    if !name.contains('/') {
        let detail = "a fully qualified name must be a domain and a name separated by a slash";
        errors.push(field::invalid(at, name, detail));
    }
}

/// Validates a driver configuration.
pub(super) fn configuration(config: &Node<'_>, errors: &mut ErrorList) {
    let Some(opaque) = config.get_opt("opaque") else {
        return errors.push(field::required(&config.path.child("opaque"), ""));
    };
    declarative::driver(&opaque, "driver", errors);
    raw_object(&opaque.get("parameters"), errors);
}

/// Validates the conditions of a device or rule.
pub(super) fn conditions(status: &Node<'_>, errors: &mut ErrorList) {
    max_items(status, "conditions", MAX_CONDITIONS, errors);
    crate::conditions::validate(status, errors);
}

/// Validates opaque driver data.
pub(super) fn raw_object(parameters: &Node<'_>, errors: &mut ErrorList) {
    if parameters.value.is_null() {
        errors.push(field::required(&parameters.path, ""));
    } else if parameters.value.to_string().len() > MAX_PARAMETERS_BYTES {
        errors.push(field::too_long(&parameters.path, MAX_PARAMETERS_BYTES));
    } else if !parameters.value.is_object() {
        errors.push(field::invalid(&parameters.path, "<value omitted>", "must be a valid JSON object"));
    }
}

/// Validates a device taint.
pub(super) fn taint(taint: &Node<'_>, errors: &mut ErrorList) {
    taint.check_name("key", names::is_qualified_name, errors);
    taint.check_name("value", names::is_label_value, errors);
    taint.required_one_of("effect", &EFFECTS, errors);
}

/// Validates device tolerations.
pub(super) fn tolerations(parent: &Node<'_>, errors: &mut ErrorList) {
    for toleration in parent.list("tolerations") {
        if !toleration.is_empty("key") {
            toleration.check_name("key", names::is_qualified_name, errors);
        }
        match toleration.str("operator") {
            "Exists" if !toleration.is_empty("value") => {
                toleration.invalid("value", "must be empty for operator `Exists`", errors);
            }
            "Exists" => {}
            "Equal" => toleration.check_name("value", names::is_label_value, errors),
            _ => toleration.required_one_of("operator", &["Equal", "Exists"], errors),
        }
        if !toleration.is_empty("effect") {
            toleration.one_of("effect", &EFFECTS, errors);
        }
    }
}

/// Checks the maximum number of items. Returns false if it is exceeded, in which case the items are not validated.
pub(super) fn max_items(parent: &Node<'_>, key: &str, max: usize, errors: &mut ErrorList) -> bool {
    let count = parent.list(key).len();
    if count > max {
        errors.push(field::too_many(&parent.path.child(key), count, max));
    }
    count <= max
}

/// The items' names must be unique.
pub(super) fn unique(items: &[Node<'_>], name: fn(&Node<'_>) -> String, errors: &mut ErrorList) {
    let mut seen = HashSet::new();
    for item in items {
        let key = name(item);
        if !seen.insert(key.clone()) {
            errors.push(field::duplicate(&item.path, &key));
        }
    }
}
