use serde_json::{Value, json};
use trireme_machinery::schema::decode::Strictness;
use trireme_machinery::status::Status;

use super::{GROUP, config_map, evaluator, kind, policy};
use crate::admission::Plugin as _;
use crate::admission::policies::mutating::MutatingAdmissionPolicy;
use crate::admission::testing::Write;
use crate::input::decode;

fn plugin(objects: Vec<Value>) -> MutatingAdmissionPolicy {
    let kind = |plural: &str| kind(GROUP, plural);
    MutatingAdmissionPolicy::new(
        evaluator(objects),
        kind("mutatingadmissionpolicies"),
        kind("mutatingadmissionpolicybindings"),
    )
}

fn apply_configuration(expression: &str) -> Value {
    json!({"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": expression}})
}

fn json_patch(expression: &str) -> Value {
    json!({"patchType": "JSONPatch", "jsonPatch": {"expression": expression}})
}

/// Applies these mutations to an object.
async fn mutated(object: &Value, mutations: &[Value]) -> Result<Value, Status> {
    let plugin = plugin(policy("Mutating", "p", json!({"mutations": mutations}), json!({})).to_vec());
    let mut write = Write::create_as_admin(object.clone());
    plugin.mutate(&mut write.attributes()).await?;
    Ok(write.object)
}

/// The error message of a mutation that fails.
async fn error_message(object: &Value, mutation: Value) -> String {
    let message = mutated(object, &[mutation]).await.unwrap_err().message;
    let prefix = "policy 'p' with binding 'p' denied request: ";
    message.strip_prefix(prefix).map(str::to_owned).unwrap_or(message)
}

/// A Deployment as the API server sees it: decoded and defaulted.
fn deployment() -> Value {
    let object = json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web", "namespace": "a", "labels": {"x": "1"}},
        "spec": {
            "replicas": 2, "selector": {"matchLabels": {"app": "web"}},
            "template": {"metadata": {"labels": {"app": "web"}}, "spec": {
                "volumes": [{"name": "x", "emptyDir": {}}],
                "containers": [{"name": "nginx", "image": "nginx", "env": [{"name": "a", "value": "1"}]}],
            }},
        },
    });
    let kind = kind("apps", "deployments");
    let (mut object, _) = decode::decode(&kind, object, Strictness::Ignore).unwrap();
    kind.default(&mut object);
    object
}

/// The cases of upstream's `TestApplyConfiguration`.
#[tokio::test]
async fn apply_configuration_is_merged() {
    let object = deployment();
    let with_field = |path: &str, value: Value| {
        let mut object = object.clone();
        *object.pointer_mut(path).unwrap() = value;
        object
    };
    let volume = r#"Object{spec: Object.spec{template: Object.spec.template{spec: Object.spec.template.spec{
        volumes: [Object.spec.template.spec.volumes{name: "y", emptyDir: Object.spec.template.spec.volumes.emptyDir{}}]}}}}"#;
    let volumes = json!([{"name": "x", "emptyDir": {}}, {"name": "y", "emptyDir": {}}]);
    let env = r#"Object{spec: Object.spec{template: Object.spec.template{spec: Object.spec.template.spec{containers: [
        Object.spec.template.spec.containers{name: "nginx", env: [{"name": "a", "value": "2"}, {"name": "b", "value": "3"}]}]}}}}"#;
    let variables = json!([{"name": "a", "value": "2"}, {"name": "b", "value": "3"}]);
    for (expression, expected) in [
        (volume, with_field("/spec/template/spec/volumes", volumes)),
        (env, with_field("/spec/template/spec/containers/0/env", variables)),
        (
            "Object{spec: Object.spec{replicas: object.spec.replicas % 2 == 0 ? object.spec.replicas + 1 : object.spec.replicas}}",
            with_field("/spec/replicas", json!(3)),
        ),
        (
            r#"Object{metadata: Object.metadata{labels: {"y": "2"}}}"#,
            with_field("/metadata/labels", json!({"x": "1", "y": "2"})),
        ),
    ] {
        assert_eq!(mutated(&object, &[apply_configuration(expression)]).await.unwrap(), expected, "{expression}");
    }
    for (expression, reason) in [
        (
            r#"Object{spec: Object.spec{selector: Object.spec.selector{matchLabels: {"l": "v"}}}}"#,
            "error applying patch: invalid ApplyConfiguration: may not mutate atomic arrays, maps or structs: .spec.selector",
        ),
        (
            "Object{spec: Object.specx{replicas: 1}}",
            "type mismatch: unexpected type name \"Object.specx\", expected \"Object.spec\", which matches field name path from \
             root Object type",
        ),
        (
            "Object{spec: Object.spec{replicasx: 1}}",
            "error applying patch: failed to convert patch object to typed object: .spec.replicasx: field not declared in schema",
        ),
        ("\"I'm a teapot!\"", "must evaluate to Object but got string"),
        ("Object.spec.metadata{}", "must evaluate to Object but got Object.spec.metadata"),
    ] {
        assert_eq!(error_message(&object, apply_configuration(expression)).await, reason, "{expression}");
    }
}

