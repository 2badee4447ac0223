//! The zero value of an unset field, and whether Go's encoder emits it.

use serde_json::{Map, Value};

use super::{Field, Object, Presence, Schema, Shape, TypeId};
use crate::lookup;

/// A type's zero value.
pub fn zero(schema: &Schema, ty: TypeId) -> Value {
    match schema.shape(ty) {
        Shape::Any
        | Shape::Free
        | Shape::AnyOf(_)
        | Shape::Bytes
        | Shape::Time
        | Shape::MicroTime
        | Shape::List { .. }
        | Shape::Map { .. } => Value::Null,
        Shape::Bool => Value::Bool(false),
        Shape::Int32 | Shape::Int64 | Shape::Double | Shape::IntOrString => Value::from(0),
        Shape::String => Value::from(""),
        Shape::Quantity => Value::from("0"),
        Shape::Duration => Value::from("0s"),
        Shape::Object(_) => {
            let mut map = Map::new();
            normalize_keys(schema, ty, &mut map);
            Value::Object(map)
        }
    }
}

/// Whether `omitempty` omits this value.
pub fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(b) => !b,
        Value::Number(n) => n.as_f64() == Some(0.0),
        Value::String(s) => s.is_empty(),
        Value::Array(a) => a.is_empty(),
        Value::Object(o) => o.is_empty(),
    }
}

/// Makes one object's keys match what Go's encoder would write: adds the fields that are always present, and removes
/// empty ones that are omitted. Does not recurse.
pub fn normalize_keys(schema: &Schema, ty: TypeId, map: &mut Map<String, Value>) {
    let Shape::Object(object) = schema.shape(ty) else { return };
    normalize_fields(schema, object, map, |_, _| {});
}

/// [`normalize_keys`], after `visit` has seen the fields that are lists, maps or empty. No other field can change, so
/// their names are not even looked up.
fn normalize_fields(
    schema: &Schema,
    object: &Object,
    map: &mut Map<String, Value>,
    visit: impl Fn(&Field, &mut Value),
) {
    let mut has_omitted = false;
    for (name, value) in map.iter_mut().filter(|(_, value)| has_children(value) || is_empty(value)) {
        if let Some(field) = object.field(name) {
            visit(field, value);
            has_omitted |= is_omitted(field, value);
        }
    }
    if has_omitted {
        map.retain(|name, value| object.field(name).is_none_or(|field| !is_omitted(field, value)));
    }
    fill_always_present(schema, object, map);
}

/// Whether the value is a list or a map.
pub(super) fn has_children(value: &Value) -> bool {
    matches!(value, Value::Array(_) | Value::Object(_))
}

/// Whether Go's encoder omits the field with this value.
pub(super) fn is_omitted(field: &Field, value: &Value) -> bool {
    match field.presence {
        Presence::OmitNil | Presence::OmitZero => value.is_null(),
        Presence::OmitEmpty => is_empty(value),
        Presence::Always | Presence::Null | Presence::Given => false,
    }
}

/// Adds the fields that are always present.
pub(super) fn fill_always_present(schema: &Schema, object: &Object, map: &mut Map<String, Value>) {
    for field in object.always_present() {
        let unset = |field: &Field| match field.presence {
            Presence::Always => zero(schema, field.ty),
            _ => Value::Null,
        };
        match lookup::get_mut(map, &field.name) {
            Some(value) if value.is_null() => *value = unset(field),
            Some(_) => {}
            None => _ = map.insert(field.name.to_string(), unset(field)),
        }
    }
}

/// [`normalize_keys`] for an object and everything below it.
pub fn normalize_keys_recursive(schema: &Schema, ty: TypeId, value: &mut Value) {
    normalize_keys_except(schema, ty, value, &[]);
}

/// Like [`normalize_keys_recursive`], but does not descend into these fields of the object.
pub fn normalize_keys_except(schema: &Schema, ty: TypeId, value: &mut Value, skipped: &[&str]) {
    match (schema.shape(ty), value) {
        (Shape::Object(object), Value::Object(map)) => {
            normalize_fields(schema, object, map, |field, value| {
                if !skipped.contains(&&*field.name) {
                    normalize_keys_recursive(schema, field.ty, value);
                }
            });
        }
        (Shape::Map { of, .. }, Value::Object(map)) => {
            map.values_mut().for_each(|v| normalize_keys_recursive(schema, *of, v))
        }
        (Shape::List { of, .. }, Value::Array(items)) => {
            items.iter_mut().for_each(|v| normalize_keys_recursive(schema, *of, v))
        }
        (Shape::AnyOf(types), value) => {
            if let Some(ty) = types.iter().find(|t| schema.accepts(**t, value)) {
                normalize_keys_recursive(schema, *ty, value);
            }
        }
        _ => {}
    }
}

/// [`normalize_keys_recursive`] for an object that went through protobuf, which cannot represent empty lists and maps.
/// They become `null` where they would be written, and bytes in a map become empty.
pub fn normalize_stored(schema: &Schema, ty: TypeId, value: &mut Value) {
    match (schema.shape(ty), value) {
        (Shape::Object(object), Value::Object(map)) => {
            normalize_fields(schema, object, map, |field, value| {
                normalize_stored(schema, field.ty, value);
                let empty = matches!(value, Value::Array(a) if a.is_empty())
                    || (matches!(schema.shape(field.ty), Shape::Map { .. })
                        && matches!(value, Value::Object(o) if o.is_empty()));
                if empty && field.presence != Presence::Given {
                    *value = Value::Null;
                }
            });
        }
        (Shape::Map { of, .. }, Value::Object(map)) => {
            for value in map.values_mut() {
                normalize_stored(schema, *of, value);
                if value.is_null() && matches!(schema.shape(*of), Shape::Bytes) {
                    *value = Value::from("");
                }
            }
        }
        (Shape::List { of, .. }, Value::Array(items)) => {
            items.iter_mut().for_each(|v| normalize_stored(schema, *of, v))
        }
        (Shape::AnyOf(types), value) => {
            if let Some(ty) = types.iter().find(|t| schema.accepts(**t, value)) {
                normalize_stored(schema, *ty, value);
            }
        }
        _ => {}
    }
}
