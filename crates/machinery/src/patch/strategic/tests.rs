use serde_json::json;

use super::*;
use crate::schema::{Field, ListKind, Object, PatchStrategy, Presence, SchemaBuilder, Type};

fn field(name: &str, ty: TypeId, strategy: &str, key: &str) -> Field {
    Field {
        name: name.into(),
        ty,
        required: false,
        presence: Presence::OmitEmpty,
        default: None,
        enum_values: Vec::new(),
        atomic: None,
        patch_strategy: PatchStrategy::parse(strategy),
        patch_merge_key: (!key.is_empty()).then(|| key.into()),
        proto_number: 0,
        embedded: "".into(),
        proto_embedded: Vec::new(),
    }
}

/// A small Pod schema: containers with env and args, finalizers, labels, a strategy with `retainKeys`, and volumes that
/// are replaced.
fn pod() -> (Schema, TypeId) {
    let mut builder = SchemaBuilder::default();
    let go_typed = |go: &str, shape| Type { name: "".into(), go: go.into(), shape, defaults: Default::default() };
    let string = builder.add(go_typed("string", Shape::String));
    let list = |item_type| Shape::List { of: item_type, kind: ListKind::Atomic };
    let strings = builder.add(go_typed("[]string", list(string)));
    let labels = builder.add(go_typed("map[string]string", Shape::Map { of: string, atomic: false }));
    let env = builder.add(go_typed(
        "v1.EnvVar",
        Shape::Object(Object::new(vec![field("name", string, "", ""), field("value", string, "", "")])),
    ));
    let envs = builder.add(go_typed("[]v1.EnvVar", list(env)));
    let container = builder.add(go_typed(
        "v1.Container",
        Shape::Object(Object::new(vec![
            field("name", string, "", ""),
            field("image", string, "", ""),
            field("env", envs, "merge", "name"),
            field("args", strings, "", ""),
        ])),
    ));
    let containers = builder.add(go_typed("[]v1.Container", list(container)));
    let strategy = builder.add(go_typed(
        "v1.Strategy",
        Shape::Object(Object::new(vec![field("type", string, "", ""), field("rolling", labels, "", "")])),
    ));
    let pod = builder.add(go_typed(
        "v1.Pod",
        Shape::Object(Object::new(vec![
            field("labels", labels, "", ""),
            field("finalizers", strings, "merge", ""),
            field("containers", containers, "merge", "name"),
            field("keyless", containers, "merge", ""),
            field("strategy", strategy, "retainKeys", ""),
            field("whole", strategy, "replace", ""),
        ])),
    ));
    (builder.build(), pod)
}

fn patched(object: Value, patch: Value) -> Result<Value, Error> {
    let (schema, ty) = pod();
    apply(&object, &patch, &schema, ty)
}

fn object() -> Value {
    json!({
        "labels": {"a": "1", "b": "2"},
        "finalizers": ["x", "y"],
        "containers": [
            {"name": "c1", "image": "i:1", "env": [{"name": "A", "value": "1"}, {"name": "B", "value": "2"}], "args": ["p"]},
            {"name": "c2", "image": "i:2"}],
        "strategy": {"type": "RollingUpdate", "rolling": {"maxSurge": "1"}},
        "whole": {"type": "a", "rolling": {"k": "v"}},
    })
}

#[track_caller]
fn assert_patched(patch: Value, key: &str, expected: Value) {
    assert_eq!(patched(object(), patch.clone()).unwrap()[key], expected, "{patch}");
}

#[test]
fn lists_of_maps_are_merged_by_key() {
    assert_patched(
        json!({"containers": [{"name": "c2", "image": "i:9"}, {"name": "c3", "image": "i:3"}]}),
        "containers",
        json!([object()["containers"][0], {"name": "c2", "image": "i:9"}, {"name": "c3", "image": "i:3"}]),
    );
    assert_patched(
        json!({"containers": [{"name": "c1", "env": [{"name": "B", "value": "3"}, {"name": "C", "value": "4"}], "args": ["q"]}]}),
        "containers",
        json!([{"name": "c1", "image": "i:1", "args": ["q"], "env": [{"name": "A", "value": "1"}, {"name": "B", "value": "3"},
                {"name": "C", "value": "4"}]}, {"name": "c2", "image": "i:2"}]),
    );
    assert_patched(
        json!({"containers": [{"name": "c1", "$patch": "delete"}]}),
        "containers",
        json!([{"name": "c2", "image": "i:2"}]),
    );
    assert_patched(json!({"containers": [{"name": "z"}, {"$patch": "replace"}]}), "containers", json!([{"name": "z"}]));
}

