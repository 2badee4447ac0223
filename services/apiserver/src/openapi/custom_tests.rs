//! Schemas and their published forms in Kubernetes 1.37 (`builder_test.go` of apiextensions-apiserver).

use trireme_kinds::{Registry, custom};

use super::*;

const GVK: &str = r#""x-kubernetes-group-version-kind": [{"group": "bar.k8s.io", "kind": "Foo", "version": "v1"}]"#;

/// The published types of a kind with this schema, without the common descriptions.
fn published(schema: &str, dialect: Dialect) -> (Value, Value) {
    let names = json!({"plural": "foos", "singular": "foo", "kind": "Foo", "listKind": "FooList"});
    let version = json!({
        "name": "v1", "served": true, "storage": true, "selectableFields": [],
        "schema": {"openAPIV3Schema": serde_json::from_str::<Value>(schema).unwrap()},
    });
    let kind = custom::define(&json!({
        "spec": {"group": "bar.k8s.io", "scope": "Namespaced", "names": names, "versions": [version]},
        "status": {"acceptedNames": names, "conditions": [{"type": "Established", "status": "True"}]},
    }));
    let mut schemas = Schemas::new(Registry::builtin(), dialect);
    let [(object_name, mut object), (list_name, list_schema)] = types(&kind.unwrap().stored, &version, &mut schemas);
    assert_eq!((object_name.as_str(), list_name.as_str()), ("io.k8s.bar.v1.Foo", "io.k8s.bar.v1.FooList"));
    for key in ["apiVersion", "kind", "metadata"] {
        if let Some(property) = object.pointer_mut(&format!("/properties/{key}")) {
            let text = property.as_object_mut().unwrap().remove("description");
            assert!(text.is_some_and(|text| !text.as_str().unwrap().is_empty()), "{key}");
        }
    }
    (object, list_schema)
}

/// An object with `properties` in addition to the common ones.
fn object(properties: &str, dialect: Dialect) -> Value {
    let reference = format!(r#"{{"$ref": "{}{META}.ObjectMeta"}}"#, dialect.prefix());
    let metadata = if dialect == Dialect::V3 { format!(r#"{{"allOf": [{reference}]}}"#) } else { reference };
    let type_meta = r#""apiVersion": {"type": "string"}, "kind": {"type": "string"}"#;
    let extra = if properties.is_empty() { String::new() } else { format!(", {properties}") };
    let text = format!(r#"{{"type": "object", "properties": {{{type_meta}, "metadata": {metadata}{extra}}}, {GVK}}}"#);
    serde_json::from_str(&text).unwrap()
}

#[test]
fn v2_omits_unsupported_keywords() {
    let bare: Value = serde_json::from_str(&format!(r#"{{"type": "object", {GVK}}}"#)).unwrap();
    assert_eq!(published(r#"{"type": "object", "x-kubernetes-preserve-unknown-fields": true}"#, Dialect::V2).0, bare);
    for (schema, expected) in [
        ("", ""),
        (
            r#""spec": {"type": "object"}, "status": {"type": "object"}"#,
            r#""spec": {"type": "object"}, "status": {"type": "object"}"#,
        ),
        (r#""foo": {"type": "string", "oneOf": [{"pattern": "a"}, {"pattern": "b"}]}"#, r#""foo": {"type": "string"}"#),
        (
            r#""a": {"x-kubernetes-int-or-string": true, "anyOf": [{"minimum": 42.0}], "allOf": [{"minimum": 42.0}]}"#,
            r#""a": {"x-kubernetes-int-or-string": true}"#,
        ),
        (
            r#""a": {"x-kubernetes-preserve-unknown-fields": true}"#,
            r#""a": {"x-kubernetes-preserve-unknown-fields": true}"#,
        ),
        (
            r#""a": {"x-kubernetes-embedded-resource": true, "x-kubernetes-preserve-unknown-fields": true, "type": "object"}"#,
            r#""a": {"x-kubernetes-embedded-resource": true, "x-kubernetes-preserve-unknown-fields": true}"#,
        ),
        // conversion_test.go
        (
            r#""a": {"type": "object", "required": ["b", "c"], "properties": {"b": {"type": "array", "nullable": true, "items": {"type": "string"}}, "c": {"type": "string", "default": "d"}}}"#,
            r#""a": {"type": "object", "required": ["c"], "properties": {"b": {}, "c": {"type": "string"}}}"#,
        ),
    ] {
        let schema = format!(r#"{{"type": "object", "properties": {{{schema}}}}}"#);
        assert_eq!(published(&schema, Dialect::V2).0, object(expected, Dialect::V2), "{schema}");
    }
}

#[test]
fn v3_preserves_the_full_schema() {
    for (schema, expected) in [
        (r#""spec": {"type": "object", "nullable": true}"#, r#""spec": {"type": "object", "nullable": true}"#),
        (r#""a": {"type": "string", "default": "foo"}"#, r#""a": {"type": "string", "default": "foo"}"#),
        // unfold_test.go
        (
            r#""a": {"x-kubernetes-int-or-string": true}"#,
            r#""a": {"x-kubernetes-int-or-string": true, "anyOf": [{"type": "integer"}, {"type": "string"}]}"#,
        ),
        (
            r#""a": {"x-kubernetes-int-or-string": true, "anyOf": [{"minimum": 42}]}"#,
            r#""a": {"x-kubernetes-int-or-string": true, "anyOf": [{"minimum": 42}], "allOf": [{"anyOf": [{"type": "integer"}, {"type": "string"}]}]}"#,
        ),
    ] {
        let schema = format!(r#"{{"type": "object", "properties": {{{schema}}}}}"#);
        assert_eq!(published(&schema, Dialect::V3).0, object(expected, Dialect::V3), "{schema}");
    }
}

#[test]
fn embedded_resources_get_type_meta() {
    let embedded =
        r#"{"type": "object", "properties": {"a": {"type": "object", "x-kubernetes-embedded-resource": true}}}"#;
    let (object, list_schema) = published(embedded, Dialect::V3);
    let embedded_schema = &object["properties"]["a"];
    assert_eq!(embedded_schema["required"], json!(["kind", "apiVersion"]));
    assert_eq!(
        embedded_schema["properties"]["metadata"]["allOf"][0]["$ref"],
        format!("#/components/schemas/{META}.ObjectMeta")
    );
    assert_eq!(list_schema["properties"]["items"]["items"], json!({"$ref": "#/components/schemas/io.k8s.bar.v1.Foo"}));
    assert_eq!(list_schema["description"], "FooList is a list of Foo");
}
