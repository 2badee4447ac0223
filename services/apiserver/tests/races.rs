//! Concurrent writes to one object.

use futures::future::join_all;
use serde_json::json;

use crate::harness::{Cluster, TestResponse};

const WRITERS: usize = 48;

async fn apply(cluster: &Cluster, path: &str, name: &str, manager: &str) -> TestResponse {
    let body = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {manager: "x"}});
    let content_type = [("content-type", "application/apply-patch+yaml")];
    cluster.send("PATCH", &format!("{path}?fieldManager={manager}"), &content_type, body.to_string()).await
}

/// An apply without a resourceVersion never conflicts, and one that loses the race to create updates the object
/// instead.
#[tokio::test]
async fn concurrent_applies_create_once_and_all_persist() {
    let cluster = Cluster::start().await;
    let path = format!("{}/x", cluster.namespace("a").await);
    let managers: Vec<String> = (0..WRITERS).map(|n| format!("m{n}")).collect();
    let responses = join_all(managers.iter().map(|manager| apply(&cluster, &path, "x", manager))).await;
    let non_ok: Vec<u16> = responses.iter().map(|response| response.status).filter(|status| *status != 200).collect();
    assert_eq!(non_ok, [201]);
    assert_eq!(cluster.get(&path).await.json()["data"].as_object().unwrap().len(), WRITERS);
}

/// The name in the path is the one that was authorized.
#[tokio::test]
async fn apply_rejects_a_name_that_differs_from_the_path() {
    let cluster = Cluster::start().await;
    let maps = cluster.namespace("a").await;
    let rejected = apply(&cluster, &format!("{maps}/x"), "y", "m").await;
    let reason = "the name of the object (y) does not match the name on the URL (x)";
    assert_eq!((rejected.status, rejected.message().as_str()), (400, reason));
    assert_eq!(cluster.get(&maps).await.json()["items"], json!([]));
}
