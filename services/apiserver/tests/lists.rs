//! Lists: selectors, pagination and resource versions.

use std::io::Read as _;

use http_body_util::BodyExt as _;
use serde_json::{Value, json};

use crate::harness::Cluster;

fn names(list: &Value) -> Vec<&str> {
    list["items"].as_array().unwrap().iter().map(|item| item["metadata"]["name"].as_str().unwrap()).collect()
}

#[tokio::test]
async fn pages_share_one_snapshot() {
    let cluster = Cluster::shared().await;
    let maps = cluster.namespace("pages-share").await;
    for name in ["a", "b", "c", "d", "e"] {
        cluster.post(&maps, &json!({"metadata": {"name": name}})).await;
    }
    let first = cluster.get(&format!("{maps}?limit=2")).await.json();
    assert_eq!(names(&first), ["a", "b"]);
    assert_eq!(first["metadata"]["remainingItemCount"], 3);
    let with_version = format!("{maps}?resourceVersion=1&continue={}", first["metadata"]["continue"].as_str().unwrap());
    let reason = "specifying resource version is not allowed when using continue";
    assert_eq!(cluster.get(&with_version).await.message(), reason);
    // Changes between pages are not visible.
    cluster.post(&maps, &json!({"metadata": {"name": "bb"}})).await;
    cluster.delete(&format!("{maps}/d")).await;
    let token = first["metadata"]["continue"].as_str().unwrap();
    let second = cluster.get(&format!("{maps}?limit=2&continue={token}")).await.json();
    assert_eq!(names(&second), ["c", "d"]);
    assert_eq!(second["metadata"]["resourceVersion"], first["metadata"]["resourceVersion"]);
    let token = second["metadata"]["continue"].as_str().unwrap();
    let third = cluster.get(&format!("{maps}?limit=2&continue={token}")).await.json();
    assert_eq!(names(&third), ["e"]);
    assert!(third["metadata"].get("continue").is_none());
    assert_eq!(names(&cluster.get(&maps).await.json()), ["a", "b", "bb", "c", "e"]);
}

#[tokio::test]
async fn long_list_is_complete_in_every_encoding() {
    let cluster = Cluster::shared().await;
    let maps = cluster.namespace("long-list").await;
    for name in ["a", "b", "c"] {
        let map = json!({"metadata": {"name": name}, "data": {"k": name.repeat(100_000)}});
        assert_eq!(cluster.post(&maps, &map).await.status, 201);
    }
    let gzip = [("accept-encoding", "gzip")];
    let responses = [
        cluster.open("GET", &maps, &[], "").await.unwrap(),
        cluster.get_http2(&maps).await,
        cluster.open("GET", &maps, &gzip, "").await.unwrap(),
    ];
    for (response, compressed) in responses.into_iter().zip([false, false, true]) {
        let (head, body) = response.into_parts();
        let body = body.collect().await.unwrap().to_bytes();
        assert_eq!(head.headers.contains_key("content-encoding"), compressed);
        // As upstream, a compressed response is streamed, so its length is not known in advance.
        let length = head.headers.get("content-length").map(|length| length.to_str().unwrap().to_owned());
        assert_eq!(length, (!compressed).then(|| body.len().to_string()));
        let mut text = Vec::new();
        if compressed {
            flate2::read::GzDecoder::new(&body[..]).read_to_end(&mut text).unwrap();
        } else {
            text.extend_from_slice(&body);
        }
        let list: Value = serde_json::from_slice(&text).unwrap();
        assert_eq!(names(&list), ["a", "b", "c"]);
        assert!(list["items"][2]["data"]["k"] == "c".repeat(100_000));
    }
}

#[tokio::test]
async fn honors_resource_versions() {
    let cluster = Cluster::shared().await;
    let maps = cluster.namespace("resource-versions").await;
    let created = cluster.post(&maps, &json!({"metadata": {"name": "x"}})).await;
    cluster.post(&maps, &json!({"metadata": {"name": "y"}})).await;
    let version = created.version();
    let exact = cluster.get(&format!("{maps}?resourceVersion={version}&resourceVersionMatch=Exact")).await.json();
    assert_eq!(names(&exact), ["x"]);
    assert_eq!(exact["metadata"]["resourceVersion"].as_str(), Some(version.as_str()));
    let not_older = cluster.get(&format!("{maps}?resourceVersion={version}")).await.json();
    assert_eq!(names(&not_older), ["x", "y"]);
    let too_large = cluster.get(&format!("{maps}?resourceVersion=999999999")).await;
    assert_eq!((too_large.status, too_large.reason().as_str()), (504, "Timeout"));
    assert!(too_large.message().starts_with("Timeout: Too large resource version: 999999999, current: "));
}

#[tokio::test]
async fn field_selectors_accept_only_known_fields() {
    let cluster = Cluster::shared().await;
    let maps = cluster.namespace("field-selectors").await;
    cluster.post(&maps, &json!({"metadata": {"name": "x"}})).await;
    cluster.post(&maps, &json!({"metadata": {"name": "y"}})).await;
    let selected = cluster
        .get("/api/v1/configmaps?fieldSelector=metadata.name%3Dx,metadata.namespace%3Dfield-selectors")
        .await
        .json();
    assert_eq!(names(&selected), ["x"]);
    let rejected = cluster.get(&format!("{maps}?fieldSelector=data.n%3Dc1")).await;
    assert_eq!(rejected.status, 400);
    assert!(rejected.message().contains("is not a known field selector"));
}

#[tokio::test]
async fn a_table_of_storage_classes_marks_the_effective_default() {
    const CLASSES: &str = "/apis/storage.k8s.io/v1/storageclasses";
    let cluster = Cluster::start().await;
    // The class `a` is the newer default, and also wins a tie.
    for (name, is_default) in [("b", "true"), ("a", "true"), ("c", "false")] {
        let metadata =
            json!({"name": name, "annotations": {"storageclass.kubernetes.io/is-default-class": is_default}});
        cluster.post(CLASSES, &json!({"metadata": metadata, "provisioner": "example.test"})).await;
    }
    let accept = [("accept", "application/json;as=Table;v=v1;g=meta.k8s.io")];

    let list = cluster.send("GET", CLASSES, &accept, "").await.json();
    assert_eq!([0, 1, 2].map(|row| &list["rows"][row]["cells"][0]), ["a (default)", "b", "c"]);

    let single = cluster.send("GET", &format!("{CLASSES}/a"), &accept, "").await.json();
    assert_eq!(single["rows"][0]["cells"][0], "a");
}

#[tokio::test]
async fn serves_tables_metadata_and_yaml() {
    let cluster = Cluster::shared().await;
    let maps = cluster.namespace("tables-metadata").await;
    cluster.post(&maps, &json!({"metadata": {"name": "x"}, "data": {"k": "1"}})).await;
    let accept = |media_type: &'static str| [("accept", media_type)];
    let table =
        cluster.send("GET", &maps, &accept("application/json;as=Table;v=v1;g=meta.k8s.io,application/json"), "").await;
    assert_eq!(table.json()["kind"], "Table");
    assert_eq!(table.json()["rows"][0]["cells"][0], "x");
    let media_type = "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io";
    let partial = cluster.send("GET", &maps, &accept(media_type), "").await.json();
    assert_eq!(partial["kind"], "PartialObjectMetadataList");
    assert!(partial["items"][0].get("data").is_none());
    let yaml = cluster.send("GET", &format!("{maps}/x"), &accept("application/yaml"), "").await;
    assert_eq!(yaml.headers["content-type"], "application/yaml");
    assert!(yaml.text.contains("kind: ConfigMap"), "{}", yaml.text);
}
