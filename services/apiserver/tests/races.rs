//! Concurrent writes to one object.

use futures::future::join_all;
use serde_json::json;

use crate::harness::{Answer, Cluster};

const WRITERS: usize = 48;

async fn apply(cluster: &Cluster, path: &str, name: &str, manager: &str) -> Answer {
    let body = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {manager: "x"}});
    let form = [("content-type", "application/apply-patch+yaml")];
    cluster.send("PATCH", &format!("{path}?fieldManager={manager}"), &form, body.to_string()).await
}

/// An apply without a resourceVersion never conflicts, and one that loses the race to create updates the object
/// instead.
#[tokio::test]
async fn of_many_applies_one_creates_and_all_are_kept() {
    let cluster = Cluster::start().await;
    let path = format!("{}/x", cluster.namespace("a").await);
    let managers: Vec<String> = (0..WRITERS).map(|n| format!("m{n}")).collect();
    let answers = join_all(managers.iter().map(|manager| apply(&cluster, &path, "x", manager))).await;
    let others: Vec<u16> = answers.iter().map(|answer| answer.status).filter(|status| *status != 200).collect();
    assert_eq!(others, [201]);
    assert_eq!(cluster.get(&path).await.json()["data"].as_object().unwrap().len(), WRITERS);
}

/// The name in the path is the one that was authorized.
#[tokio::test]
async fn an_apply_creates_nothing_but_what_its_path_names() {
    let cluster = Cluster::start().await;
    let maps = cluster.namespace("a").await;
    let refused = apply(&cluster, &format!("{maps}/x"), "y", "m").await;
    let why = "the name of the object (y) does not match the name on the URL (x)";
    assert_eq!((refused.status, refused.message().as_str()), (400, why));
    assert_eq!(cluster.get(&maps).await.json()["items"], json!([]));
}
