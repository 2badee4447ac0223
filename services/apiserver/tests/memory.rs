//! Bodies that take far more memory when parsed than on the wire.

use std::cell::Cell;

use futures::future::join_all;
use serde_json::json;
use trireme_proto::resources::v1::Request;

use crate::crds::{CRDS, CRONTABS, crd, wait_until_served};
use crate::harness::Cluster;

const JSON: &str = "application/json";
const YAML: &str = "application/yaml";
const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";
const MAPS: &str = "/api/v1/namespaces/a/configmaps";
/// Just below the limit on a body's size.
const BODY_BYTES: usize = 3_100_000;
/// Leaves room for the store in a container of 1 GiB.
const PEAK_MIB: u64 = 640;

/// A list that fills a body.
fn list_of(item: &str) -> String {
    format!("[{}{item}]", format!("{item},").repeat(BODY_BYTES / (item.len() + 1)))
}

/// A length-delimited protobuf field.
fn field(number: u8, content: &[u8]) -> Vec<u8> {
    let mut out = vec![number << 3 | 2];
    prost::encoding::encode_varint(content.len() as u64, &mut out);
    [&out, content].concat()
}

fn envelope(kind: &str, message: &[u8]) -> Vec<u8> {
    let type_meta = [field(1, b"v1"), field(2, kind.as_bytes())].concat();
    [b"k8s\0".to_vec(), field(1, &type_meta), field(2, message)].concat()
}

/// A method, a path, a content type and a body for every parser and verb.
fn worst_cases() -> Vec<(&'static str, String, &'static str, Vec<u8>)> {
    let object = format!("{MAPS}/m");
    let tiny = format!(r#"{{"x":{}}}"#, list_of(r#"{"":0}"#)).into_bytes();
    let nested = format!(r#"{{"x":{}}}"#, list_of(&format!("{}0{}", r#"{"":"#.repeat(500), "}".repeat(500))));
    let yaml = format!("x: {}", list_of("{a}")).into_bytes();
    let owners = field(1, &field(13, b"").repeat(BODY_BYTES / 2));
    let add = format!(r#"[{{"op":"add","path":"/x","value":{}}}]"#, list_of(r#"{"":0}"#));
    vec![
        ("POST", MAPS.to_owned(), JSON, tiny.clone()),
        ("POST", MAPS.to_owned(), YAML, yaml.clone()),
        ("POST", MAPS.to_owned(), PROTOBUF, envelope("ConfigMap", &owners)),
        ("PUT", object.clone(), JSON, nested.into_bytes()),
        ("PATCH", object.clone(), "application/json-patch+json", add.into_bytes()),
        ("PATCH", object.clone(), "application/merge-patch+json", tiny.clone()),
        ("PATCH", object.clone(), "application/strategic-merge-patch+json", tiny.clone()),
        ("PATCH", format!("{object}?fieldManager=m"), "application/apply-patch+yaml", yaml.clone()),
        ("DELETE", object.clone(), YAML, yaml),
        ("DELETE", object, PROTOBUF, envelope("DeleteOptions", &field(5, b"").repeat(BODY_BYTES / 2))),
        ("POST", "/apis/authentication.k8s.io/v1/selfsubjectreviews".to_owned(), JSON, tiny),
    ]
}

#[tokio::test]
async fn concurrent_worst_case_bodies_are_rejected_while_ordinary_requests_succeed() {
    let cluster = Cluster::start().await;
    cluster.namespace("a").await;
    assert_eq!(cluster.post(MAPS, &json!({"metadata": {"name": "m"}})).await.status, 201);
    let (cases, is_done) = (worst_cases(), Cell::new(false));
    let send = async |n: usize| {
        let (method, path, content_type, body) = &cases[n % cases.len()];
        let response = cluster.send(method, path, &[("content-type", content_type)], body).await;
        let is_throttled = response.status == 429 && response.headers.contains_key("retry-after");
        assert!(response.status == 413 || is_throttled, "{method} {content_type}: {:.300}", response.text);
        response.status
    };
    let flood = async {
        join_all((0..64).map(&send)).await;
        is_done.set(true);
    };
    let ordinary = async {
        while !is_done.get() {
            assert_eq!(cluster.post(MAPS, &json!({"metadata": {"generateName": "o"}})).await.status, 201);
            assert_eq!(cluster.get("/readyz").await.status, 200);
        }
    };
    tokio::join!(flood, ordinary);

    // The budget is free again, so each is rejected for its size.
    for n in 0..cases.len() {
        assert_eq!(send(n).await, 413);
    }
    let create = Request {
        verb: "create".to_owned(),
        version: "v1".to_owned(),
        resource: "configmaps".to_owned(),
        namespace: "a".to_owned(),
        ..Request::default()
    };
    let tiny = bytes::Bytes::from(cases[0].3.clone());
    for request in [Request { body: tiny.clone(), ..create.clone() }, Request { options: tiny, ..create }] {
        let rejection = cluster.grpc_client("user-root").await.r#do(request).await.unwrap_err();
        assert!(rejection.message().starts_with("Request entity too large"), "{rejection}");
    }
    assert!(cluster.peak_memory() < PEAK_MIB, "{} MiB", cluster.peak_memory());
}

#[tokio::test]
async fn dense_objects_within_the_limits_are_served() {
    let cluster = Cluster::start().await;
    cluster.namespace("a").await;
    cluster.post(CRDS, &crd(&json!({"x-kubernetes-preserve-unknown-fields": true}))).await;
    wait_until_served(&cluster).await;
    let spec = json!({"replicas": vec![json!({"a": "b"}); 60_000]});
    let object =
        json!({"apiVersion": "stable.example.com/v1", "kind": "CronTab", "metadata": {"name": "x"}, "spec": spec});
    assert_eq!(cluster.post(CRONTABS, &object).await.status, 201);

    // Each small patch parses the whole object, so they take turns.
    let path = format!("{CRONTABS}/x");
    let label =
        async |n: usize| cluster.merge_patch(&path, &json!({"metadata": {"labels": {"n": n.to_string()}}})).await;
    let statuses: Vec<u16> = join_all((0..16).map(label)).await.iter().map(|response| response.status).collect();
    assert!(statuses.contains(&200) && statuses.iter().all(|status| [200, 429].contains(status)), "{statuses:?}");
    assert_eq!(cluster.delete(&path).await.status, 200);

    let invalid = cluster.post(MAPS, &json!({"metadata": {"name": "x", "finalizers": vec!["!"; 10_000]}})).await;
    assert!(invalid.status == 422 && invalid.message().ends_with("more errors"), "{:.300}", invalid.text);
    assert!(cluster.peak_memory() < PEAK_MIB, "{} MiB", cluster.peak_memory());
}