#[test]
fn honors_set_element_order() {
    assert_patched(
        json!({"$setElementOrder/containers": [{"name": "c2"}, {"name": "c1"}], "containers": [{"name": "c2", "image": "i:7"}]}),
        "containers",
        json!([{"name": "c2", "image": "i:7"}, object()["containers"][0]]),
    );
    assert_patched(
        json!({"$setElementOrder/finalizers": ["y", "z", "x"], "finalizers": ["z"]}),
        "finalizers",
        json!(["y", "z", "x"]),
    );
    assert_eq!(
        patched(
            object(),
            json!({"$setElementOrder/containers": [{"name": "c2"}], "containers": [{"name": "c1", "image": "i:7"}]})
        )
        .unwrap_err()
        .to_string(),
        "The order in patch list:\n[map[image:i:7 name:c1]]\n doesn't match $setElementOrder list:\n[map[name:c2]]\n"
    );
}

#[test]
fn lists_of_scalars_are_sets() {
    assert_patched(json!({"finalizers": ["z", "x"]}), "finalizers", json!(["z", "x", "y"]));
    assert_patched(json!({"$deleteFromPrimitiveList/finalizers": ["x"]}), "finalizers", json!(["y"]));
    assert_patched(
        json!({"$deleteFromPrimitiveList/finalizers": ["x"], "$setElementOrder/finalizers": ["n", "y"], "finalizers": ["n"]}),
        "finalizers",
        json!(["n", "y"]),
    );
}

#[test]
fn maps_are_merged_replaced_or_emptied() {
    assert_patched(json!({"labels": {"a": null, "c": "3"}}), "labels", json!({"b": "2", "c": "3"}));
    assert_patched(json!({"labels": {"$patch": "replace", "z": "1"}}), "labels", json!({"z": "1"}));
    assert_patched(json!({"labels": {"$patch": "delete"}}), "labels", json!({}));
    assert_patched(json!({"whole": {"type": "b"}}), "whole", json!({"type": "b"}));
    assert_patched(
        json!({"strategy": {"$retainKeys": ["type"], "type": "Recreate"}}),
        "strategy",
        json!({"type": "Recreate"}),
    );
    assert_patched(json!({"labels": null}), "labels", Value::Null);
    let result =
        patched(json!({}), json!({"labels": {"a": null, "b": "1"}, "strategy": {"$patch": "delete"}})).unwrap();
    assert_eq!(result, json!({"labels": {"b": "1"}}));
}

#[test]
fn merge_errors_match_upstream() {
    let error_for = |patch: Value| {
        let error = patched(object(), patch).unwrap_err();
        let status = crate::patch::status(&error);
        (status.code(), status.message)
    };
    assert_eq!(
        error_for(json!({"containers": [{"image": "i:3"}]})),
        (500, "map: map[image:i:3] does not contain declared merge key: name".to_owned())
    );
    assert_eq!(
        error_for(json!({"strategy": {"$retainKeys": ["type"], "rolling": {"a": "b"}}})),
        (400, "invalid patch format of retainKeys".to_owned())
    );
    assert_eq!(
        error_for(json!({"$deleteFromPrimitiveList": ["x"]})),
        (400, "invalid patch format of primitive list".to_owned())
    );
    assert_eq!(
        error_for(json!({"labels": {"$patch": "explode"}})),
        (500, "unknown patch type: explode in map: map[$patch:explode]".to_owned())
    );
    assert_eq!(
        error_for(json!({"$setElementOrder/nothing": []})).1,
        "unable to find api field in struct Pod for the json field \"nothing\""
    );
    assert_eq!(error_for(json!([])).1, "json: cannot unmarshal array into Go value of type map[string]interface {}");
}
