//! CRDs and their custom resources. The expected values are the responses of kube-apiserver 1.37.2 for these schemas.

use serde_json::{Value, json};
use trireme_kinds::custom;

use super::{WriteResult, context, create, true_conditions};
use crate::validation::merge_json;

/// A definition whose objects have a `spec` of this schema.
fn define(spec: &Value) -> WriteResult {
    let version = json!({
        "name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": object(json!({"spec": spec}))},
        "subresources": {"scale": {"specReplicasPath": ".spec.r", "statusReplicasPath": ".status.r", "labelSelectorPath": ".spec.s"}},
    });
    let spec =
        json!({"group": "a.io", "scope": "Cluster", "names": {"plural": "ws", "kind": "W"}, "versions": [version]});
    create("CustomResourceDefinition", json!({"metadata": {"name": "ws.a.io"}, "spec": spec}))
}

/// The errors for updating a `spec` with this schema from `old`.
fn update_errors(schema: &Value, new: Value, old: Value) -> String {
    let mut definition = define(schema).assert_accepted().object;
    definition["status"] =
        json!({"acceptedNames": definition["spec"]["names"], "conditions": true_conditions(&["Established"])});
    let [new, old] = [new, old].map(|spec| json!({"metadata": {"name": "w", "resourceVersion": "1"}, "spec": spec}));
    let errors = custom::define(&definition).unwrap().stored.validate_subresource("", &new, &old, &context());
    errors.iter().map(ToString::to_string).collect()
}

fn object(properties: Value) -> Value {
    json!({"type": "object", "properties": properties})
}

fn with_rule(schema: Value, rule: &str) -> Value {
    merge_json(&schema, &json!({"x-kubernetes-validations": [{"rule": rule}]}))
}

fn embedded(overrides: Value) -> Value {
    merge_json(
        &json!({"type": "object", "x-kubernetes-embedded-resource": true, "x-kubernetes-preserve-unknown-fields": true}),
        &overrides,
    )
}

#[test]
fn defaults_must_satisfy_schema_rules() {
    let with_default_zero = |rule| define(&with_rule(json!({"type": "integer", "default": 0}), rule));
    with_default_zero("self == oldSelf").assert_accepted();
    with_default_zero("self > 1").assert_rejected("default: Invalid value: 0: failed rule: self > 1");
    with_default_zero("self > oldSelf").assert_rejected("failed rule");
    define(&embedded(json!({"default": {"apiVersion": "v1"}}))).assert_rejected("default.kind: Required value");
    define(&embedded(object(json!({"metadata": {"type": "object", "default": {"labels": {"a": "b"}}}}))))
        .assert_accepted();
}

#[test]
fn rules_on_names_and_substrings_fit_the_cost_budget() {
    define(&with_rule(embedded(json!({})), "self.metadata.name.contains(self.metadata.name)")).assert_accepted();
    define(&with_rule(json!({"type": "string", "maxLength": 30}), "self.split('/')[0].matches('a+')"))
        .assert_accepted();
}

#[test]
fn rules_allow_reserved_words_and_treat_null_as_absent() {
    let schema = with_rule(object(json!({"namespace": {"type": "string", "nullable": true}})), "has(self.namespace)");
    assert_eq!(update_errors(&schema, json!({"namespace": "a"}), json!({})), "");
    assert_eq!(
        update_errors(&schema, json!({"namespace": null}), json!({})),
        "spec: Invalid value: failed rule: has(self.namespace)"
    );
}

#[test]
fn value_errors_match_upstream() {
    let mut with_field_path =
        with_rule(object(json!({"m": {"type": "object", "additionalProperties": {"type": "string"}}})), "false");
    with_field_path["x-kubernetes-validations"][0]["fieldPath"] = ".m['q.r']".into();
    for (key, schema, value, expected) in [
        ("r", json!({"type": "string"}), json!("a"), ".spec.r accessor error: a is of the type string, expected int64"),
        ("s", json!({"type": "integer"}), json!(1), ".spec.s accessor error: 1 is of the type int64, expected string"),
        (
            "a",
            json!({"type": "object", "additionalProperties": false}),
            json!({"b": 1}),
            "spec.a.b in body is a forbidden property",
        ),
        ("a", json!({"type": "integer", "maximum": 1e7}), json!(10_000_001), "less than or equal to 10000000"),
        ("a", json!({"type": "string", "format": "date"}), json!(1), r#"must be of type date: "int64""#),
        ("a", with_field_path, json!({}), "spec.a.m[q.r]: Invalid value: failed rule: false"),
    ] {
        let found = update_errors(&object(json!({key: schema})), json!({key: value}), json!({}));
        assert!(found.ends_with(expected), "{found}");
    }
}

#[test]
fn patterns_support_go_escapes() {
    let schema = object(json!({"a": {"type": "string", "pattern": r"^\<\Q(.\E\012$"}}));
    assert_eq!(update_errors(&schema, json!({"a": "<(.\n"}), json!({})), "");
}

#[test]
fn ratcheting_ignores_order_only_in_map_lists() {
    let reordered = |list: Value, a: Value, b: Value| {
        update_errors(&object(json!({"l": list})), json!({"l": [b, a]}), json!({"l": [a, b]}))
    };
    let item = json!({"type": "object", "required": ["k"], "properties": {"k": {"type": "string"}}});
    let keyed = json!({"type": "array", "items": item, "maxItems": 1, "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["k"]});
    assert_eq!(reordered(with_rule(keyed, "size(self) < 2"), json!({"k": "a"}), json!({"k": "b"})), "");
    let set = json!({"type": "array", "items": with_rule(json!({"type": "integer"}), "self > 4"), "x-kubernetes-list-type": "set"});
    assert_eq!(reordered(set, json!(1), json!(9)), "spec.l[1]: Invalid value: 1: failed rule: self > 4");
}
