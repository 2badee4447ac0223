//! Field managers and server-side apply, in cases that the golden recordings do not cover. The expected behavior is
//! that of structured-merge-diff and apimachinery's `managedfields`.

use serde_json::{Value, json};
use trireme_machinery::meta;

use crate::harness::{Cluster, TestResponse};

const CRD: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/widgets.example.com";
pub(crate) const V1: &str = "/apis/example.com/v1/widgets/w";
pub(crate) const V2: &str = "/apis/example.com/v2/widgets/w";

/// Applies a configuration. Further query parameters may follow the manager's name.
pub(crate) async fn apply(cluster: &Cluster, path: &str, manager: &str, config: &Value) -> TestResponse {
    let content_type = [("content-type", "application/apply-patch+yaml")];
    cluster.send("PATCH", &format!("{path}?fieldManager={manager}"), &content_type, config.to_string()).await
}

/// The object after an apply that succeeds.
pub(crate) async fn apply_ok(cluster: &Cluster, path: &str, manager: &str, config: &Value) -> Value {
    let response = apply(cluster, path, manager, config).await;
    assert!(response.status < 300, "{}", response.text);
    response.json()
}

/// The manager and field of an apply's single conflict.
pub(crate) async fn apply_conflict(cluster: &Cluster, path: &str, manager: &str, config: &Value) -> String {
    let response = apply(cluster, path, manager, config).await;
    assert_eq!(response.status, 409, "{}", response.text);
    response.message().replace("Apply failed with 1 conflict: conflict with ", "")
}

/// The names of an object's managers, sorted.
pub(crate) fn managers(object: &Value) -> Vec<&str> {
    let mut names: Vec<_> = meta::managed_fields(object).iter().filter_map(|entry| entry["manager"].as_str()).collect();
    names.sort_unstable();
    names
}

/// The entry of one manager.
pub(crate) fn manager_entry<'a>(object: &'a Value, manager: &str) -> &'a Value {
    meta::managed_fields(object).iter().find(|entry| entry["manager"] == manager).unwrap_or(&Value::Null)
}

/// A version of Widgets whose spec has these numeric fields. v2 is the storage version.
pub(crate) fn crd_version(name: &str, properties: &[&str]) -> Value {
    let properties: Value = properties.iter().map(|name| (*name, json!({"type": "integer", "maximum": 100}))).collect();
    let schema = json!({"type": "object", "properties": {"spec": {"type": "object", "properties": properties}}});
    let scale = json!({"specReplicasPath": ".spec.a", "statusReplicasPath": ".status.a"});
    json!({
        "name": name, "served": true, "storage": name == "v2", "schema": {"openAPIV3Schema": schema},
        "subresources": {"scale": scale},
    })
}

/// Creates or updates the definition of Widgets.
pub(crate) async fn apply_crd(cluster: &Cluster, versions: &[Value]) {
    let names = json!({"plural": "widgets", "kind": "Widget"});
    let crd = json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "widgets.example.com"},
        "spec": {"group": "example.com", "scope": "Cluster", "names": names, "versions": versions},
    });
    apply_ok(cluster, CRD, "test", &crd).await;
    let is_served = || async { (cluster.get("/apis/example.com/v2/widgets").await.status == 200).then_some(()) };
    cluster.wait_for("widgets are served", is_served).await;
}

pub(crate) fn widget(version: &str, spec: Value) -> Value {
    json!({"apiVersion": format!("example.com/{version}"), "kind": "Widget", "metadata": {"name": "w"}, "spec": spec})
}

fn config_map(data: Value) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c"}, "data": data})
}

