//! Encodes objects and lists.

use std::sync::Arc;

use jiff::Timestamp;
use serde_json::{Value, json};
use trireme_kinds::Kind;
use trireme_machinery::codec;
use trireme_machinery::codec::deep;

use super::accept::{Encoding, Format, Representation};
use super::protobuf;
use crate::input::limits;
use crate::pipeline::{ListResponse, ObjectBody, ObjectResponse, response_object};
use crate::tables::{self, IncludeObject};
use crate::types::Stored;

/// Values nested this deeply are not indented: a wide one would produce gigabytes of spaces.
const MAX_PRETTY_DEPTH: usize = 64;

/// The settings for encoding a response.
#[derive(Debug, Clone)]
pub(super) struct EncodeOptions {
    /// The form of a successful response.
    pub(super) encoding: Encoding,
    /// The form of an error.
    pub(super) error_encoding: Encoding,
    /// What a Table's rows include of each object.
    pub(super) include: IncludeObject,
    /// The time that ages are counted from.
    pub(super) now: Timestamp,
}

/// Encodes one object.
pub(super) fn object(response: &ObjectResponse, options: &EncodeOptions) -> Vec<u8> {
    let encoding = &options.encoding;
    match (&encoding.representation, &response.kind, &response.object) {
        (Representation::Table(version), Some(kind), object) => value(&table(kind, object, version, options), encoding),
        (Representation::Metadata(version) | Representation::MetadataList(version), _, object) => {
            metadata(object, version, encoding)
        }
        (_, _, ObjectBody::Value(object)) => value(object, encoding),
        (_, _, ObjectBody::Stored(stored)) => match (encoding.format, encoding.pretty) {
            (Format::Json, false) => {
                let mut out = Vec::with_capacity(stored.body.len() + 80);
                stored.encode_into(&mut out);
                reencode_json(out, encoding)
            }
            (Format::Protobuf, _) => protobuf::stored(stored),
            _ => value(&stored.value(), encoding),
        },
    }
}

/// A Table of one object.
fn table(kind: &Kind, object: &ObjectBody, version: &str, options: &EncodeOptions) -> Value {
    let object = object.value();
    let metadata = json!({"resourceVersion": object["metadata"]["resourceVersion"]});
    let mut table = tables::render(kind, [object], options.include, version, options.now);
    table["metadata"] = metadata;
    table
}

/// The metadata of one object.
fn metadata(object: &ObjectBody, version: &str, encoding: &Encoding) -> Vec<u8> {
    let mut json = Vec::new();
    write_partial_metadata(object, version, &mut json);
    if encoding.format == Format::Protobuf {
        protobuf::encode_partial_metadata(&json, version)
    } else {
        reencode_json(json, encoding)
    }
}

