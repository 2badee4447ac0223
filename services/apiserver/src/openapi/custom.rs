//! The published schemas of custom resources.
//!
//! A definition's schema is published as written, with the standard metadata fields. The Swagger 2.0 form omits what that
//! format cannot express, and what would make kubectl reject valid objects.

use serde_json::{Map, Value, json};
use trireme_kinds::Kind;

use super::schemas::{Dialect, META, STATUS, Schemas, names_of};
use crate::describe::describe;

/// A type whose descriptions of the common object fields suit any kind.
const OBJECT: &str = "io.k8s.api.core.v1.ConfigMap";
const CONVENTIONS: &str = "https://git.k8s.io/community/contributors/devel/sig-architecture/api-conventions.md";

const PRESERVE: &str = "x-kubernetes-preserve-unknown-fields";
const EMBEDDED: &str = "x-kubernetes-embedded-resource";
const INT_OR_STRING: &str = "x-kubernetes-int-or-string";

/// The named types of a kind's objects and lists. `version` is the definition's entry for the kind's version.
pub(super) fn types(kind: &Kind, version: &Value, schemas: &mut Schemas<'_>) -> [(String, Value); 2] {
    let (own, list) = names_of(kind);
    let selectable: Vec<Value> = version["selectableFields"]
        .as_array()
        .into_iter()
        .flatten()
        .map(|field| json!({"fieldPath": field["jsonPath"].as_str().unwrap_or_default().trim_start_matches('.')}))
        .collect();
    let marked = |mut schema: Value, name: &str| {
        schema["x-kubernetes-group-version-kind"] =
            json!([{"group": kind.group, "version": kind.version, "kind": name}]);
        if !selectable.is_empty() {
            schema["x-kubernetes-selectable-fields"] = json!(selectable);
        }
        schema
    };
    let object = marked(object(&version["schema"]["openAPIV3Schema"], schemas), &kind.kind);
    let items = json!({
        "description": format!("List of {}. More info: {CONVENTIONS}", kind.plural),
        "type": "array",
        "items": schemas.refer(&own),
    });
    let lists = json!({
        "description": format!("{} is a list of {}", kind.list_kind, kind.kind),
        "type": "object",
        "required": ["items"],
        "properties": {
            "apiVersion": text("apiVersion"),
            "items": items,
            "kind": text("kind"),
            "metadata": metadata(STATUS, "ListMeta", schemas),
        },
    });
    [(own, object), (list, marked(lists, &kind.list_kind))]
}

/// An object's schema, built from the one in its definition.
fn object(written: &Value, schemas: &mut Schemas<'_>) -> Value {
    let v2 = schemas.dialect() == Dialect::V2;
    let Value::Object(mut schema) = written.clone() else { return json!({"type": "object"}) };
    // If any property were listed, kubectl would reject all others.
    if v2 && is(&schema, PRESERVE) {
        return json!({"type": "object"});
    }
    if v2 {
        reduce(&mut schema)
    } else {
        unfold(&mut schema)
    }
    add_meta(&mut schema, schemas);
    complete(&mut schema, schemas);
    Value::Object(schema)
}

fn is(schema: &Map<String, Value>, key: &str) -> bool {
    schema.get(key) == Some(&Value::Bool(true))
}

/// The subschemas of a schema.
fn within(schema: &mut Map<String, Value>) -> impl Iterator<Item = &mut Map<String, Value>> {
    schema.iter_mut().flat_map(|(key, value)| schemas_under(key, value)).filter_map(Value::as_object_mut)
}

fn schemas_under<'a>(key: &str, value: &'a mut Value) -> Vec<&'a mut Value> {
    match (key, value) {
        ("properties", Value::Object(properties)) => properties.values_mut().collect(),
        ("items" | "additionalProperties", value) => vec![value],
        _ => Vec::new(),
    }
}

/// Removes what Swagger 2.0 does not support and what kubectl misinterprets in it.
fn reduce(schema: &mut Map<String, Value>) {
    let (nullable, preserves) = (is(schema, "nullable"), is(schema, PRESERVE));
    schema.retain(|key, _| match key.as_str() {
        "allOf" | "anyOf" | "oneOf" | "not" | "default" | "nullable" => false,
        "type" => !nullable,
        "items" | "properties" => !nullable && !preserves,
        _ => true,
    });
    let ty = schema.get("type").and_then(Value::as_str);
    if (ty == Some("array") && !schema.contains_key("items")) || (ty == Some("object") && preserves) {
        schema.remove("type");
    }
    if let Some(Value::Array(mut required)) = schema.remove("required") {
        let may_be_null = |schema: &Value| schema["nullable"] == true;
        let named = |name: &Value| schema.get("properties")?.get(name.as_str()?);
        required.retain(|name| !named(name).is_some_and(may_be_null));
        if !required.is_empty() && !schema.get("additionalProperties").is_some_and(may_be_null) {
            schema.insert("required".into(), Value::Array(required));
        }
    }
    within(schema).for_each(reduce);
}

/// Spells out int-or-string as a choice of two types where only the extension declares it.
fn unfold(schema: &mut Map<String, Value>) {
    let both = json!([{"type": "integer"}, {"type": "string"}]);
    let first = schema.get("allOf").and_then(|all| all.get(0)?.get("anyOf"));
    let is_declared = [schema.get("anyOf"), first].contains(&Some(&both));
    if is(schema, INT_OR_STRING) && !is_declared {
        if !schema.contains_key("anyOf") {
            schema.insert("anyOf".into(), both);
        } else if let Value::Array(all) = schema.entry("allOf").or_insert_with(|| json!([])) {
            all.insert(0, json!({ "anyOf": both }));
        }
    }
    within(schema).for_each(unfold);
}

/// Adds the common object fields to every embedded Kubernetes resource.
fn complete(schema: &mut Map<String, Value>, schemas: &mut Schemas<'_>) {
    within(schema).for_each(|schema| complete(schema, schemas));
    // If any property were listed, kubectl would reject all others.
    if !is(schema, EMBEDDED) || (schemas.dialect() == Dialect::V2 && is(schema, PRESERVE)) {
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
    properties["apiVersion"] = text("apiVersion");
    properties["kind"] = text("kind");
    properties["metadata"] = metadata(OBJECT, "ObjectMeta", schemas);
}

/// `apiVersion` or `kind`.
fn text(field: &str) -> Value {
    described(json!({"type": "string"}), OBJECT, field)
}

fn metadata(like: &str, name: &str, schemas: &mut Schemas<'_>) -> Value {
    let reference = schemas.refer(&format!("{META}.{name}"));
    // Siblings of a reference are ignored in 3.0, so the reference is wrapped in `allOf`.
    let schema = if schemas.dialect() == Dialect::V3 { json!({"allOf": [reference]}) } else { reference };
    described(schema, like, "metadata")
}

fn described(mut schema: Value, owner: &str, field: &str) -> Value {
    if let Some(text) = describe(owner, Some(field)) {
        schema["description"] = text.into();
    }
    schema
}

#[cfg(test)]
#[path = "custom_tests.rs"]
mod tests;
