//! The scale subresource. The expected behavior is that of upstream's `ScaleREST` and `ScaleHandler`.

use serde_json::{Value, json};

use crate::harness::Cluster;
use crate::ownership::{
    V1, V2, apply, apply_conflict, apply_crd, apply_ok, crd_version, manager_entry, managers, widget,
};

const DEPLOYMENT: &str = "/apis/apps/v1/namespaces/a/deployments/w";
const SCALE: &str = "/apis/apps/v1/namespaces/a/deployments/w/scale";

fn deployment() -> Value {
    let template = json!({"metadata": {"labels": {"q": "b"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    let spec = json!({"replicas": 3, "selector": {"matchLabels": {"q": "b"}}, "template": template});
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "w"}, "spec": spec})
}

fn scale(replicas: i32) -> Value {
    json!({"apiVersion": "autoscaling/v1", "kind": "Scale", "metadata": {"name": "w"}, "spec": {"replicas": replicas}})
}

#[tokio::test]
async fn object_and_scale_share_managers() {
    let cluster = Cluster::start().await;
    cluster.namespace("a").await;
    assert_eq!(apply(&cluster, SCALE, "scaler", &scale(4)).await.status, 404);
    apply_ok(&cluster, DEPLOYMENT, "maker", &deployment()).await;
    assert_eq!(apply_conflict(&cluster, SCALE, "scaler", &scale(4)).await, r#""maker": .spec.replicas"#);

    let forced = apply_ok(&cluster, SCALE, "scaler&force=true", &scale(4)).await;
    assert_eq!((&forced["spec"]["replicas"], &forced["metadata"]["managedFields"]), (&json!(4), &Value::Null));
    let expected = json!({
        "manager": "scaler", "operation": "Apply", "apiVersion": "apps/v1", "subresource": "scale",
        "fieldsType": "FieldsV1", "fieldsV1": {"f:spec": {"f:replicas": {}}},
    });
    assert_eq!(*manager_entry(&cluster.get(DEPLOYMENT).await.json(), "scaler"), expected);

    cluster.put(&format!("{SCALE}?fieldManager=putter"), &scale(5)).await;
    let message = apply_conflict(&cluster, DEPLOYMENT, "maker", &deployment()).await;
    assert_eq!(message, r#""putter" with subresource "scale" using apps/v1: .spec.replicas"#);
    apply_ok(&cluster, SCALE, "sharer", &scale(5)).await;
    assert_eq!(managers(&cluster.get(DEPLOYMENT).await.json()), ["maker", "putter", "sharer"]);
}

#[tokio::test]
async fn scale_conflicts_only_with_a_resource_version() {
    let cluster = Cluster::start().await;
    cluster.namespace("a").await;
    apply_ok(&cluster, DEPLOYMENT, "maker", &deployment()).await;
    let first = cluster.get(SCALE).await.json();
    let scales: Vec<Value> = (10..40).map(scale).collect();
    for response in futures::future::join_all(scales.iter().map(|scale| cluster.merge_patch(SCALE, scale))).await {
        assert_eq!(response.status, 200, "{}", response.text);
    }
    assert_eq!(cluster.put(SCALE, &first).await.status, 409);
}

#[tokio::test]
async fn custom_resource_scale_uses_its_paths_and_schema() {
    let cluster = Cluster::start().await;
    apply_crd(&cluster, &[crd_version("v1", &["a", "b"]), crd_version("v2", &["a", "b"])]).await;
    let path = format!("{V2}/scale");
    apply_ok(&cluster, V1, "maker", &widget("v1", json!({"b": 1}))).await;
    let unset = r#"Internal error occurred: the spec replicas field ".spec.a" does not exist"#;
    assert_eq!(cluster.get(&path).await.message(), unset);
    assert_eq!(
        cluster.merge_patch(&path, &json!({})).await.message(),
        r#"the spec replicas field ".spec.a" cannot be empty"#
    );

    apply_ok(&cluster, V1, "maker", &widget("v1", json!({"a": 1}))).await;
    let strategic = [("content-type", "application/strategic-merge-patch+json")];
    assert_eq!(cluster.send("PATCH", &path, &strategic, "{}").await.status, 415);
    let dry_run_path = format!("{path}?dryRun=All");
    for invalid in [-1, 101] {
        let rejected = cluster.put(&dry_run_path, &scale(invalid)).await;
        assert_eq!(
            (rejected.status, &rejected.json()["details"]["kind"]),
            (422, &json!("Widget")),
            "{}",
            rejected.text
        );
    }
    assert_eq!(cluster.put(&dry_run_path, &scale(2)).await.json()["spec"]["replicas"], 2);
    assert_eq!(apply_conflict(&cluster, &path, "scaler", &scale(2)).await, r#""maker": .spec.replicas"#);
    apply_ok(&cluster, &path, "scaler&force=true", &scale(2)).await;
    let scaled = cluster.get(V2).await.json();
    assert_eq!(managers(&scaled), ["scaler"]);
    assert_eq!(manager_entry(&scaled, "scaler")["fieldsV1"], json!({"f:spec": {"f:a": {}}}));
}
