//! Restricts a conversion's changes of metadata to labels and annotations.

use serde_json::{Map, Value};
use trireme_kinds::metadata;
use trireme_machinery::codec::json::kind_of;
use trireme_machinery::path::Path;
use trireme_machinery::{field, meta};

/// Checks that a converted object is the same object in the requested version. The error starts with what is invalid,
/// worded as if this were the only object, because upstream converts each one separately.
pub(super) fn check_identity(original: &Value, converted: &Value, api_version: &str) -> Result<(), String> {
    let found = meta::api_version(converted);
    if found != api_version {
        return Err(format!("object at index 0: invalid groupVersion (expected {api_version}, received {found})"));
    }
    let (expected, found) = (meta::kind(original), meta::kind(converted));
    if found != expected {
        return Err(format!("object at index 0: invalid kind (expected {expected}, received {found})"));
    }
    let check_same = |field_name: &str, expected: &str, found: &str| match expected == found {
        true => Ok(()),
        false => Err(format!("object: must have the same {field_name}: {expected} != {found}")),
    };
    check_same("name", meta::name(original), meta::name(converted))?;
    check_same("namespace", meta::namespace(original), meta::namespace(converted))?;
    check_same("UID", meta::uid(original), meta::uid(converted))
}

/// Restores the converted object's original metadata, except for labels and annotations.
pub(super) fn restore(original: &Value, mut converted: Value) -> Result<Value, String> {
    let converted_meta = match converted.get_mut("metadata").map(Value::take) {
        Some(Value::Object(converted_meta)) => converted_meta,
        Some(other) => return Err(format!("invalid metadata of type {} in converted object", kind_of(&other))),
        None => return Err("missing metadata in converted object".to_owned()),
    };
    let mut restored_meta = original["metadata"].as_object().cloned().unwrap_or_default();
    for section in ["labels", "annotations"] {
        match converted_meta.get(section) {
            None | Some(Value::Null) => _ = restored_meta.remove(section),
            Some(Value::Object(pairs)) => {
                check_pairs(section, pairs, restored_meta.get(section))?;
                restored_meta.insert(section.to_owned(), Value::Object(pairs.clone()));
            }
            Some(other) => {
                return Err(format!("invalid metadata.{section} of type {} in converted object", kind_of(other)));
            }
        }
    }
    converted["metadata"] = Value::Object(restored_meta);
    Ok(converted)
}

fn check_pairs(section: &str, pairs: &Map<String, Value>, before: Option<&Value>) -> Result<(), String> {
    if let Some((key, value)) = pairs.iter().find(|(_, value)| !value.is_string()) {
        return Err(format!(
            "metadata.{section}[{key}] must be a string, but is {} in converted object",
            kind_of(value)
        ));
    }
    if before.and_then(Value::as_object) == Some(pairs) {
        return Ok(());
    }
    let (pairs, path) = (Value::Object(pairs.clone()), Path::new("metadata"));
    let errors = match section {
        "labels" => metadata::labels(&pairs, &path.child("labels")),
        _ => metadata::annotations(&pairs, &path.child("annotation")),
    };
    if errors.is_empty() { Ok(()) } else { Err(field::aggregate(&errors)) }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The relevant cases of upstream's `TestRestoreObjectMeta`, with its messages.
    #[test]
    fn only_labels_and_annotations_change() {
        let original = json!({"metadata": {"name": "a", "uid": "u", "finalizers": ["f"], "labels": {"l": "1"}, "annotations": {"a": "1"}}});
        let restore_from = |metadata: Value| restore(&original, json!({"metadata": metadata, "spec": 1}));
        let converted = restore_from(json!({"name": "b", "labels": {"l": "2"}})).unwrap();
        let expected = json!({"name": "a", "uid": "u", "finalizers": ["f"], "labels": {"l": "2"}});
        assert_eq!(converted, json!({"metadata": expected, "spec": 1}));
        assert!(
            restore_from(json!({"labels": {"l": 2}})).unwrap_err().starts_with("metadata.labels[l] must be a string")
        );
        assert!(
            restore_from(json!({"labels": {"l": "not a value"}}))
                .unwrap_err()
                .starts_with("metadata.labels: Invalid value")
        );
        assert!(restore(&original, json!({})).unwrap_err().starts_with("missing metadata"));
    }

    #[test]
    fn converted_object_must_keep_its_identity() {
        let object = |version: &str, uid: &str| json!({"apiVersion": version, "kind": "X", "metadata": {"name": "a", "uid": uid}});
        let check_converted = |converted: &Value| check_identity(&object("g/v1", "u"), converted, "g/v2");
        assert_eq!(check_converted(&object("g/v2", "u")), Ok(()));
        let reason = "object at index 0: invalid groupVersion (expected g/v2, received g/v1)";
        assert_eq!(check_converted(&object("g/v1", "u")).unwrap_err(), reason);
        assert_eq!(check_converted(&object("g/v2", "w")).unwrap_err(), "object: must have the same UID: u != w");
    }
}