/// Cases of upstream's `TestJSONPatch`.
#[tokio::test]
async fn json_patch_is_atomic() {
    let object = deployment();
    let replicas = async |expression: &str| {
        mutated(&object, &[json_patch(expression)])
            .await
            .map(|object| object["spec"]["replicas"].clone())
            .map_err(|e| e.message)
    };
    let test_then_replace = |value: u8| {
        format!(
            r#"[JSONPatch{{op: "test", path: "/spec/replicas", value: {value}}}, JSONPatch{{op: "replace", path: "/spec/replicas", value: 5}}]"#
        )
    };
    assert_eq!(replicas(&test_then_replace(100)).await.unwrap(), 2, "a failed test leaves the object unchanged");
    assert_eq!(replicas(&test_then_replace(2)).await.unwrap(), 5);
    assert_eq!(
        replicas(r#"[JSONPatch{op: "remove", path: "/spec/replicas"}]"#).await.unwrap(),
        1,
        "the removed field is defaulted"
    );
    let key = r#"[JSONPatch{op: "add", path: "/metadata/labels/" + jsonpatch.escapeKey("k8s.io/x~y"), value: "true"}]"#;
    let labelled = mutated(&object, &[json_patch(key)]).await.unwrap();
    assert_eq!(labelled["metadata"]["labels"], json!({"x": "1", "k8s.io/x~y": "true"}));
    let container = |field: &str, type_name: &str| {
        json_patch(&format!(
            r#"[JSONPatch{{op: "add", path: "/spec/template/spec/containers/-", value: Object.spec.template.spec.containers{{
                name: "x", ports: [Object.spec.template.spec.containers.{type_name}{{{field}: 8080}}]}}}}]"#
        ))
    };
    let added = mutated(&object, &[container("containerPort", "ports")]).await.unwrap();
    assert_eq!(
        added["spec"]["template"]["spec"]["containers"][1]["ports"],
        json!([{"containerPort": 8080, "protocol": "TCP"}])
    );
    let unknown = "Internal error occurred: strict decoding error: unknown field \
                   \"spec.template.spec.containers[1].ports[0].containerPortZ\"";
    assert_eq!(error_message(&object, container("containerPortZ", "ports")).await, unknown);
    let misnamed = "type mismatch: unexpected type name \"Object.spec.template.spec.containers.portsZ\", expected \
                    \"Object.spec.template.spec.containers.ports\", which matches field name path from root Object type";
    assert_eq!(error_message(&object, container("containerPort", "portsZ")).await, misnamed);
    let replace =
        json_patch(r#"[JSONPatch{op: "replace", path: "/spec/template/spec/containers/-", value: {"name": "x"}}]"#);
    let missing = "JSON Patch: replace operation does not apply: doc is missing key: /spec/template/spec/containers/-: missing value";
    assert_eq!(error_message(&object, replace).await, missing);
}