#[tokio::test]
async fn custom_resource_versions_share_managers() {
    let cluster = Cluster::start().await;
    apply_crd(&cluster, &[crd_version("v1", &["a", "b"]), crd_version("v2", &["a", "b", "c"])]).await;
    apply_ok(&cluster, V1, "old", &widget("v1", json!({"a": 1, "b": 1}))).await;
    assert_eq!(apply_conflict(&cluster, V2, "new", &widget("v2", json!({"a": 2}))).await, r#""old": .spec.a"#);

    apply_ok(&cluster, V2, "new", &widget("v2", json!({"a": 1, "c": 1}))).await;
    let shared = apply_ok(&cluster, V2, "new", &widget("v2", json!({"b": 1}))).await;
    assert_eq!(shared["spec"], json!({"a": 1, "b": 1}));
    let reapplied = apply_ok(&cluster, V2, "old", &widget("v2", json!({"c": 2}))).await;
    assert_eq!(reapplied["spec"], json!({"b": 1, "c": 2}));
    assert_eq!(manager_entry(&reapplied, "old")["apiVersion"], "example.com/v2");
}

#[tokio::test]
async fn manager_is_dropped_with_its_version() {
    let cluster = Cluster::start().await;
    let [mut v1, v2] = ["v1", "v2"].map(|name| crd_version(name, &["a"]));
    apply_crd(&cluster, &[v1.clone(), v2.clone()]).await;
    apply_ok(&cluster, V1, "old", &widget("v1", json!({"a": 1}))).await;
    v1["served"] = json!(false);
    apply_crd(&cluster, &[v1, v2.clone()]).await;
    cluster.wait_for("v1 is not served", || async { (cluster.get(V1).await.status == 404).then_some(()) }).await;
    let config = widget("v2", json!({"a": 2}));
    assert_eq!(apply_conflict(&cluster, V2, "new", &config).await, r#""old": .spec.a"#);

    apply_crd(&cluster, &[v2]).await;
    let try_apply =
        || async { Some(apply(&cluster, V2, "new", &config).await).filter(|response| response.status == 200) };
    assert_eq!(managers(&cluster.wait_for("v1 is removed", try_apply).await.json()), ["new"]);
}

#[tokio::test]
async fn partial_owner_owns_all_of_a_field_that_becomes_atomic() {
    let cluster = Cluster::start().await;
    let mut v2 = crd_version("v2", &["a", "b"]);
    apply_crd(&cluster, &[v2.clone()]).await;
    apply_ok(&cluster, V2, "first", &widget("v2", json!({"a": 1}))).await;
    v2["schema"]["openAPIV3Schema"]["properties"]["spec"]["x-kubernetes-map-type"] = json!("atomic");
    apply_crd(&cluster, &[v2]).await;
    let config = widget("v2", json!({"b": 1}));
    let rejected = || async { (apply(&cluster, V2, "second&dryRun=All", &config).await.status == 409).then_some(()) };
    cluster.wait_for("the spec is atomic", rejected).await;
    assert_eq!(apply_conflict(&cluster, V2, "second", &config).await, r#""first": .spec"#);
}

#[tokio::test]
async fn replacing_a_number_with_a_map_conflicts() {
    let cluster = Cluster::start().await;
    let mut v2 = crd_version("v2", &["a"]);
    v2["schema"]["openAPIV3Schema"]["properties"]["spec"]["x-kubernetes-preserve-unknown-fields"] = json!(true);
    apply_crd(&cluster, &[v2]).await;
    apply_ok(&cluster, V2, "first", &widget("v2", json!({"any": 1}))).await;
    assert_eq!(
        apply_conflict(&cluster, V2, "second", &widget("v2", json!({"any": {"x": 1}}))).await,
        r#""first": .spec.any"#
    );
}

#[tokio::test]
async fn built_in_field_ownership_spans_versions() {
    let cluster = Cluster::shared().await;
    cluster.namespace("built-field").await;
    let [v1, v2] =
        ["v1", "v2"].map(|v| format!("/apis/autoscaling/{v}/namespaces/built-field/horizontalpodautoscalers/h"));
    let hpa = |version: &str, mut spec: Value| {
        spec["scaleTargetRef"] = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "d"});
        let api_version = format!("autoscaling/{version}");
        json!({"apiVersion": api_version, "kind": "HorizontalPodAutoscaler", "metadata": {"name": "h"}, "spec": spec})
    };
    let cpu = |percent: i32| {
        let target = json!({"type": "Utilization", "averageUtilization": percent});
        json!([{"type": "Resource", "resource": {"name": "cpu", "target": target}}])
    };
    let spec = json!({"minReplicas": 2, "maxReplicas": 5, "targetCPUUtilizationPercentage": 50});
    apply_ok(&cluster, &v1, "old", &hpa("v1", spec)).await;
    let message = apply_conflict(&cluster, &v2, "new", &hpa("v2", json!({"metrics": cpu(60)}))).await;
    assert_eq!(message, r#""old": .spec.targetCPUUtilizationPercentage"#);

    apply_ok(&cluster, &v2, "new", &hpa("v2", json!({"minReplicas": 2, "maxReplicas": 5}))).await;
    let shared = apply_ok(&cluster, &v2, "new", &hpa("v2", json!({"metrics": cpu(50)}))).await;
    assert_eq!([&shared["spec"]["minReplicas"], &shared["spec"]["maxReplicas"]], [2, 5]);
    let reapplied = apply_ok(&cluster, &v2, "old", &hpa("v2", json!({"maxReplicas": 5}))).await;
    assert_eq!((&reapplied["spec"]["minReplicas"], &reapplied["spec"]["metrics"]), (&json!(1), &cpu(50)));
}

#[tokio::test]
async fn oldest_updaters_are_merged_per_version() {
    let cluster = Cluster::start().await;
    apply_crd(&cluster, &[crd_version("v1", &["a"]), crd_version("v2", &["a"])]).await;
    apply_ok(&cluster, V2, "applier", &widget("v2", json!({"a": 1}))).await;
    for (path, name) in [V1, V2].into_iter().cycle().zip('b'..='n') {
        let patch = json!({"metadata": {"labels": {name.to_string(): ""}}});
        cluster.merge_patch(&format!("{path}?fieldManager={name}"), &patch).await;
    }
    let object = cluster.get(V2).await.json();
    assert_eq!(managers(&object).join(" "), "ancient-changes ancient-changes applier g h i j k l m n");
    let is_ancient_v2 =
        |entry: &&Value| entry["manager"] == "ancient-changes" && entry["apiVersion"] == "example.com/v2";
    let ancient = meta::managed_fields(&object).iter().find(is_ancient_v2).unwrap();
    assert_eq!(ancient["fieldsV1"], json!({"f:metadata": {"f:labels": {"f:c": {}, "f:e": {}}}}));
}

#[tokio::test]
async fn null_removes_only_the_managers_own_keys() {
    let cluster = Cluster::shared().await;
    let path = cluster.namespace("null-removes").await + "/c";
    apply_ok(&cluster, &path, "one", &config_map(json!({"a": "1"}))).await;
    apply_ok(&cluster, &path, "other", &config_map(json!({"b": "1"}))).await;
    assert_eq!(apply_ok(&cluster, &path, "other", &config_map(Value::Null)).await["data"], json!({"a": "1"}));
}

#[tokio::test]
async fn managers_are_cleared_by_an_empty_list_or_entry() {
    let cluster = Cluster::shared().await;
    let (path, config) = (cluster.namespace("managers-cleared").await + "/c", config_map(json!({"a": "1"})));
    for empty in [json!([]), json!([{}])] {
        let mut cleared = config.clone();
        cleared["metadata"]["managedFields"] = empty;
        apply_ok(&cluster, &path, "one", &config).await;
        let put = cluster.put(&path, &cleared).await;
        apply_ok(&cluster, &path, "one", &config).await;
        for response in [put, cluster.merge_patch(&path, &cleared).await] {
            assert_eq!((response.status, &response.json()["metadata"]["managedFields"]), (200, &Value::Null));
        }
    }
}

#[tokio::test]
async fn untrackable_update_preserves_managers() {
    let cluster = Cluster::shared().await;
    cluster.namespace("untrackable-update").await;
    let path = "/api/v1/namespaces/untrackable-update/serviceaccounts/s";
    let account =
        json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "s", "labels": {"a": "b"}}});
    apply_ok(&cluster, path, "one", &account).await;
    assert_eq!(managers(&cluster.merge_patch(path, &json!({"secrets": [{"kind": "Secret"}]})).await.json()), ["one"]);
}

