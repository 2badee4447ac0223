//! Protobuf responses, transcoded directly from the cached JSON.

use std::sync::Arc;

use serde::Deserializer;
use serde_json::{Map, Value};
use trireme_kinds::Registry;
use trireme_machinery::codec::deep;
use trireme_machinery::codec::protobuf::{Writer, body};
use trireme_machinery::schema::TypeId;

use super::encode::{self, versioned_body};
use crate::pipeline::{ListResponse, ObjectBody};
use crate::types::Stored;

/// Encodes an object as the type it declares.
pub(super) fn value(value: &Value) -> Vec<u8> {
    let text = |key: &str| value[key].as_str().unwrap_or_default();
    object(text("apiVersion"), text("kind"), value)
}

/// Encodes a cached object.
pub(super) fn stored(stored: &Stored) -> Vec<u8> {
    let type_meta = &stored.type_meta;
    object(&type_meta.api_version, &type_meta.kind, &mut deep::deserializer(&stored.body.read()))
}

/// Encodes a PartialObjectMetadata from its JSON.
pub(super) fn encode_partial_metadata(json: &[u8], version: &str) -> Vec<u8> {
    let api_version = format!("meta.k8s.io/{version}");
    object(&api_version, "PartialObjectMetadata", &mut deep::deserializer(json))
}

/// Encodes an object of the named type. Negotiation offers protobuf only for types known here.
fn object<'de>(api_version: &str, kind: &str, source: impl Deserializer<'de>) -> Vec<u8> {
    let registry = Registry::builtin();
    let Some(ty) = registry.type_of(api_version, kind) else { return Vec::new() };
    body(api_version, kind, |writer| writer.message(registry.schema(), ty, source))
}

/// A list of objects.
pub(super) fn list(response: &ListResponse) -> Vec<u8> {
    let (kind, schema) = (&response.kind, Registry::builtin().schema());
    encode_list(
        &kind.api_version(),
        &kind.list_kind,
        response.object_list_metadata(),
        &response.items,
        |writer, ty, item| match versioned_body(kind, item) {
            ObjectBody::Stored(stored) => {
                writer.message(schema, ty, &mut deep::deserializer(&stored.body.read()));
            }
            ObjectBody::Value(object) => writer.message(schema, ty, &object),
        },
    )
}

/// The metadata of the objects of a list, in this version of meta.k8s.io.
pub(super) fn metadata_list(response: &ListResponse, version: &str) -> Vec<u8> {
    let (api_version, schema) = (format!("meta.k8s.io/{version}"), Registry::builtin().schema());
    encode_list(&api_version, "PartialObjectMetadataList", response.metadata(), &response.items, |writer, ty, item| {
        let mut json = Vec::new();
        encode::write_partial_metadata(&versioned_body(&response.kind, item), version, &mut json);
        writer.message(schema, ty, &mut deep::deserializer(&json));
    })
}

/// Encodes a list of these items; `write_item` writes the message of each.
fn encode_list(
    api_version: &str,
    kind: &str,
    metadata: Map<String, Value>,
    items: &[Arc<Stored>],
    write_item: impl Fn(&mut Writer, TypeId, &Arc<Stored>),
) -> Vec<u8> {
    let registry = Registry::builtin();
    let schema = registry.schema();
    let field = |name: &str| schema.field(registry.type_of(api_version, kind)?, name);
    let (Some(metadata_field), Some(items_field)) = (field("metadata"), field("items")) else { return Vec::new() };
    let Some(item_type) = schema.item(items_field.ty) else { return Vec::new() };
    let metadata = Value::Object(metadata);
    let write_metadata = |writer: &mut Writer| {
        writer.part(metadata_field.proto_number, |writer| writer.message(schema, metadata_field.ty, &metadata));
    };
    body(api_version, kind, |writer| {
        // In the v1beta1 metadata list, the list metadata comes after the items.
        let metadata_first = metadata_field.proto_number < items_field.proto_number;
        if metadata_first {
            write_metadata(writer);
        }
        for item in items {
            writer.part(items_field.proto_number, |writer| write_item(writer, item_type, item));
        }
        if !metadata_first {
            write_metadata(writer);
        }
    })
}

/// Encodes a watch event: its length, then a `WatchEvent` that wraps an already encoded object.
pub(super) fn event(name: &str, object: &[u8], out: &mut Vec<u8>) {
    let mut writer = Writer::default();
    writer.bytes(1, name.as_bytes());
    writer.part(2, |writer| writer.bytes(1, object));
    let event = writer.finish();
    let length = u32::try_from(event.len()).unwrap_or(u32::MAX);
    out.extend_from_slice(&length.to_be_bytes());
    out.extend_from_slice(&event);
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use trireme_machinery::codec::protobuf::{decode, decode_envelope};

    use super::*;
    use crate::storage::codec::Codec;

    fn read(body: &[u8]) -> (String, Value) {
        let (envelope, registry) = (decode_envelope(body).unwrap(), Registry::builtin());
        let ty = registry.type_of(&envelope.api_version, &envelope.kind).unwrap();
        let value = decode(registry.schema(), ty, envelope.raw).unwrap();
        (envelope.kind, value)
    }

    #[test]
    fn lists_are_built_from_cached_json() {
        let kind = Registry::builtin().by_resource("", "v1", "configmaps").unwrap();
        let codec = Codec::new(kind.clone());
        let item = |name: &str| {
            Arc::new(codec.build("/k", &json!({"metadata": {"name": name}, "data": {"its": name}}), 7, None))
        };
        let items = vec![item("a"), item("b")];
        let response =
            ListResponse { kind, items, revision: 9, continue_token: "more".into(), remaining: Some(3), shards: None };
        let (kind, full) = read(&list(&response));
        assert_eq!(kind, "ConfigMapList");
        assert_eq!(full["items"][1]["data"], json!({"its": "b"}));
        let mut lists = vec![full];
        for version in ["v1", "v1beta1"] {
            let (kind, partial) = read(&metadata_list(&response, version));
            assert_eq!(kind, "PartialObjectMetadataList");
            assert!(partial["items"][0].get("data").is_none());
            lists.push(partial);
        }
        for list in lists {
            assert_eq!(list["metadata"]["resourceVersion"], "9");
            assert_eq!(list["metadata"]["remainingItemCount"], 3);
            let names: Vec<_> =
                list["items"].as_array().unwrap().iter().map(|item| &item["metadata"]["name"]).collect();
            assert_eq!(names, ["a", "b"]);
            assert_eq!(list["items"][0]["metadata"]["resourceVersion"], "7");
        }
    }
}
