//! Decoding the API server's JSON into typed objects.

use std::fmt;

use serde::Deserialize as _;
use serde::de::{DeserializeOwned, DeserializeSeed, Deserializer, IgnoredAny, MapAccess, Visitor};
use serde_json::Value;
use trireme_machinery::codec::deep;
use trireme_machinery::infallible;

use crate::error::Error;

/// The timestamps that k8s-openapi requires. Go writes an unset one as `null`, and the API server accepts that.
const REQUIRED_TIMES: [&str; 2] = ["lastTransitionTime", "lastObservedTime"];
/// Go's zero time, which the API server turns back into `null`.
const ZERO_TIME: &str = "0001-01-01T00:00:00.000000Z";

/// Decodes a response body. `expected` names the expected content in the error.
///
/// # Errors
/// The body is not the JSON of a `T`.
pub fn decode<T: DeserializeOwned>(expected: &str, body: &[u8]) -> Result<T, Error> {
    let parse = |body: &[u8]| trireme_codecs::decode_text(deep::text_deserializer(body)?);
    let retry = |error| without_nulls(body).map_or(Err(error), |repaired| parse(&repaired));
    parse(body).or_else(retry).map_err(|error| Error::decode(expected, error))
}

/// The name of the object in a response body. The rest of the body is not read.
pub(crate) fn decode_name(body: &[u8]) -> Option<String> {
    let mut name = None;
    let search = Search { path: &["metadata", "name"], found: &mut name };
    // It fails if it has found the name, because it stops in the middle of the document.
    let _ = search.deserialize(&mut serde_json::Deserializer::from_str(str::from_utf8(body).ok()?));
    name
}

/// Reads a document as far as the string at a path.
struct Search<'a> {
    path: &'a [&'a str],
    found: &'a mut Option<String>,
}

impl<'de> DeserializeSeed<'de> for Search<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        if !self.path.is_empty() {
            return deserializer.deserialize_map(self);
        }
        *self.found = Some(String::deserialize(deserializer)?);
        Ok(())
    }
}

impl<'de> Visitor<'de> for Search<'_> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<(), A::Error> {
        while let Some(key) = members.next_key::<String>()? {
            match self.path {
                [wanted, path @ ..] if key == *wanted => return members.next_value_seed(Search { path, ..self }),
                _ => members.next_value::<IgnoredAny>()?,
            };
        }
        Ok(())
    }
}

/// The same document without its `null` members, which Go reads as zero values and k8s-openapi rejects in some places,
/// such as the values of a map. Required timestamps become the zero time.
fn without_nulls(body: &[u8]) -> Option<Vec<u8>> {
    let mut document: Value = deep::from_slice(body).ok()?;
    replace_nulls(&mut document);
    Some(infallible::to_vec(&document))
}

fn replace_nulls(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(replace_nulls),
        Value::Object(fields) => {
            fields.retain(|name, value| !value.is_null() || REQUIRED_TIMES.contains(&name.as_str()));
            fields.values_mut().for_each(|value| match value {
                Value::Null => *value = ZERO_TIME.into(),
                value => replace_nulls(value),
            });
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::Service;

    use super::{decode, decode_name};

    #[test]
    fn only_the_name_in_the_metadata_is_the_objects_name() {
        let name = |body: &str| decode_name(body.as_bytes());
        let body =
            r#"{"\u003c": {"name": "a"}, "metadata": {"labels": {"name": "b"}, "name": "c", "uid": "d"}, "spec": {}}"#;
        assert_eq!(name(body).as_deref(), Some("c"));
        assert_eq!([r#"{"name": "a", "metadata": {}}"#, r#"{"metadata": 1}"#, "["].map(name), [None, None, None]);
    }

    #[test]
    fn a_condition_without_a_timestamp_is_readable() {
        let body = br#"{"status": {"conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": null}]}}"#;
        let service: Service = decode("Service", body).unwrap();
        let condition = &service.status.unwrap().conditions.unwrap()[0];
        assert!(trireme_machinery::time::is_zero(condition.last_transition_time.0));
        assert!(decode::<Service>("Service", br#"{"status": 7}"#).is_err());
    }
}
