//! A short hash of a template that is stable across restarts.

use serde_json::Value;
use trireme_machinery::names::safe_encode;

/// FNV-1a of the value's JSON, whose maps are sorted, and of its collision count, in the alphabet of generated names.
pub(crate) fn template_hash(value: &Value, collisions: Option<i32>) -> String {
    let mut hash: u32 = 0x811c_9dc5;
    let mut add = |byte: u8| hash = (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
    value.to_string().bytes().for_each(&mut add);
    collisions.into_iter().flat_map(i32::to_le_bytes).for_each(&mut add);
    safe_encode(&hash.to_string())
}

/// The value without empty and null fields, which do not distinguish templates.
pub(crate) fn without_empty(value: Value) -> Value {
    match value {
        Value::Object(fields) => {
            let pruned = fields.into_iter().map(|(name, value)| (name, without_empty(value)));
            Value::Object(pruned.filter(|(_, value)| !is_empty(value)).collect())
        }
        Value::Array(items) => Value::Array(items.into_iter().map(without_empty).collect()),
        other => other,
    }
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Array(items) => items.is_empty(),
        // An empty struct such as emptyDir is significant. An empty label map is not, but decoding makes both sides
        // agree on it, so only absent values are dropped.
        Value::Object(_) | Value::Bool(_) | Value::Number(_) | Value::String(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn equal_templates_have_the_same_hash() {
        let (a, b) = (json!({"x": 1, "y": [2]}), json!({"y": [2], "x": 1}));
        assert_eq!(template_hash(&a, None), template_hash(&b, None));
        assert_ne!(template_hash(&a, None), template_hash(&a, Some(1)));
        assert_ne!(template_hash(&a, None), template_hash(&json!({"x": 2, "y": [2]}), None));
        assert!((1..=10).contains(&template_hash(&a, None).len()));
    }

    #[test]
    fn null_and_empty_fields_are_pruned() {
        assert_eq!(without_empty(json!({"a": null, "b": [], "c": {"d": null}})), json!({"c": {}}));
    }
}
