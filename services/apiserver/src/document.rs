//! Reads configuration files that are Kubernetes objects.

use std::path::Path;

use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};
use trireme_machinery::codec::{self, Format};
use trireme_machinery::go::quote;

use crate::error::Error;

/// Reads a YAML or JSON file.
pub(crate) fn read(path: &Path) -> Result<Value, Error> {
    let text = std::fs::read(path).map_err(|source| Error::ReadConfig { path: path.to_owned(), source })?;
    let parsed = codec::parse(Format::Yaml, &text);
    parsed
        .map(|parsed| parsed.value)
        .map_err(|error| Error::InvalidConfig { path: path.to_owned(), reason: error.to_string() })
}

/// Parses a document of this kind in one of these versions, rejecting duplicate and unknown fields.
pub(crate) fn parse_strict<T: DeserializeOwned>(text: &[u8], kind: &str, versions: &[&str]) -> Result<T, String> {
    let parsed = codec::parse(Format::Yaml, text).map_err(|error| error.to_string())?;
    let (version, found) = codec::version_kind(&parsed.value).map_err(|error| error.to_string())?;
    if found != kind || !versions.contains(&version) {
        return Err(format!("no kind {} is registered for version {}", quote(found), quote(version)));
    }
    if !parsed.duplicates.is_empty() {
        return Err(codec::strict_error(&parsed.duplicates));
    }
    let mut document = parsed.value;
    if let Some(fields) = document.as_object_mut() {
        fields.remove("apiVersion");
        fields.remove("kind");
    }
    serde_json::from_value(document).map_err(|error| codec::strict_error(&[error.to_string()]))
}

/// Deserializes a document of this version and kind.
pub(crate) fn from_value<T: DeserializeOwned>(document: Value, api_version: &str, kind: &str) -> Result<T, String> {
    let mut fields = match document {
        Value::Object(fields) => fields,
        _ => Map::new(),
    };
    for (name, expected) in [("apiVersion", api_version), ("kind", kind)] {
        let found = fields.remove(name).unwrap_or_default();
        if found != json!(expected) {
            return Err(format!("{name} is {found}, not {expected:?}"));
        }
    }
    serde_json::from_value(Value::Object(fields)).map_err(|error| error.to_string())
}