#[tokio::test]
async fn denial_names_every_failing_policy() {
    let failing_policy = |name: &str, failure_policy: &str| {
        let spec = json!({"mutations": [json_patch("[JSONPatch{op: object.nope}]")], "failurePolicy": failure_policy});
        policy("Mutating", name, spec, json!({}))
    };
    let plugin =
        plugin([failing_policy("a", "Fail"), failing_policy("b", "Ignore"), failing_policy("c", "Fail")].concat());
    let rejected =
        plugin.mutate(&mut Write::create_as_admin(config_map("x", json!({}))).attributes()).await.unwrap_err();
    let denial = |name: &str| {
        let reason = "expression '[JSONPatch{op: object.nope}]' resulted in error: no such key: nope";
        format!("policy '{name}' with binding '{name}' denied request: {reason}")
    };
    assert_eq!((rejected.code, rejected.reason.as_str(), rejected.message.clone()), (403, "Invalid", denial("a")));
    let causes = rejected.details.unwrap().causes;
    assert_eq!(causes.iter().map(|cause| &*cause.message).collect::<Vec<_>>(), [denial("a"), denial("c")]);
}

/// Based on upstream's `TestDispatcher`: the first policy sees the second's change only if it requests reinvocation.
#[tokio::test]
async fn policies_are_reinvoked_if_needed() {
    let add = |name: &str, expression: &str, reinvocation: &str| {
        let spec = json!({"mutations": [apply_configuration(expression)], "reinvocationPolicy": reinvocation});
        policy("Mutating", name, spec, json!({}))
    };
    let expression_a = "Object{data: {'a': has(object.data.b) ? 'after b' : 'before b'}}";
    for (reinvocation, expected) in [("IfNeeded", "after b"), ("Never", "before b")] {
        let plugin =
            plugin([add("a", expression_a, reinvocation), add("b", "Object{data: {'b': 'yes'}}", "Never")].concat());
        let mut write = Write::create_as_admin(config_map("x", json!({"own": "1"})));
        let mut attributes = write.attributes();
        plugin.mutate(&mut attributes).await.unwrap();
        assert!(attributes.reinvocation.should_reinvoke);
        attributes.reinvocation.is_reinvoke = true;
        plugin.mutate(&mut attributes).await.unwrap();
        assert_eq!(write.object["data"], json!({"own": "1", "a": expected, "b": "yes"}));
    }
}

#[tokio::test]
async fn unmet_conditions_skip_mutation() {
    let spec = json!({
        "mutations": [apply_configuration("Object{data: {'a': 'b'}}")],
        "matchConditions": [{"name": "other", "expression": "object.metadata.name == 'other'"}],
    });
    let plugin = plugin(policy("Mutating", "p", spec, json!({})).to_vec());
    for (name, expected) in [("x", json!({})), ("other", json!({"a": "b"}))] {
        let mut write = Write::create_as_admin(config_map(name, json!({})));
        plugin.mutate(&mut write.attributes()).await.unwrap();
        let data = write.object.get("data").cloned().unwrap_or(json!({}));
        assert_eq!(data, expected, "{name}");
    }
}

#[tokio::test]
async fn policy_is_reinvoked_after_its_own_change() {
    let append = apply_configuration("Object{data: {'a': object.data.a + '+'}}");
    let spec = json!({"mutations": [append], "reinvocationPolicy": "IfNeeded"});
    let plugin = plugin(policy("Mutating", "p", spec, json!({})).to_vec());
    let mut write = Write::create_as_admin(config_map("x", json!({"a": "1"})));
    let mut attributes = write.attributes();
    plugin.mutate(&mut attributes).await.unwrap();
    attributes.reinvocation.is_reinvoke = true;
    plugin.mutate(&mut attributes).await.unwrap();
    assert_eq!(write.object["data"]["a"], "1++");
}
