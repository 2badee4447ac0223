//! Validates the keys and sizes of ConfigMap and Secret data.

use serde_json::Value;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::names;
use trireme_machinery::path::Path;

use crate::check::{IMMUTABLE, JsonField};

/// The maximum total size of all values.
const MAX_BYTES: usize = 1024 * 1024;

/// Validates the keys and returns the total length of the values.
pub(super) fn validate_keys(
    entries: &[(&str, JsonField<'_>)],
    length: fn(&str) -> usize,
    errors: &mut ErrorList,
) -> usize {
    let mut size = 0;
    for (key, node) in entries {
        errors.extend(names::is_config_map_key(key).into_iter().map(|m| field::invalid(&node.path, *key, m)));
        size += length(node.text());
    }
    size
}

/// The decoded length of a base64 string.
pub(super) fn decoded_length(text: &str) -> usize {
    text.trim_end_matches('=').len() * 3 / 4
}

/// The total size must be within the limit.
pub(super) fn validate_size(size: usize, path: &Path, errors: &mut ErrorList) {
    if size > MAX_BYTES {
        errors.push(field::too_long(path, MAX_BYTES));
    }
}

/// An immutable object must stay immutable and keep its data.
pub(super) fn validate_immutable(new: &Value, old: &Value, keys: &[&str], errors: &mut ErrorList) {
    if old.get("immutable") != Some(&Value::Bool(true)) {
        return;
    }
    if new.get("immutable") != Some(&Value::Bool(true)) {
        errors.push(field::forbidden(&Path::new("immutable"), "field is immutable when `immutable` is set"));
    }
    for key in keys.iter().filter(|key| new.get(**key) != old.get(**key)) {
        errors.push(field::forbidden(&Path::new(key), format!("{IMMUTABLE} when `immutable` is set")));
    }
}
