//! Admission policies, and the match conditions of webhooks.

use serde_json::{Value, json};

use crate::harness::{Cluster, TestResponse};
use crate::hook::Hook;

const GROUP: &str = "/apis/admissionregistration.k8s.io/v1";

/// Creates a policy that matches creates and updates, and a binding for it. Use `create_until` to wait for it to take
/// effect.
async fn enforce(cluster: &Cluster, phase: &str, name: &str, policy_spec: Value, binding_spec: Value) {
    let rule = json!({"apiGroups": ["*"], "apiVersions": ["*"], "operations": ["CREATE", "UPDATE"], "resources": ["*", "*/scale"]});
    let mut policy = json!({"matchConstraints": {"resourceRules": [rule]}});
    policy.as_object_mut().unwrap().extend(policy_spec.as_object().unwrap().clone());
    let mut binding = json!({"policyName": name});
    if phase == "validating" {
        binding["validationActions"] = json!(["Deny"]);
    }
    binding.as_object_mut().unwrap().extend(binding_spec.as_object().unwrap().clone());
    for (resource, spec) in [("policies", policy), ("policybindings", binding)] {
        let created = cluster
            .post(&format!("{GROUP}/{phase}admission{resource}"), &json!({"metadata": {"name": name}, "spec": spec}))
            .await;
        assert_eq!(created.status, 201, "{}", created.text);
    }
}

/// Retries a dry-run create until the response has this status.
async fn create_until(cluster: &Cluster, path: &str, object: &Value, status: u16) -> TestResponse {
    let path = format!("{path}?dryRun=All");
    let poll = || async {
        let response = cluster.post(&path, object).await;
        (response.status == status).then_some(response)
    };
    cluster.wait_for("the policy takes effect", poll).await
}

fn config_map(name: &str, data: Value) -> Value {
    json!({"metadata": {"name": name}, "data": data})
}

#[tokio::test]
async fn policy_denies_every_kind_of_write() {
    let cluster = Cluster::start().await;
    let maps = cluster.namespace("a").await;
    let spec = json!({
        "variables": [{"name": "n", "expression": "has(object.data) && 'n' in object.data ? int(object.data.n) : 0"}],
        "validations": [{"expression": "variables.n < 3", "messageExpression": "string(variables.n) + ' is too much'"}],
        "matchConditions": [{"name": "people", "expression": "!request.userInfo.username.startsWith('system:')"}],
    });
    enforce(
        &cluster,
        "validating",
        "few",
        spec,
        json!({"matchResources": {"resourceRules": [{
            "apiGroups": [""], "apiVersions": ["v1"], "operations": ["*"], "resources": ["configmaps"],
        }]}}),
    )
    .await;
    let rejected = create_until(&cluster, &maps, &config_map("x", json!({"n": "3"})), 422).await;
    let reason = "ValidatingAdmissionPolicy 'few' with binding 'few' denied request: 3 is too much";
    assert_eq!(rejected.message(), format!("configmaps \"x\" is forbidden: {reason}"));
    assert_eq!(rejected.json()["details"]["causes"], json!([{"message": reason}]));
    assert_eq!(cluster.post(&maps, &config_map("x", json!({"n": "1"}))).await.status, 201);
    let rejected = cluster.merge_patch(&format!("{maps}/x"), &json!({"data": {"n": "4"}})).await;
    assert!(rejected.message().ends_with("4 is too much"), "{}", rejected.text);
    let apply = format!("{maps}/x?fieldManager=me&force=true");
    let config = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "x"}, "data": {"n": "5"}});
    let rejected =
        cluster.send("PATCH", &apply, &[("content-type", "application/apply-patch+yaml")], &config.to_string()).await;
    assert!(rejected.message().ends_with("5 is too much"), "{}", rejected.text);
    // Policies do not apply to policies, so a broken one can always be deleted.
    assert_eq!(cluster.delete(&format!("{GROUP}/validatingadmissionpolicies/few")).await.status, 200);
    let created = create_until(&cluster, &maps, &config_map("y", json!({"n": "9"})), 201).await;
    assert_eq!(created.json()["data"]["n"], "9");
}

