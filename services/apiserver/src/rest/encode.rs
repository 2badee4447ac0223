//! Encodes objects and lists.

use std::sync::Arc;

use jiff::Timestamp;
use serde_json::{Value, json};
use trireme_kinds::Kind;
use trireme_machinery::codec;
use trireme_machinery::codec::deep;

use super::accept::{Form, Format, Shape};
use super::protobuf;
use crate::contract::Stored;
use crate::input::extent;
use crate::pipeline::{ListResponse, ObjectBody, ObjectResponse, response_object};
use crate::tables::{self, IncludeObject};

/// Values nested this deeply are not indented: a wide one would produce gigabytes of spaces.
const PRETTY_DEPTH: usize = 64;

/// The settings for encoding a response.
#[derive(Debug, Clone)]
pub(super) struct Style {
    /// The form of a successful response.
    pub(super) form: Form,
    /// The form of an error.
    pub(super) rejection: Form,
    /// What a Table's rows include of each object.
    pub(super) include: IncludeObject,
    /// The time that ages are counted from.
    pub(super) now: Timestamp,
}

/// Encodes one object.
pub(super) fn object(response: &ObjectResponse, style: &Style) -> Vec<u8> {
    let form = &style.form;
    match (&form.shape, &response.kind, &response.object) {
        (Shape::Table(version), Some(kind), object) => value(&table(kind, object, version, style), form),
        (Shape::Metadata(version) | Shape::MetadataList(version), _, object) => metadata(object, version, form),
        (_, _, ObjectBody::Value(object)) => value(object, form),
        (_, _, ObjectBody::Stored(stored)) => match (form.format, form.pretty) {
            (Format::Json, false) => {
                let mut out = Vec::with_capacity(stored.body.len() + 80);
                stored.encode_into(&mut out);
                printed(out, form)
            }
            (Format::Protobuf, _) => protobuf::stored(stored),
            _ => value(&stored.value(), form),
        },
    }
}

/// A Table of one object.
fn table(kind: &Kind, object: &ObjectBody, version: &str, style: &Style) -> Value {
    let object = object.value();
    let metadata = json!({"resourceVersion": object["metadata"]["resourceVersion"]});
    let mut table = tables::render(kind, [object], style.include, version, style.now);
    table["metadata"] = metadata;
    table
}

/// The metadata of one object.
fn metadata(object: &ObjectBody, version: &str, form: &Form) -> Vec<u8> {
    let mut json = Vec::new();
    partial(object, version, &mut json);
    if form.format == Format::Protobuf { protobuf::partial(&json, version) } else { printed(json, form) }
}

