//! Converts custom resource values to CEL values.

use std::collections::BTreeMap;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value as Json;
use trireme_cel::{Key, List, ListKind, Map, Value, escape, from_json};
use trireme_machinery::time;

use crate::apiextensions::{Props, formats};

/// Converts `json` according to its schema: strings of some formats become times or bytes, and fields get their escaped
/// names. The value has passed the schema's other checks; anything that still does not match is left as it is.
pub(crate) fn to_cel_value(props: &Props, json: &Json) -> Value {
    if props.int_or_string {
        return from_json(json);
    }
    match (props.ty.as_str(), json) {
        ("array", Json::Array(items)) => {
            let items = items
                .iter()
                .map(|item| props.item().map_or_else(|| from_json(item), |props| to_cel_value(props, item)));
            Value::List(List::of_kind(items.collect(), list_kind(props)))
        }
        ("object", Json::Object(fields)) => {
            let property = |name: &str| props.properties.get(name).and_then(|props| Some((escape(name)?, props)));
            // A null field is absent, but a null map entry is not.
            let fields =
                fields.iter().filter(|(name, value)| !(value.is_null() && props.properties.contains_key(*name)));
            let fields = fields.map(|(name, value)| match (property(name), props.additional()) {
                (Some((name, props)), _) => (name, to_cel_value(props, value)),
                (None, Some(props)) => (name.clone(), to_cel_value(props, value)),
                // Object metadata and preserved unknown fields are visible only to comparisons.
                (None, None) => (name.clone(), from_json(value)),
            });
            let fields: BTreeMap<Key, Value> =
                fields.map(|(name, value)| (Key::String(Arc::from(name)), value)).collect();
            Value::Map(Map::new(fields))
        }
        ("string", Json::String(text)) => {
            parse_formatted(&props.format, text).unwrap_or_else(|| Value::string(text.as_str()))
        }
        ("number", Json::Number(number)) => Value::Double(number.as_f64().unwrap_or(f64::NAN)),
        (_, json) => from_json(json),
    }
}

fn list_kind(props: &Props) -> ListKind {
    match props.list_type.as_deref() {
        Some("set") => ListKind::Set,
        Some("map") => ListKind::Map(props.list_map_keys.iter().filter_map(|key| Some(escape(key)?.into())).collect()),
        _ => ListKind::Atomic,
    }
}

/// Parses a string of this format as a time or as bytes.
fn parse_formatted(format: &str, text: &str) -> Option<Value> {
    match format {
        "byte" => STANDARD.decode(text).ok().map(|bytes| Value::Bytes(bytes.into())),
        "duration" => formats::parse_duration(text).map(Value::Duration),
        "date" => time::parse(&format!("{text}T00:00:00Z")).ok().map(Value::Timestamp),
        "date-time" => time::parse(text).ok().map(Value::Timestamp),
        _ => None,
    }
}
