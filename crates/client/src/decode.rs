//! Decoding the API server's JSON into typed objects.

use serde::de::DeserializeOwned;
use serde_json::Value;
use trireme_machinery::codec::deep;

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

/// The name of the object in a response body. The rest is skipped.
pub(crate) fn decode_name(body: &[u8]) -> Option<String> {
    #[derive(serde::Deserialize)]
    struct Object {
        metadata: Metadata,
    }
    #[derive(serde::Deserialize)]
    struct Metadata {
        name: String,
    }
    Some(serde_json::from_str::<Object>(str::from_utf8(body).ok()?).ok()?.metadata.name)
}

/// The same document without its `null` members, which Go reads as zero values and k8s-openapi rejects in some places,
/// such as the values of a map. Required timestamps become the zero time.
fn without_nulls(body: &[u8]) -> Option<Vec<u8>> {
    let mut document: Value = deep::from_slice(body).ok()?;
    replace_nulls(&mut document);
    serde_json::to_vec(&document).ok()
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

    use super::decode;

    #[test]
    fn a_condition_without_a_timestamp_is_readable() {
        let body = br#"{"status": {"conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": null}]}}"#;
        let service: Service = decode("Service", body).unwrap();
        let condition = &service.status.unwrap().conditions.unwrap()[0];
        assert!(trireme_machinery::time::is_zero(condition.last_transition_time.0));
        assert!(decode::<Service>("Service", br#"{"status": 7}"#).is_err());
    }
}
