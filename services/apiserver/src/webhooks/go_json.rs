//! Reads another program's JSON by the rules of Go's decoder, which those programs were tested against.
//!
//! Unlike `serde_json`, Go accepts a null in any position, a repeated key, and a string that is not valid Unicode. It
//! does not accept an array for a struct.

use std::fmt;
use std::mem::discriminant;

use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, Error as _, IntoDeserializer, MapAccess, Visitor};
use serde::{Deserializer, forward_to_deserialize_any};
use serde_json::value::RawValue;
use serde_json::{Error, Map, Value};
use trireme_machinery::codec::{deep, json};

/// How many levels of objects are merged when a key is repeated. No review nests its structs and maps deeper.
const MERGED_LEVELS: usize = 4;

/// Parses a document.
pub(crate) fn parse(text: &[u8]) -> Result<Value, String> {
    let parsed = json::parse(text).map_err(|error| error.to_string())?;
    if parsed.too_deep {
        // This parser leaves room for a review around an object of the maximum depth.
        return deep::from_slice(text).map_err(|error| error.to_string());
    }
    if parsed.duplicates.is_empty() {
        return Ok(parsed.value);
    }

    let mut merged = Value::Null;
    merge(&mut merged, &String::from_utf8_lossy(text), MERGED_LEVELS)?;
    Ok(merged)
}

/// Converts a document to a type. A null is the zero value of any type but an `Option`, so give structs
/// `#[serde(default)]`.
pub(crate) fn from_value<T: DeserializeOwned>(value: Value) -> Result<T, String> {
    T::deserialize(Field { value, path: String::new() }).map_err(|error| error.to_string())
}

/// Parses an object into a struct whose fields have lowercase names, which the keys may spell in any case. Go's own
/// decoder allows that, although Kubernetes' does not.
pub(crate) fn from_slice_ignoring_case<T: DeserializeOwned>(text: &[u8]) -> Result<T, String> {
    let entries: Map<String, Value> = from_value(parse(text)?)?;
    let entries = entries.into_iter().map(|(key, value)| (key.to_ascii_lowercase(), value));
    from_value(Value::Object(entries.collect()))
}

/// Decodes `text` over an earlier value of the same key: objects are merged, and a null leaves a scalar as it is.
fn merge(target: &mut Value, text: &str, levels: usize) -> Result<(), String> {
    if levels == 0 || !text.trim_start().starts_with('{') {
        let value = json::parse(text.as_bytes()).map_err(|error| error.to_string())?.value;
        if !value.is_null() || target.is_object() || target.is_array() {
            *target = value;
        }
        return Ok(());
    }

    if !target.is_object() {
        *target = Value::Object(Map::new());
    }
    let mut deserializer = serde_json::Deserializer::from_str(text);
    for (key, value) in deserializer.deserialize_map(Entries).map_err(|error| error.to_string())? {
        merge(&mut target[key], value.get(), levels - 1)?;
    }
    Ok(())
}

/// Collects an object's entries in order, including repeated ones.
struct Entries;

impl<'de> Visitor<'de> for Entries {
    type Value = Vec<(String, &'de RawValue)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut entries = Vec::new();
        while let Some(entry) = map.next_entry()? {
            entries.push(entry);
        }
        Ok(entries)
    }
}

/// A value, and its path for error messages.
struct Field {
    value: Value,
    path: String,
}

// === impl Field ===

impl Field {
    /// The value if it has the type of `zero`, or `zero` if it is null.
    fn or_zero(self, zero: Value) -> Result<Value, Error> {
        match self.value {
            Value::Null => Ok(zero),
            value if discriminant(&value) == discriminant(&zero) => Ok(value),
            value => Err(type_error(&value, &self.path, json::kind_of(&zero))),
        }
    }
}

fn type_error(found: &Value, path: &str, expected: &str) -> Error {
    let found = json::kind_of(found);
    match path.strip_prefix('.') {
        Some(path) => Error::custom(format!("json: cannot unmarshal {found} into field {path} of type {expected}")),
        None => Error::custom(format!("json: cannot unmarshal {found} into a value of type {expected}")),
    }
}

impl<'de> Deserializer<'de> for Field {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.value.deserialize_any(visitor)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.value.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.or_zero(Value::Bool(false))?.deserialize_any(visitor)
    }

    fn deserialize_i32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.or_zero(Value::from(0))?.deserialize_any(visitor)
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.or_zero(Value::String(String::new()))?.deserialize_any(visitor)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let Self { value, path } = self;
        let items = match value {
            Value::Null => Vec::new(),
            Value::Array(items) => items,
            other => return Err(type_error(&other, &path, "array")),
        };

        let items = items.into_iter().map(|value| Self { value, path: format!("{path}[]") });
        visitor.visit_seq(SeqDeserializer::<_, Error>::new(items))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let Self { value, path } = self;
        let entries = match value {
            Value::Null => Map::new(),
            Value::Object(entries) => entries,
            other => return Err(type_error(&other, &path, "object")),
        };

        let entries = entries.into_iter().map(|(key, value)| {
            let path = format!("{path}.{key}");
            (key, Self { value, path })
        });
        visitor.visit_map(MapDeserializer::<_, Error>::new(entries))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_map(visitor)
    }

    // No review has a field of these types.
    forward_to_deserialize_any! {
        i8 i16 i64 u8 u16 u32 u64 f32 f64 char str bytes byte_buf unit unit_struct tuple tuple_struct enum identifier
    }
}

impl IntoDeserializer<'_, Error> for Field {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use trireme_machinery::status::{Cause, Details};

    use super::*;
    use crate::types::UserInfo;

    /// The results are those of kube-apiserver 1.34.
    #[test]
    fn null_is_the_zero_value_in_any_position() {
        let user = json!({"username": "jane", "uid": null, "groups": [null, "g"], "extra": {"a": null}});
        let user: UserInfo = from_value(user).unwrap();
        assert_eq!(json!(user), json!({"username": "jane", "groups": ["", "g"], "extra": {"a": []}}));

        let details = json!({"name": null, "retryAfterSeconds": null, "causes": [null, {"field": null}]});
        assert_eq!(from_value(details), Ok(Details { causes: vec![Cause::default(); 2], ..Details::default() }));
        assert_eq!(from_value::<Vec<bool>>(json!([null, true])), Ok(vec![false, true]));
        assert_eq!(from_value::<Option<String>>(Value::Null), Ok(None));
    }

    #[test]
    fn a_wrong_type_is_rejected_by_name() {
        for (user, reason) in [
            (json!({"uid": 1}), "number into field uid of type string"),
            (json!({"extra": {"a": "b"}}), "string into field extra.a of type array"),
            (json!(["jane"]), "array into a value of type object"),
        ] {
            assert_eq!(from_value::<UserInfo>(user), Err(format!("json: cannot unmarshal {reason}")));
        }
    }

    #[test]
    fn a_repeated_key_is_decoded_over_its_earlier_value() {
        let text = br#"{"kind": "a", "status": {"denied": true, "list": [1]}, "gone": {},
            "kind": "b", "kind": null, "status": {"allowed": true, "list": [2]}, "gone": null}"#;
        let status = json!({"denied": true, "allowed": true, "list": [2]});
        assert_eq!(parse(text), Ok(json!({"kind": "b", "status": status, "gone": null})));
    }

    #[test]
    fn invalid_unicode_is_replaced() {
        assert_eq!(parse(b"[\"\xe9\", \"\\ud800\"]"), Ok(json!(["\u{fffd}", "\u{fffd}"])));
    }
}
