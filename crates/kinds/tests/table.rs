//! Checks the registry against the recorded discovery documents and the published schemas.

use std::collections::BTreeSet;

use serde_json::Value;
use trireme_kinds::{Kind, Registry};
use trireme_machinery::schema::{ListKind, Shape};

use crate::golden::document;

/// The registry has exactly the resources of the discovery documents, with their names, scope, verbs and subresources.
#[test]
#[ignore = "needs TRIREME_GOLDEN"]
fn the_registry_matches_discovery() {
    let aggregated = document("apis.aggregated-v2.json");
    let core = document("api.aggregated-v2.json");
    let mut expected = BTreeSet::new();
    for group in [&core, &aggregated].iter().flat_map(|d| d["items"].as_array().unwrap()) {
        let name = group["metadata"]["name"].as_str().unwrap_or_default();
        for version in group["versions"].as_array().unwrap() {
            for resource in version["resources"].as_array().unwrap() {
                expected.insert(describe_resource(name, version["version"].as_str().unwrap(), resource));
            }
        }
    }
    let actual: BTreeSet<String> = Registry::builtin().iter().map(|k| describe_kind(k)).collect();
    assert_eq!(expected.difference(&actual).collect::<Vec<_>>(), Vec::<&String>::new(), "missing");
    assert_eq!(actual.difference(&expected).collect::<Vec<_>>(), Vec::<&String>::new(), "unexpected");
}

fn describe_resource(group: &str, version: &str, resource: &Value) -> String {
    let subresources: Vec<String> = resource["subresources"]
        .as_array()
        .into_iter()
        .flatten()
        .map(|s| {
            let kind = &s["responseKind"];
            let response_group = kind["group"].as_str().filter(|g| !g.is_empty()).unwrap_or(group);
            format!(
                "{}={}/{}{:?}",
                s["subresource"].as_str().unwrap(),
                response_group,
                kind["kind"].as_str().unwrap(),
                strings(&s["verbs"])
            )
        })
        .collect();
    format!(
        "{group}/{version} {} {} {} namespaced={} {:?} {:?} {:?} {:?}",
        resource["resource"].as_str().unwrap(),
        resource["responseKind"]["kind"].as_str().unwrap(),
        resource["singularResource"].as_str().unwrap(),
        resource["scope"] == "Namespaced",
        strings(&resource["verbs"]),
        strings(&resource["shortNames"]),
        strings(&resource["categories"]),
        subresources,
    )
}

fn describe_kind(kind: &Kind) -> String {
    let subresources: Vec<String> = kind
        .subresources
        .iter()
        .map(|s| {
            let group = if s.kind.group.is_empty() && s.kind.version.is_empty() { &kind.group } else { &s.kind.group };
            format!("{}={}/{}{:?}", s.name, group, s.kind.kind, s.verbs)
        })
        .collect();
    format!(
        "{}/{} {} {} {} namespaced={} {:?} {:?} {:?} {:?}",
        kind.group,
        kind.version,
        kind.plural,
        kind.kind,
        kind.singular,
        kind.namespaced,
        kind.verbs,
        kind.short_names,
        kind.categories,
        subresources
    )
}

fn strings(list: &Value) -> Vec<&str> {
    list.as_array().into_iter().flatten().map(|v| v.as_str().unwrap()).collect()
}

/// The schema table agrees with the published schema for every published type.
#[test]
#[ignore = "needs TRIREME_GOLDEN"]
fn the_schema_table_matches_the_published_schemas() {
    let published = document("openapi.v2.json");
    let schema = Registry::builtin().schema();
    let (mut types, mut fields) = (0, 0);
    for (name, definition) in published["definitions"].as_object().unwrap() {
        let Some(properties) = definition["properties"].as_object() else { continue };
        // The version document and the watch event are not API types.
        let Some(id) = schema.find(name) else {
            assert!(name.ends_with(".version.Info") || name.ends_with(".WatchEvent"), "no type {name}");
            continue;
        };
        let Shape::Object(object) = schema.shape(id) else { panic!("{name} is not an object") };
        types += 1;
        assert_eq!(object.fields.len(), properties.len(), "fields of {name}");
        let union = definition["x-kubernetes-unions"][0].as_object();
        let discriminator = union.map(|union| union.get("discriminator").and_then(Value::as_str).unwrap_or_default());
        assert_eq!(object.union.as_deref(), discriminator, "union of {name}");
        let required = strings(&definition["required"]);
        for (key, property) in properties {
            let field = object.field(key).unwrap_or_else(|| panic!("no field {name}.{key}"));
            fields += 1;
            assert_eq!(field.required, required.iter().any(|r| r == key), "{name}.{key} required");
            let list = match property["x-kubernetes-list-type"].as_str() {
                Some("set") => Some(ListKind::Set),
                Some("map") => Some(ListKind::Map(
                    strings(&property["x-kubernetes-list-map-keys"]).into_iter().map(Into::into).collect(),
                )),
                _ if property["type"] == "array" => Some(ListKind::Atomic),
                _ => None,
            };
            assert_eq!(schema.list_kind(field), list.as_ref(), "{name}.{key} list type");
            assert_eq!(
                field.patch_merge_key.as_deref(),
                property["x-kubernetes-patch-merge-key"].as_str(),
                "{name}.{key} merge key"
            );
            let strategy = property["x-kubernetes-patch-strategy"].as_str().unwrap_or_default();
            assert_eq!(field.patch_strategy.merge, strategy.contains("merge"), "{name}.{key} merge");
            assert_eq!(field.patch_strategy.retain_keys, strategy.contains("retainKeys"), "{name}.{key} retainKeys");
            let schemas = [property, &property["items"], &property["additionalProperties"]];
            let values: Vec<&str> = schemas.iter().flat_map(|node| strings(&node["enum"])).collect();
            assert_eq!(field.enum_values.iter().map(|v| &**v).collect::<Vec<_>>(), values, "{name}.{key} enum");
        }
    }
    assert!(types > 600 && fields > 2400, "{types} types, {fields} fields");
}

/// Each field has a unique protobuf number. (A Table has no protobuf encoding, the apiVersion and kind of whole objects
/// are in the envelope, and embedded structs have their own numbers.)
#[test]
fn protobuf_numbers_are_present_and_unique() {
    for (_, ty) in Registry::builtin().schema().iter().filter(|(_, ty)| !ty.name.contains(".meta.v1.Table")) {
        let Shape::Object(object) = &ty.shape else { continue };
        let mut seen = BTreeSet::new();
        for field in object.fields.iter().filter(|f| f.embedded.is_empty()) {
            if field.proto_number == 0 {
                assert!(["apiVersion", "kind"].contains(&&*field.name), "{}.{} has no number", ty.name, field.name);
                continue;
            }
            assert!(
                seen.insert((&field.proto_embedded, field.proto_number)),
                "{}.{} shares number {}",
                ty.name,
                field.name,
                field.proto_number
            );
        }
    }
}
