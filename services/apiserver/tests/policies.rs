//! Admission policies, and the match conditions of webhooks.

use serde_json::{Value, json};

use crate::harness::{Answer, Cluster};
use crate::hook::Hook;

const GROUP: &str = "/apis/admissionregistration.k8s.io/v1";

/// Binds a policy to the writes in a namespace, and waits until it takes effect.
async fn enforce(cluster: &Cluster, sort: &str, name: &str, spec: Value, bound: Value) {
    let rule = json!({"apiGroups": ["*"], "apiVersions": ["*"], "operations": ["CREATE", "UPDATE"], "resources": ["*", "*/scale"]});
    let mut policy = json!({"matchConstraints": {"resourceRules": [rule]}});
    policy.as_object_mut().unwrap().extend(spec.as_object().unwrap().clone());
    let mut binding = json!({"policyName": name});
    if sort == "validating" {
        binding["validationActions"] = json!(["Deny"]);
    }
    binding.as_object_mut().unwrap().extend(bound.as_object().unwrap().clone());
    for (resource, spec) in [("policies", policy), ("policybindings", binding)] {
        let made = cluster
            .post(&format!("{GROUP}/{sort}admission{resource}"), &json!({"metadata": {"name": name}, "spec": spec}))
            .await;
        assert_eq!(made.status, 201, "{}", made.text);
    }
}

/// Retries until the response has this status.
async fn until(cluster: &Cluster, path: &str, object: &Value, status: u16) -> Answer {
    let path = format!("{path}?dryRun=All");
    let look = || async {
        let answer = cluster.post(&path, object).await;
        (answer.status == status).then_some(answer)
    };
    cluster.found("the policy is in force", look).await
}

fn map(name: &str, data: Value) -> Value {
    json!({"metadata": {"name": name}, "data": data})
}

#[tokio::test]
async fn what_a_policy_forbids_is_refused_however_it_is_written() {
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
    let refused = until(&cluster, &maps, &map("x", json!({"n": "3"})), 422).await;
    let why = "ValidatingAdmissionPolicy 'few' with binding 'few' denied request: 3 is too much";
    assert_eq!(refused.message(), format!("configmaps \"x\" is forbidden: {why}"));
    assert_eq!(refused.json()["details"]["causes"], json!([{"message": why}]));
    assert_eq!(cluster.post(&maps, &map("x", json!({"n": "1"}))).await.status, 201);
    let refused = cluster.merge(&format!("{maps}/x"), &json!({"data": {"n": "4"}})).await;
    assert!(refused.message().ends_with("4 is too much"), "{}", refused.text);
    let apply = format!("{maps}/x?fieldManager=me&force=true");
    let config = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "x"}, "data": {"n": "5"}});
    let refused =
        cluster.send("PATCH", &apply, &[("content-type", "application/apply-patch+yaml")], &config.to_string()).await;
    assert!(refused.message().ends_with("5 is too much"), "{}", refused.text);
    // Policies do not apply to policies, so a broken one can always be deleted.
    assert_eq!(cluster.delete(&format!("{GROUP}/validatingadmissionpolicies/few")).await.status, 200);
    let made = until(&cluster, &maps, &map("y", json!({"n": "9"})), 201).await;
    assert_eq!(made.json()["data"]["n"], "9");
}

#[tokio::test]
async fn a_custom_resource_says_what_is_set_and_a_later_policy_sees_it() {
    let cluster = Cluster::start().await;
    let maps = cluster.namespace("a").await;
    let definition = json!({"metadata": {"name": "settings.example.com"}, "spec": {
        "group": "example.com", "scope": "Cluster", "names": {"plural": "settings", "kind": "Setting"},
        "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {
            "type": "object", "properties": {"team": {"type": "string"}},
        }}}],
    }});
    let made = cluster.post("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", &definition).await;
    assert_eq!(made.status, 201, "{}", made.text);
    let setting =
        json!({"apiVersion": "example.com/v1", "kind": "Setting", "metadata": {"name": "own"}, "team": "red"});
    let create =
        || async { (cluster.post("/apis/example.com/v1/settings", &setting).await.status == 201).then_some(()) };
    cluster.found("the kind is served", create).await;

    let label = "Object{metadata: Object.metadata{labels: {'team': params.team}}}";
    let spec = json!({
        "paramKind": {"apiVersion": "example.com/v1", "kind": "Setting"},
        "matchConditions": [{"name": "maps", "expression": "object.kind == 'ConfigMap'"}],
        "mutations": [{"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": label}}],
        "reinvocationPolicy": "Never",
    });
    let bound = json!({"paramRef": {"name": "own", "parameterNotFoundAction": "Deny"}});
    enforce(&cluster, "mutating", "label", spec, bound).await;
    let spec = json!({"validations": [{"expression": "object.metadata.labels.team != 'red'", "reason": "Forbidden"}]});
    enforce(&cluster, "validating", "no-red", spec, json!({})).await;
    let refused = until(&cluster, &maps, &map("x", json!({})), 403).await;
    assert!(refused.message().ends_with("failed expression: object.metadata.labels.team != 'red'"), "{}", refused.text);
    let blue = cluster.merge("/apis/example.com/v1/settings/own", &json!({"team": "blue"})).await;
    assert_eq!(blue.status, 422, "a setting has no label: {}", blue.text);
    assert_eq!(cluster.delete(&format!("{GROUP}/validatingadmissionpolicybindings/no-red")).await.status, 200);
    let made = until(&cluster, &maps, &map("x", json!({})), 201).await;
    assert_eq!(made.json()["metadata"]["labels"], json!({"team": "red"}));
}

#[tokio::test]
async fn conditions_spare_a_webhook_the_question() {
    let cluster = Cluster::start().await;
    let maps = cluster.namespace("a").await;
    let hook = Hook::start(|_, _| Some(json!({"allowed": false}))).await;
    let rule = json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["*"], "resources": ["configmaps"]});
    let webhook = json!({
        "name": "all.example.com", "clientConfig": hook.at("/"), "rules": [rule], "sideEffects": "None",
        "admissionReviewVersions": ["v1"],
        "matchConditions": [
            {"name": "marked", "expression": "object.metadata.?labels[?'ask'].orValue('') != 'no'"},
            {"name": "may", "expression": "authorizer.requestResource.check('create').allowed()"},
            {"name": "data", "expression": "object.data.n == '1'"},
        ],
    });
    let made = cluster
        .post(
            &format!("{GROUP}/validatingwebhookconfigurations"),
            &json!({"metadata": {"name": "all"}, "webhooks": [webhook]}),
        )
        .await;
    assert_eq!(made.status, 201, "{}", made.text);
    let refused = until(&cluster, &maps, &map("x", json!({"n": "1"})), 400).await;
    assert_eq!(refused.message(), "admission webhook \"all.example.com\" denied the request without explanation");
    let asked = hook.asked("/").len();
    assert_eq!(cluster.post(&maps, &map("y", json!({"n": "2"}))).await.status, 201);
    let mut spared = map("z", json!({}));
    spared["metadata"]["labels"] = json!({"ask": "no"});
    assert_eq!(
        cluster.post(&maps, &spared).await.status,
        201,
        "one that does not hold decides, whatever others fail of"
    );
    let refused = cluster.post(&maps, &map("w", json!({"m": "1"}))).await;
    let why = "configmaps \"w\" is forbidden: expression 'object.data.n == '1'' resulted in error: no such key: n";
    assert_eq!((refused.status, refused.message()), (403, why.to_owned()));
    assert_eq!(hook.asked("/").len(), asked, "nobody asked it again");
}