#[tokio::test]
async fn kubectl_has_no_conflicts_with_its_own_client_side_apply() {
    const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
    let cluster = Cluster::shared().await;
    let maps = cluster.namespace("kubectl-conflicts").await;
    let (path, mut first) = (format!("{maps}/c"), config_map(json!({"a": "1", "b": "1"})));
    first["metadata"]["annotations"] = json!({LAST_APPLIED: first.to_string()});
    cluster.post(&format!("{maps}?fieldManager=kubectl-client-side-apply"), &first).await;
    cluster.merge_patch(&format!("{path}?fieldManager=other"), &json!({"data": {"b": "2"}})).await;
    let message = apply_conflict(&cluster, &path, "kubectl", &config_map(json!({"a": "3", "b": "3"}))).await;
    assert_eq!(message, r#""other" using v1: .data.b"#);

    let reapplied = apply_ok(&cluster, &path, "kubectl", &config_map(json!({"a": "<"}))).await;
    let last_applied = r#"{"apiVersion":"v1","data":{"a":"\u003c"},"kind":"ConfigMap","metadata":{"name":"c"}}"#;
    assert_eq!(reapplied["metadata"]["annotations"][LAST_APPLIED], format!("{last_applied}\n"));
}

#[tokio::test]
async fn subresources_support_apply_and_dry_run() {
    let cluster = Cluster::shared().await;
    cluster.namespace("subresources-support").await;
    cluster
        .post("/api/v1/namespaces/subresources-support/serviceaccounts", &json!({"metadata": {"name": "default"}}))
        .await;
    let path = "/api/v1/namespaces/subresources-support/pods/p";
    let pod = |field: &str, value| json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}, field: value});
    let spec_with_cpu =
        |cpu| json!({"containers": [{"name": "c", "image": "i", "resources": {"requests": {"cpu": cpu}}}]});
    apply_ok(&cluster, path, "maker", &pod("spec", spec_with_cpu("1"))).await;
    for (subresource, config) in [
        ("status", pod("status", json!({"message": "m"}))),
        ("resize", pod("spec", spec_with_cpu("2"))),
        ("ephemeralcontainers", pod("spec", json!({"ephemeralContainers": [{"name": "e", "image": "i"}]}))),
    ] {
        let dry_run = apply_ok(&cluster, &format!("{path}/{subresource}"), "m&force=true&dryRun=All", &config).await;
        assert_eq!(manager_entry(&dry_run, "m")["subresource"], subresource, "{dry_run}");
    }
    assert_eq!(managers(&cluster.get(path).await.json()), ["maker"]);
}
