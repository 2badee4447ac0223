//! The scale subresource. The expected behavior is that of upstream's `ScaleREST` and `ScaleHandler`.

use serde_json::{Value, json};

use crate::harness::Cluster;
use crate::ownership::{V1, V2, applied, apply, conflict, define, entry, managers, version, widget};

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
async fn an_object_and_its_scale_have_the_same_managers() {
    let cluster = Cluster::start().await;
    cluster.namespace("a").await;
    assert_eq!(apply(&cluster, SCALE, "scaler", &scale(4)).await.status, 404);
    applied(&cluster, DEPLOYMENT, "maker", &deployment()).await;
    assert_eq!(conflict(&cluster, SCALE, "scaler", &scale(4)).await, r#""maker": .spec.replicas"#);

    let forced = applied(&cluster, SCALE, "scaler&force=true", &scale(4)).await;
    assert_eq!((&forced["spec"]["replicas"], &forced["metadata"]["managedFields"]), (&json!(4), &Value::Null));
    let expected = json!({
        "manager": "scaler", "operation": "Apply", "apiVersion": "apps/v1", "subresource": "scale",
        "fieldsType": "FieldsV1", "fieldsV1": {"f:spec": {"f:replicas": {}}},
    });
    assert_eq!(*entry(&cluster.get(DEPLOYMENT).await.json(), "scaler"), expected);

    cluster.put(&format!("{SCALE}?fieldManager=putter"), &scale(5)).await;
    let reported = conflict(&cluster, DEPLOYMENT, "maker", &deployment()).await;
    assert_eq!(reported, r#""putter" with subresource "scale" using apps/v1: .spec.replicas"#);
    applied(&cluster, SCALE, "sharer", &scale(5)).await;
    assert_eq!(managers(&cluster.get(DEPLOYMENT).await.json()), ["maker", "putter", "sharer"]);
}

#[tokio::test]
async fn scale_conflicts_only_with_a_resource_version() {
    let cluster = Cluster::start().await;
    cluster.namespace("a").await;
    applied(&cluster, DEPLOYMENT, "maker", &deployment()).await;
    let first = cluster.get(SCALE).await.json();
    let scales: Vec<Value> = (10..40).map(scale).collect();
    for response in futures::future::join_all(scales.iter().map(|scale| cluster.merge(SCALE, scale))).await {
        assert_eq!(response.status, 200, "{}", response.text);
    }
    assert_eq!(cluster.put(SCALE, &first).await.status, 409);
}

#[tokio::test]
async fn a_custom_resource_is_scaled_by_its_own_paths_and_rules() {
    let cluster = Cluster::start().await;
    define(&cluster, &[version("v1", &["a", "b"]), version("v2", &["a", "b"])]).await;
    let path = format!("{V2}/scale");
    applied(&cluster, V1, "maker", &widget("v1", json!({"b": 1}))).await;
    let unset = r#"Internal error occurred: the spec replicas field ".spec.a" does not exist"#;
    assert_eq!(cluster.get(&path).await.message(), unset);
    assert_eq!(
        cluster.merge(&path, &json!({})).await.message(),
        r#"the spec replicas field ".spec.a" cannot be empty"#
    );

    applied(&cluster, V1, "maker", &widget("v1", json!({"a": 1}))).await;
    let strategic = [("content-type", "application/strategic-merge-patch+json")];
    assert_eq!(cluster.send("PATCH", &path, &strategic, "{}").await.status, 415);
    let dry = format!("{path}?dryRun=All");
    for invalid in [-1, 101] {
        let rejected = cluster.put(&dry, &scale(invalid)).await;
        assert_eq!(
            (rejected.status, &rejected.json()["details"]["kind"]),
            (422, &json!("Widget")),
            "{}",
            rejected.text
        );
    }
    assert_eq!(cluster.put(&dry, &scale(2)).await.json()["spec"]["replicas"], 2);
    assert_eq!(conflict(&cluster, &path, "scaler", &scale(2)).await, r#""maker": .spec.replicas"#);
    applied(&cluster, &path, "scaler&force=true", &scale(2)).await;
    let scaled = cluster.get(V2).await.json();
    assert_eq!(managers(&scaled), ["scaler"]);
    assert_eq!(entry(&scaled, "scaler")["fieldsV1"], json!({"f:spec": {"f:a": {}}}));
}