#[tokio::test]
async fn mutating_policy_uses_custom_params_and_a_later_policy_sees_it() {
    let cluster = Cluster::start().await;
    let maps = cluster.namespace("a").await;
    let crd = json!({"metadata": {"name": "settings.example.com"}, "spec": {
        "group": "example.com", "scope": "Cluster", "names": {"plural": "settings", "kind": "Setting"},
        "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {
            "type": "object", "properties": {"team": {"type": "string"}},
        }}}],
    }});
    let created = cluster.post("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", &crd).await;
    assert_eq!(created.status, 201, "{}", created.text);
    let setting =
        json!({"apiVersion": "example.com/v1", "kind": "Setting", "metadata": {"name": "own"}, "team": "red"});
    let create =
        || async { (cluster.post("/apis/example.com/v1/settings", &setting).await.status == 201).then_some(()) };
    cluster.wait_for("the kind is served", create).await;

    let label = "Object{metadata: Object.metadata{labels: {'team': params.team}}}";
    let spec = json!({
        "paramKind": {"apiVersion": "example.com/v1", "kind": "Setting"},
        "matchConditions": [{"name": "maps", "expression": "object.kind == 'ConfigMap'"}],
        "mutations": [{"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": label}}],
        "reinvocationPolicy": "Never",
    });
    let binding_spec = json!({"paramRef": {"name": "own", "parameterNotFoundAction": "Deny"}});
    enforce(&cluster, "mutating", "label", spec, binding_spec).await;
    let spec = json!({"validations": [{"expression": "object.metadata.labels.team != 'red'", "reason": "Forbidden"}]});
    enforce(&cluster, "validating", "no-red", spec, json!({})).await;
    let rejected = create_until(&cluster, &maps, &config_map("x", json!({})), 403).await;
    assert!(
        rejected.message().ends_with("failed expression: object.metadata.labels.team != 'red'"),
        "{}",
        rejected.text
    );
    let blue = cluster.merge_patch("/apis/example.com/v1/settings/own", &json!({"team": "blue"})).await;
    assert_eq!(blue.status, 422, "a setting has no label: {}", blue.text);
    assert_eq!(cluster.delete(&format!("{GROUP}/validatingadmissionpolicybindings/no-red")).await.status, 200);
    let created = create_until(&cluster, &maps, &config_map("x", json!({})), 201).await;
    assert_eq!(created.json()["metadata"]["labels"], json!({"team": "red"}));
}

#[tokio::test]
async fn match_conditions_skip_the_webhook() {
    let cluster = Cluster::start().await;
    let maps = cluster.namespace("a").await;
    let hook = Hook::start(|_, _| Some(json!({"allowed": false}))).await;
    let rule = json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["*"], "resources": ["configmaps"]});
    let webhook = json!({
        "name": "all.example.com", "clientConfig": hook.url_config("/"), "rules": [rule], "sideEffects": "None",
        "admissionReviewVersions": ["v1"],
        "matchConditions": [
            {"name": "marked", "expression": "object.metadata.?labels[?'ask'].orValue('') != 'no'"},
            {"name": "may", "expression": "authorizer.requestResource.check('create').allowed()"},
            {"name": "data", "expression": "object.data.n == '1'"},
        ],
    });
    let created = cluster
        .post(
            &format!("{GROUP}/validatingwebhookconfigurations"),
            &json!({"metadata": {"name": "all"}, "webhooks": [webhook]}),
        )
        .await;
    assert_eq!(created.status, 201, "{}", created.text);
    let rejected = create_until(&cluster, &maps, &config_map("x", json!({"n": "1"})), 400).await;
    assert_eq!(rejected.message(), "admission webhook \"all.example.com\" denied the request without explanation");
    let calls = hook.requests("/").len();
    assert_eq!(cluster.post(&maps, &config_map("y", json!({"n": "2"}))).await.status, 201);
    let mut exempt = config_map("z", json!({}));
    exempt["metadata"]["labels"] = json!({"ask": "no"});
    assert_eq!(
        cluster.post(&maps, &exempt).await.status,
        201,
        "a false condition skips the webhook even if others fail"
    );
    let rejected = cluster.post(&maps, &config_map("w", json!({"m": "1"}))).await;
    let reason = "configmaps \"w\" is forbidden: expression 'object.data.n == '1'' resulted in error: no such key: n";
    assert_eq!((rejected.status, rejected.message()), (403, reason.to_owned()));
    assert_eq!(hook.requests("/").len(), calls, "the webhook was not called again");
}

#[tokio::test]
async fn only_writes_that_a_policy_can_match_leave_the_io_threads() {
    let cluster = Cluster::start().await;
    let maps = cluster.namespace("a").await;
    let rule = json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["*"], "resources": ["configmaps"]});
    let spec = json!({"matchConstraints": {"resourceRules": [rule]}, "validations": [{"expression": "false"}]});
    enforce(&cluster, "validating", "none", spec, json!({})).await;
    let object = json!({"metadata": {"name": "x"}});
    create_until(&cluster, &maps, &object, 422).await;
    let offloaded = async || {
        let metrics = cluster.get("/metrics").await.text;
        metrics.lines().find_map(|line| line.strip_prefix("apiserver_offloaded_writes_total ")?.parse::<u32>().ok())
    };
    let before = offloaded().await.unwrap_or_default();
    assert_eq!(cluster.post(&maps, &object).await.status, 422);
    assert_eq!(offloaded().await, Some(before + 1));
    assert_eq!(cluster.post("/api/v1/namespaces/a/secrets", &object).await.status, 201);
    assert_eq!(offloaded().await, Some(before + 1));
}