/// Appends an object's metadata as the JSON of a PartialObjectMetadata.
pub(super) fn write_partial_metadata(object: &ObjectBody, version: &str, out: &mut Vec<u8>) {
    match object {
        // One of a DaemonSet's annotations is omitted.
        ObjectBody::Stored(stored) if stored.type_meta.kind != "DaemonSet" => {
            out.extend_from_slice(br#"{"kind":"PartialObjectMetadata","apiVersion":"meta.k8s.io/"#);
            out.extend_from_slice(version.as_bytes());
            out.extend_from_slice(br#"","metadata":"#);
            out.extend_from_slice(&stored.metadata());
            out.push(b'}');
        }
        _ => out.extend_from_slice(tables::partial_metadata(object.value(), version).to_string().as_bytes()),
    }
}

/// Encodes a list in any form except the default, which is streamed as [`ListChunks`](super::list_chunks::ListChunks).
pub(super) fn list(response: &ListResponse, options: &EncodeOptions) -> Vec<u8> {
    let encoding = &options.encoding;
    match (&encoding.representation, encoding.format) {
        (Representation::Object, Format::Protobuf) => protobuf::list(response),
        (Representation::Object, _) => value(&response.value(), encoding),
        (Representation::Table(version), _) => {
            let objects = response.items.iter().map(|item| versioned_body(&response.kind, item).value());
            let mut table = tables::render(&response.kind, objects, options.include, version, options.now);
            tables::mark_default_class(&response.kind, &response.items, &mut table);
            table["metadata"] = Value::Object(response.metadata());
            value(&table, encoding)
        }
        (Representation::Metadata(version) | Representation::MetadataList(version), Format::Protobuf) => {
            protobuf::metadata_list(response, version)
        }
        (Representation::Metadata(version) | Representation::MetadataList(version), _) => {
            reencode_json(metadata_list(response, version), encoding)
        }
    }
}

/// Converts already serialized JSON to the requested form.
fn reencode_json(mut json: Vec<u8>, encoding: &Encoding) -> Vec<u8> {
    if encoding.format == Format::Json && !encoding.pretty {
        json.push(b'\n');
        return json;
    }
    value(&deep::from_slice(&json).unwrap_or_default(), encoding)
}

/// Encodes any value.
pub(crate) fn value(value: &Value, encoding: &Encoding) -> Vec<u8> {
    match (encoding.format, encoding.pretty) {
        (Format::Json, false) => {
            let mut out = value.to_string().into_bytes();
            out.push(b'\n');
            out
        }
        (Format::Json, true) => {
            let mut out = pretty(value).into_bytes();
            out.push(b'\n');
            out
        }
        (Format::Yaml, _) => codec::yaml::write(value).into_bytes(),
        (Format::Protobuf, _) => protobuf::value(value),
    }
}

/// Pretty-prints a value, with `kind`, `apiVersion` and `metadata` first.
fn pretty(value: &Value) -> String {
    if limits::reaches_depth(value, MAX_PRETTY_DEPTH) {
        return value.to_string();
    }
    let to_pretty = |value: &Value| trireme_machinery::infallible::serialized(serde_json::to_string_pretty(value));
    let Value::Object(map) = value else { return to_pretty(value) };
    const LEADING_KEYS: [&str; 3] = ["kind", "apiVersion", "metadata"];
    let first = LEADING_KEYS.iter().filter_map(|key| map.get_key_value(*key));
    let rest = map.iter().filter(|(key, _)| !LEADING_KEYS.contains(&key.as_str()));
    let entries: Vec<String> = first
        .chain(rest)
        .map(|(key, value)| format!("  {}: {}", Value::from(key.as_str()), to_pretty(value).replace('\n', "\n  ")))
        .collect();
    if entries.is_empty() { "{}".to_owned() } else { format!("{{\n{}\n}}", entries.join(",\n")) }
}

/// The object of a watch event.
pub(super) fn event_object(kind: &Arc<Kind>, body: ObjectBody, options: &EncodeOptions, first: bool) -> Vec<u8> {
    let response = ObjectResponse { code: 200, kind: Some(kind.clone()), object: body };
    match options.encoding.representation {
        Representation::Table(version) => {
            let mut table = table(kind, &response.object, version, options);
            if !first {
                table["columnDefinitions"] = Value::Null;
            }
            event_value(&table, options)
        }
        // A single object cannot be converted to a list, so it is sent unchanged.
        Representation::MetadataList(_) => event_value(&response.object.value(), options),
        _ => strip_newline(
            object(&response, &EncodeOptions { encoding: event_encoding(options), ..options.clone() }),
            options,
        ),
    }
}

/// Any value as the object of a watch event.
pub(super) fn event_value(object: &Value, options: &EncodeOptions) -> Vec<u8> {
    strip_newline(value(object, &event_encoding(options)), options)
}

/// A JSON event is always one line, even for clients that want pretty output.
fn event_encoding(options: &EncodeOptions) -> Encoding {
    Encoding { pretty: false, ..options.encoding.clone() }
}

/// Strips the trailing newline from JSON.
fn strip_newline(mut object: Vec<u8>, options: &EncodeOptions) -> Vec<u8> {
    if options.encoding.format == Format::Json {
        object.pop();
    }
    object
}

/// Returns a stored object in the requested version.
pub(super) fn versioned_body(kind: &Kind, stored: &Arc<Stored>) -> ObjectBody {
    response_object(kind, stored.clone())
}

/// The metadata of a list's objects.
fn metadata_list(response: &ListResponse, version: &str) -> Vec<u8> {
    let size: usize = response.items.iter().map(|item| item.managed_fields.end + 80).sum();
    let mut out = Vec::with_capacity(size + 256);
    out.extend_from_slice(br#"{"kind":"PartialObjectMetadataList","apiVersion":"meta.k8s.io/"#);
    out.extend_from_slice(version.as_bytes());
    out.extend_from_slice(br#"","metadata":"#);
    out.extend_from_slice(Value::Object(response.metadata()).to_string().as_bytes());
    out.extend_from_slice(br#","items":["#);
    for (index, item) in response.items.iter().enumerate() {
        if index > 0 {
            out.push(b',');
        }
        write_partial_metadata(&versioned_body(&response.kind, item), version, &mut out);
    }
    out.extend_from_slice(b"]}");
    out
}

#[cfg(test)]
mod tests {
    use trireme_kinds::Registry;

    use super::*;
    use crate::storage::codec::Codec;

    /// Matches upstream: all metadata, except the DaemonSet annotation that upstream treats as a separate field.
    #[test]
    fn metadata_is_built_from_cached_json() {
        let generation_key = "deprecated.daemonset.template.generation";
        let object = json!({
            "metadata": {"name": "x", "annotations": {generation_key: "1", "a": "}"}, "managedFields": [{"manager": "m"}]},
            "spec": {"metadata": {}},
        });
        for (kind, annotations) in
            [("deployments", json!({generation_key: "1", "a": "}"})), ("daemonsets", json!({"a": "}"}))]
        {
            let kind = Registry::builtin().by_resource("apps", "v1", kind).unwrap();
            let stored = Arc::new(Codec::new(kind.clone()).build("/k", &object, 7, None));
            let mut metadata = object["metadata"].clone();
            metadata["resourceVersion"] = json!("7");
            metadata["annotations"] = annotations;
            let expected =
                json!({"kind": "PartialObjectMetadata", "apiVersion": "meta.k8s.io/v1", "metadata": metadata});
            let encoded = super::metadata(&versioned_body(&kind, &stored), "v1", &Encoding::default());
            assert_eq!(serde_json::from_slice::<Value>(&encoded).unwrap(), expected);
            assert_eq!(encoded.last(), Some(&b'\n'));
        }
    }
}
