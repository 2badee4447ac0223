//! Parses and prints JSON and YAML, with the errors of Go's decoders.
//!
//! Any value is accepted here; [`crate::schema`] checks it against a kind.

pub mod deep;
pub mod footprint;
pub mod json;
pub(crate) mod json_scan;
pub mod json_writer;
pub mod protobuf;
mod resolve;
mod strict;
mod trimmed;
pub mod yaml;
mod yaml_writer;

pub use trimmed::Trimmed;

use serde_json::Value;

use crate::Error;
use crate::gvk::GroupVersionKind;
use crate::status::Status;

pub use strict::{StrictError, messages, strict_error};

/// The maximum nesting depth of a body.
pub const MAX_DEPTH: usize = 10_000;

/// The depth to which values are retained. No typed kind nests this deep, so anything deeper is in a field that
/// decoding drops. It would be lost only where unknown fields are preserved, and such a body must be rejected. Code
/// that walks a value may therefore recurse on a service thread's stack. [`deep`] parses such values.
pub const MAX_RETAINED_DEPTH: usize = 1_000;

/// A parsed body and the problems found while parsing it.
#[derive(Debug, Clone, PartialEq)]
pub struct Parsed {
    /// The value. For a duplicate key, the last one wins.
    pub value: Value,
    /// The duplicate keys.
    pub duplicates: Vec<StrictError>,
    /// Whether anything was nested deeper than [`MAX_RETAINED_DEPTH`] and replaced by null.
    pub too_deep: bool,
}

/// The formats of bodies that this crate reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// `application/json`.
    Json,
    /// `application/yaml`.
    Yaml,
}

/// Parses a body.
pub fn parse(format: Format, body: &[u8]) -> Result<Parsed, Error> {
    match format {
        Format::Json => json::parse(body),
        Format::Yaml => yaml::parse(body),
    }
}

/// Reads `apiVersion` and `kind`. Each may be missing, but must otherwise be a string.
pub fn version_kind(value: &Value) -> Result<(&str, &str), Error> {
    const TYPE: &str =
        r#"struct { APIVersion string "json:\"apiVersion,omitempty\""; Kind string "json:\"kind,omitempty\"" }"#;
    let type_error = |found: &Value, target: String| {
        let kind = json::kind_of(found);
        Error::Json(format!("json: cannot unmarshal {kind} into Go {target}"))
    };
    let read = |name: &str| match value.get(name) {
        None | Some(Value::Null) => Ok(""),
        Some(Value::String(text)) => Ok(text.as_str()),
        Some(other) => Err(type_error(other, format!("struct field .{name} of type string"))),
    };
    match value {
        Value::Object(_) | Value::Null => Ok((read("apiVersion")?, read("kind")?)),
        other => Err(type_error(other, format!("value of type {TYPE}"))),
    }
}

/// 400: the body's version and kind cannot be determined.
pub fn unrecognized(expected_kind: &str, error: &Error, body: &[u8]) -> Status {
    let detail = match error {
        Error::Json(detail) => format!("couldn't get version/kind; json parse error: {detail}"),
        other => other.to_string(),
    };
    Status::bad_request(format!(
        "the object provided is unrecognized (must be of type {expected_kind}): {detail} ({})",
        summary(body)
    ))
}

/// 400: the body does not decode as the kind that it declares.
pub fn cannot_be_handled(found: &GroupVersionKind, expected_kind: &str, detail: &str) -> Status {
    Status::bad_request(format!(
        "{} in version {} cannot be handled as a {expected_kind}: {detail}",
        found.kind,
        crate::go::quote(&found.version)
    ))
}

/// The start of a body, for error messages.
fn summary(body: &[u8]) -> String {
    const MAX_BYTES: usize = 30;
    let start = &body[..body.len().min(MAX_BYTES)];
    let ellipsis = if body.len() > MAX_BYTES { " ..." } else { "" };
    match body.first() {
        None => "<empty>".to_owned(),
        Some(b'{') => format!("{}{ellipsis}", String::from_utf8_lossy(start)),
        Some(_) => format!("{}{ellipsis}", start.iter().map(|b| format!("{b:02x}")).collect::<String>()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn bodies_that_are_not_objects_are_unrecognized() {
        let error_for = |body: &[u8]| {
            let error = json::parse(body).and_then(|parsed| version_kind(&parsed.value).map(|_| ())).unwrap_err();
            unrecognized("ConfigMap", &error, body).message
        };
        const PREFIX: &str = "the object provided is unrecognized (must be of type ConfigMap): couldn't get version/kind; json parse error: ";
        assert_eq!(error_for(b""), format!("{PREFIX}unexpected end of JSON input (<empty>)"));
        assert_eq!(
            error_for(b"{nope"),
            format!("{PREFIX}invalid character 'n' looking for beginning of object key string ({{nope)")
        );
        assert_eq!(
            error_for(b"[1]"),
            format!(
                "{PREFIX}json: cannot unmarshal array into Go value of type struct {{ APIVersion string \
                 \"json:\\\"apiVersion,omitempty\\\"\"; Kind string \"json:\\\"kind,omitempty\\\"\" }} (5b315d)"
            )
        );
        let long = br#"{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"a"}} x"#;
        assert_eq!(
            error_for(long),
            format!("{PREFIX}invalid character 'x' after top-level value ({{\"apiVersion\":\"v1\",\"kind\":\"Con ...)")
        );
        assert_eq!(
            version_kind(&json!({"kind": 5})).unwrap_err().to_string(),
            "json: cannot unmarshal number into Go struct field .kind of type string"
        );
    }
}
