//! Converts between values and JSON.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map as Object, Number, Value as Json};
use trireme_machinery::time;

use super::{Key, Map, Value, format_seconds};
use crate::error::Error;

/// Converts JSON without a schema: objects become maps, and integers become `int`.
#[must_use]
pub fn from_json(json: &Json) -> Value {
    match json {
        Json::Null => Value::Null,
        Json::Bool(value) => Value::Bool(*value),
        Json::Number(number) => match number.as_i64() {
            Some(value) => Value::Int(value),
            None => Value::Double(number.as_f64().unwrap_or(f64::NAN)),
        },
        Json::String(text) => Value::string(text.as_str()),
        Json::Array(items) => Value::list(items.iter().map(from_json).collect()),
        Json::Object(fields) => Value::Map(Map::new(
            fields.iter().map(|(key, value)| (Key::String(Arc::from(key.as_str())), from_json(value))).collect(),
        )),
    }
}

/// Converts a value to JSON. Types and opaque values cannot be converted.
pub fn to_json(value: &Value) -> Result<Json, Error> {
    Ok(match value {
        Value::Null | Value::Optional(None) => Json::Null,
        Value::Bool(value) => Json::Bool(*value),
        Value::Int(value) => Json::from(*value),
        Value::Uint(value) => Json::from(*value),
        Value::Double(value) => match Number::from_f64(*value) {
            Some(number) => Json::Number(number),
            None => return Err(Error::evaluate(format!("{value} cannot be represented in JSON"))),
        },
        Value::String(text) => Json::from(&**text),
        Value::Bytes(bytes) => Json::from(STANDARD.encode(bytes)),
        Value::Duration(nanoseconds) => Json::from(format_seconds(*nanoseconds)),
        Value::Timestamp(at) => Json::from(time::format(*at)),
        Value::List(list) => Json::Array(list.iter().map(to_json).collect::<Result<_, _>>()?),
        Value::Map(map) => {
            let fields = map.iter().map(|(key, value)| match key {
                Key::String(key) => Ok((key.to_string(), to_json(value)?)),
                key => Err(Error::conversion(key.value().type_of().name(), "string")),
            });
            Json::Object(fields.collect::<Result<Object<_, _>, _>>()?)
        }
        Value::Optional(Some(value)) => to_json(value)?,
        Value::Type(_) | Value::Opaque(_) | Value::Fields(_) => {
            return Err(Error::evaluate(format!("unsupported type {}", value.type_of().name())));
        }
    })
}
