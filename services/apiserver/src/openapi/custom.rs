//! The published schemas of custom resources.
//!
//! A definition's schema is published as written, with the standard metadata fields. The Swagger 2.0 form omits what
//! that format cannot express, and what would make kubectl reject valid objects.

use serde_json::{Map, Value, json};
use trireme_kinds::Kind;

use super::schemas::{Dialect, META, STATUS, Schemas, type_names};
use crate::describe::describe;

/// A type whose descriptions of the common object fields suit any kind.
const SAMPLE_TYPE: &str = "io.k8s.api.core.v1.ConfigMap";
const CONVENTIONS: &str = "https://git.k8s.io/community/contributors/devel/sig-architecture/api-conventions.md";

const PRESERVE_UNKNOWN_FIELDS: &str = "x-kubernetes-preserve-unknown-fields";
const EMBEDDED_RESOURCE: &str = "x-kubernetes-embedded-resource";
const INT_OR_STRING: &str = "x-kubernetes-int-or-string";

/// The named types of a kind's objects and lists. `version` is the definition's entry for the kind's version.
pub(super) fn types(kind: &Kind, version: &Value, schemas: &mut Schemas<'_>) -> [(String, Value); 2] {
    let (object_name, list_name) = type_names(kind);
    let selectable: Vec<Value> = version["selectableFields"]
        .as_array()
        .into_iter()
        .flatten()
        .map(|field| json!({"fieldPath": field["jsonPath"].as_str().unwrap_or_default().trim_start_matches('.')}))
        .collect();
    let with_gvk = |mut schema: Value, name: &str| {
        schema["x-kubernetes-group-version-kind"] =
            json!([{"group": kind.group, "version": kind.version, "kind": name}]);
        if !selectable.is_empty() {
            schema["x-kubernetes-selectable-fields"] = json!(selectable);
        }
        schema
    };
    let object = with_gvk(object_schema(&version["schema"]["openAPIV3Schema"], schemas), &kind.kind);
    let items = json!({
        "description": format!("List of {}. More info: {CONVENTIONS}", kind.plural),
        "type": "array",
        "items": schemas.add_reference(&object_name),
    });
    let list_schema = json!({
        "description": format!("{} is a list of {}", kind.list_kind, kind.kind),
        "type": "object",
        "required": ["items"],
        "properties": {
            "apiVersion": type_meta_property("apiVersion"),
            "items": items,
            "kind": type_meta_property("kind"),
            "metadata": metadata_property(STATUS, "ListMeta", schemas),
        },
    });
    [(object_name, object), (list_name, with_gvk(list_schema, &kind.list_kind))]
}

/// An object's schema, built from the one in its definition.
fn object_schema(declared: &Value, schemas: &mut Schemas<'_>) -> Value {
    let is_v2 = schemas.dialect() == Dialect::V2;
    let Value::Object(mut schema) = declared.clone() else { return json!({"type": "object"}) };
    // If any property were listed, kubectl would reject all others.
    if is_v2 && is_true(&schema, PRESERVE_UNKNOWN_FIELDS) {
        return json!({"type": "object"});
    }
    if is_v2 {
        strip_for_v2(&mut schema)
    } else {
        unfold_int_or_string(&mut schema)
    }
    add_meta(&mut schema, schemas);
    add_embedded_meta(&mut schema, schemas);
    Value::Object(schema)
}

fn is_true(schema: &Map<String, Value>, key: &str) -> bool {
    schema.get(key) == Some(&Value::Bool(true))
}

/// The subschemas of a schema.
fn subschemas(schema: &mut Map<String, Value>) -> impl Iterator<Item = &mut Map<String, Value>> {
    schema.iter_mut().flat_map(|(key, value)| subschemas_of_key(key, value)).filter_map(Value::as_object_mut)
}

fn subschemas_of_key<'a>(key: &str, value: &'a mut Value) -> Vec<&'a mut Value> {
    match (key, value) {
        ("properties", Value::Object(properties)) => properties.values_mut().collect(),
        ("items" | "additionalProperties", value) => vec![value],
        _ => Vec::new(),
    }
}

