//! Validates the fields that a custom resource's Scale refers to (upstream's `ValidateScaleSpec` and
//! `ValidateScaleStatus`).

use serde_json::Value;
use trireme_machinery::field::{self, Error};
use trireme_machinery::go;
use trireme_machinery::path::Path;

use crate::ScalePaths;
use crate::check::JsonField;

/// The scale paths of a definition's version, if it has a scale subresource.
pub(super) fn paths(version: &JsonField<'_>) -> Option<ScalePaths> {
    version.get("subresources").get_opt("scale").map(|scale| ScalePaths {
        spec_replicas: scale.str("specReplicasPath").to_owned(),
        status_replicas: scale.str("statusReplicasPath").to_owned(),
        selector: Some(scale.str("labelSelectorPath").to_owned()).filter(|path| !path.is_empty()),
    })
}

/// Validates the value for a Scale's `spec`.
pub(super) fn validate_spec(paths: &ScalePaths, object: &Value) -> Option<Error> {
    validate_replicas(object, &paths.spec_replicas)
}

/// Validates the values for a Scale's `status`.
pub(super) fn validate_status(paths: &ScalePaths, object: &Value) -> impl Iterator<Item = Error> {
    let validate_selector =
        |path: &str| Some(field::invalid(&Path::new(path), "", find(object, path, "string").err()?));
    validate_replicas(object, &paths.status_replicas)
        .into_iter()
        .chain(paths.selector.as_deref().and_then(validate_selector))
}

fn validate_replicas(object: &Value, path: &str) -> Option<Error> {
    let (number, detail) = match find(object, path, "int64").map(|found| found?.as_i64()) {
        Err(detail) => (0, detail),
        Ok(Some(number)) if number < 0 => (number, "should be a non-negative integer".to_owned()),
        Ok(Some(number)) if number > i64::from(i32::MAX) => {
            (number, format!("should be less than or equal to {}", i32::MAX))
        }
        Ok(_) => return None,
    };
    Some(field::invalid(&Path::new(path), &number, detail))
}

/// The value at a path, if any. Fails if it does not have the `expected` Go type, or if the path passes through a
/// non-object.
fn find<'a>(object: &'a Value, path: &str, expected: &str) -> Result<Option<&'a Value>, String> {
    let type_error = |path: &str, value: &Value, expected: &str| {
        format!(
            "{path} accessor error: {} is of the type {}, expected {expected}",
            go::sprint(value),
            go::type_name(value)
        )
    };
    let (mut value, mut prefix) = (object, String::new());
    for key in path.split('.').skip(1) {
        prefix.extend([".", key]);
        match value.get(key) {
            Some(found) => value = found,
            None if value.is_object() || value.is_null() => return Ok(None),
            None => return Err(type_error(&prefix, value, "map[string]interface{}")),
        }
    }
    if go::type_name(value) == expected { Ok(Some(value)) } else { Err(type_error(path, value, expected)) }
}
