//! Removes the values of Secrets and of other objects that are encrypted at rest.
//!
//! Only listed fields pass, because tools copy whole objects into annotations, as kubectl does in
//! `last-applied-configuration`. Not even a hash of a value remains: a weak password could be guessed from it.

use serde_json::{Map, Value};

const REDACTED: &str = "(redacted)";
/// Replaces a value that differs from the previous version's.
const CHANGED: &str = "(redacted, changed)";

const PUBLIC_FIELDS: [&str; 4] = ["apiVersion", "kind", "type", "immutable"];
const PUBLIC_METADATA: [&str; 12] = [
    "creationTimestamp",
    "deletionGracePeriodSeconds",
    "deletionTimestamp",
    "finalizers",
    "generateName",
    "generation",
    "labels",
    "name",
    "namespace",
    "ownerReferences",
    "resourceVersion",
    "uid",
];

/// The object with the keys of its fields and annotations, but markers for their values.
pub(super) fn redact(object: &Value, previous: Option<&Value>) -> Value {
    let previous = previous.unwrap_or(&Value::Null);
    map_fields(object, |name, value| match name {
        "metadata" => map_fields(value, |name, value| match name {
            _ if PUBLIC_METADATA.contains(&name) => value.clone(),
            _ => redact_value(value, &previous["metadata"][name]),
        }),
        _ if PUBLIC_FIELDS.contains(&name) => value.clone(),
        _ => redact_value(value, &previous[name]),
    })
}

fn redact_value(value: &Value, previous: &Value) -> Value {
    if value.is_object() {
        map_fields(value, |key, value| marker(value, &previous[key]))
    } else {
        marker(value, previous)
    }
}

fn marker(value: &Value, previous: &Value) -> Value {
    Value::from(if previous.is_null() || previous == value { REDACTED } else { CHANGED })
}

fn map_fields(object: &Value, map: impl Fn(&str, &Value) -> Value) -> Value {
    let fields = object.as_object().into_iter().flatten();
    Value::Object(fields.map(|(name, value)| (name.clone(), map(name, value))).collect::<Map<_, _>>())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn secret(password: &str) -> Value {
        let applied = json!({"stringData": {"password": password}}).to_string();
        json!({
            "apiVersion": "v1", "kind": "Secret", "type": "Opaque",
            "metadata": {
                "name": "db", "labels": {"app": "web"},
                "annotations": {"kubectl.kubernetes.io/last-applied-configuration": applied},
            },
            "data": {"user": "hunter-user", "password": password},
            "unknown": [password],
        })
    }

    #[test]
    fn keeps_keys_and_redacts_values() {
        let redacted = redact(&secret("hunter2"), None);
        assert!(!redacted.to_string().contains("hunter"), "{redacted}");
        assert_eq!(redacted["data"], json!({"user": REDACTED, "password": REDACTED}));
        assert_eq!((&redacted["type"], &redacted["metadata"]["labels"]), (&json!("Opaque"), &json!({"app": "web"})));
    }

    #[test]
    fn marks_changed_values() {
        let redacted = redact(&secret("hunter3"), Some(&secret("hunter2")));
        assert!(!redacted.to_string().contains("hunter"), "{redacted}");
        assert_eq!(redacted["data"], json!({"user": REDACTED, "password": CHANGED}));
    }
}