/// Removes what Swagger 2.0 does not support and what kubectl misinterprets in it.
fn strip_for_v2(schema: &mut Map<String, Value>) {
    let (nullable, preserves_unknown) = (is_true(schema, "nullable"), is_true(schema, PRESERVE_UNKNOWN_FIELDS));
    schema.retain(|key, _| match key.as_str() {
        "allOf" | "anyOf" | "oneOf" | "not" | "default" | "nullable" => false,
        "type" => !nullable,
        "items" | "properties" => !nullable && !preserves_unknown,
        _ => true,
    });
    let ty = schema.get("type").and_then(Value::as_str);
    if (ty == Some("array") && !schema.contains_key("items")) || (ty == Some("object") && preserves_unknown) {
        schema.remove("type");
    }
    if let Some(Value::Array(mut required)) = schema.remove("required") {
        let may_be_null = |schema: &Value| schema["nullable"] == true;
        let property = |name: &Value| schema.get("properties")?.get(name.as_str()?);
        required.retain(|name| !property(name).is_some_and(may_be_null));
        if !required.is_empty() && !schema.get("additionalProperties").is_some_and(may_be_null) {
            schema.insert("required".into(), Value::Array(required));
        }
    }
    subschemas(schema).for_each(strip_for_v2);
}

/// Spells out int-or-string as a choice of two types where only the extension declares it.
fn unfold_int_or_string(schema: &mut Map<String, Value>) {
    let int_or_string = json!([{"type": "integer"}, {"type": "string"}]);
    let first = schema.get("allOf").and_then(|all_of| all_of.get(0)?.get("anyOf"));
    let is_declared = [schema.get("anyOf"), first].contains(&Some(&int_or_string));
    if is_true(schema, INT_OR_STRING) && !is_declared {
        if !schema.contains_key("anyOf") {
            schema.insert("anyOf".into(), int_or_string);
        } else if let Value::Array(all_of) = schema.entry("allOf").or_insert_with(|| json!([])) {
            all_of.insert(0, json!({ "anyOf": int_or_string }));
        }
    }
    subschemas(schema).for_each(unfold_int_or_string);
}

/// Adds the common object fields to every embedded Kubernetes resource.
fn add_embedded_meta(schema: &mut Map<String, Value>, schemas: &mut Schemas<'_>) {
    subschemas(schema).for_each(|schema| add_embedded_meta(schema, schemas));
    // If any property were listed, kubectl would reject all others.
    if !is_true(schema, EMBEDDED_RESOURCE)
        || (schemas.dialect() == Dialect::V2 && is_true(schema, PRESERVE_UNKNOWN_FIELDS))
    {
        return;
    }
    add_meta(schema, schemas);
    let required = schema.entry("required").or_insert_with(|| json!([]));
    if let Some(required) = required.as_array_mut() {
        for key in ["kind", "apiVersion"] {
            if !required.iter().any(|name| name == key) {
                required.push(key.into());
            }
        }
    }
}

fn add_meta(schema: &mut Map<String, Value>, schemas: &mut Schemas<'_>) {
    let properties = schema.entry("properties").or_insert_with(|| json!({}));
    properties["apiVersion"] = type_meta_property("apiVersion");
    properties["kind"] = type_meta_property("kind");
    properties["metadata"] = metadata_property(SAMPLE_TYPE, "ObjectMeta", schemas);
}

/// `apiVersion` or `kind`.
fn type_meta_property(field: &str) -> Value {
    with_description(json!({"type": "string"}), SAMPLE_TYPE, field)
}

fn metadata_property(owner: &str, name: &str, schemas: &mut Schemas<'_>) -> Value {
    let reference = schemas.add_reference(&format!("{META}.{name}"));
    // Siblings of a reference are ignored in 3.0, so the reference is wrapped in `allOf`.
    let schema = if schemas.dialect() == Dialect::V3 { json!({"allOf": [reference]}) } else { reference };
    with_description(schema, owner, "metadata")
}

fn with_description(mut schema: Value, owner: &str, field: &str) -> Value {
    if let Some(text) = describe(owner, Some(field)) {
        schema["description"] = text.into();
    }
    schema
}

#[cfg(test)]
#[path = "custom_tests.rs"]
mod tests;