/// Appends an object's metadata as the JSON of a PartialObjectMetadata.
pub(super) fn partial(object: &ObjectBody, version: &str, out: &mut Vec<u8>) {
    match object {
        // One of a DaemonSet's annotations is omitted.
        ObjectBody::Stored(stored) if stored.type_meta.kind != "DaemonSet" => {
            out.extend_from_slice(br#"{"kind":"PartialObjectMetadata","apiVersion":"meta.k8s.io/"#);
            out.extend_from_slice(version.as_bytes());
            out.extend_from_slice(br#"","metadata":"#);
            out.extend_from_slice(stored.metadata());
            out.push(b'}');
        }
        _ => out.extend_from_slice(tables::partial(object.value(), version).to_string().as_bytes()),
    }
}

/// Encodes a list in any form except the default, which is streamed as [`ListChunks`](super::list_chunks::ListChunks).
pub(super) fn list(response: &ListResponse, style: &Style) -> Vec<u8> {
    let form = &style.form;
    match (&form.shape, form.format) {
        (Shape::Object, Format::Protobuf) => protobuf::list(response),
        (Shape::Object, _) => value(&response.value(), form),
        (Shape::Table(version), _) => {
            let objects = response.items.iter().map(|item| body_of(&response.kind, item).value());
            let mut table = tables::render(&response.kind, objects, style.include, version, style.now);
            table["metadata"] = Value::Object(response.metadata());
            value(&table, form)
        }
        (Shape::Metadata(version) | Shape::MetadataList(version), Format::Protobuf) => {
            protobuf::metadata_list(response, version)
        }
        (Shape::Metadata(version) | Shape::MetadataList(version), _) => printed(metadata_list(response, version), form),
    }
}

/// Converts already serialized JSON to the requested form.
fn printed(mut json: Vec<u8>, form: &Form) -> Vec<u8> {
    if form.format == Format::Json && !form.pretty {
        json.push(b'\n');
        return json;
    }
    value(&deep::from_slice(&json).unwrap_or_default(), form)
}

/// Encodes any value.
pub(crate) fn value(value: &Value, form: &Form) -> Vec<u8> {
    match (form.format, form.pretty) {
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
    if extent::reaches(value, PRETTY_DEPTH) {
        return value.to_string();
    }
    let lines = |value: &Value| serde_json::to_string_pretty(value).unwrap_or_default();
    let Value::Object(map) = value else { return lines(value) };
    const FIRST: [&str; 3] = ["kind", "apiVersion", "metadata"];
    let first = FIRST.iter().filter_map(|key| map.get_key_value(*key));
    let rest = map.iter().filter(|(key, _)| !FIRST.contains(&key.as_str()));
    let entries: Vec<String> = first
        .chain(rest)
        .map(|(key, value)| format!("  {}: {}", Value::from(key.as_str()), lines(value).replace('\n', "\n  ")))
        .collect();
    if entries.is_empty() { "{}".to_owned() } else { format!("{{\n{}\n}}", entries.join(",\n")) }
}

/// The object of a watch event.
pub(super) fn event_object(kind: &Arc<Kind>, body: ObjectBody, style: &Style, first: bool) -> Vec<u8> {
    let response = ObjectResponse { code: 200, kind: Some(kind.clone()), object: body };
    match style.form.shape {
        Shape::Table(version) => {
            let mut table = table(kind, &response.object, version, style);
            if !first {
                table["columnDefinitions"] = Value::Null;
            }
            event_value(&table, style)
        }
        // A single object cannot be converted to a list, so it is sent unchanged.
        Shape::MetadataList(_) => event_value(&response.object.value(), style),
        _ => inside(object(&response, &Style { form: event_form(style), ..style.clone() }), style),
    }
}

/// Any value as the object of a watch event.
pub(super) fn event_value(object: &Value, style: &Style) -> Vec<u8> {
    inside(value(object, &event_form(style)), style)
}

/// A JSON event is always one line, even for clients that want pretty output.
fn event_form(style: &Style) -> Form {
    Form { pretty: false, ..style.form.clone() }
}

/// Strips the trailing newline from JSON.
fn inside(mut object: Vec<u8>, style: &Style) -> Vec<u8> {
    if style.form.format == Format::Json {
        object.pop();
    }
    object
}

/// Returns a stored object in the requested version.
pub(super) fn body_of(kind: &Kind, stored: &Arc<Stored>) -> ObjectBody {
    response_object(kind, stored.clone())
}

/// The metadata of a list's objects.
fn metadata_list(response: &ListResponse, version: &str) -> Vec<u8> {
    let size: usize = response.items.iter().map(|item| item.metadata().len() + 80).sum();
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
        partial(&body_of(&response.kind, item), version, &mut out);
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
        let counter = "deprecated.daemonset.template.generation";
        let object = json!({
            "metadata": {"name": "x", "annotations": {counter: "1", "a": "}"}, "managedFields": [{"manager": "m"}]},
            "spec": {"metadata": {}},
        });
        for (kind, annotations) in [("deployments", json!({counter: "1", "a": "}"})), ("daemonsets", json!({"a": "}"}))]
        {
            let kind = Registry::builtin().by_resource("apps", "v1", kind).unwrap();
            let stored = Arc::new(Codec::new(kind.clone()).make("/k", &object, 7, None));
            let mut metadata = object["metadata"].clone();
            metadata["resourceVersion"] = json!("7");
            metadata["annotations"] = annotations;
            let wanted = json!({"kind": "PartialObjectMetadata", "apiVersion": "meta.k8s.io/v1", "metadata": metadata});
            let written = super::metadata(&body_of(&kind, &stored), "v1", &Form::default());
            assert_eq!(serde_json::from_slice::<Value>(&written).unwrap(), wanted);
            assert_eq!(written.last(), Some(&b'\n'));
        }
    }
}
