//! A deeply nested object is either served like any other or rejected. It never crashes the server.

use serde_json::json;

use crate::harness::{Cluster, TestResponse};

const CRDS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const NESTS: &str = "/apis/example.com/v1/nests";
const FREEFORM_SCHEMA: &str = r#"{"type":"object","x-kubernetes-preserve-unknown-fields":true}"#;
const APPLY: &str = "application/apply-patch+yaml";
const MERGE: &str = "application/merge-patch+json";
const JSON_PATCH: &str = "application/json-patch+json";
/// Close to the maximum depth that can be stored.
const DEPTH: usize = 990;

/// Builds nested JSON as a string, because a test's stack is too small for such a deep `Value`.
fn nested(open: &str, inner: &str, close: &str, depth: usize) -> String {
    format!("{}{inner}{}", open.repeat(depth), close.repeat(depth))
}

fn nested_maps(inner: &str, depth: usize) -> String {
    nested(r#"{"a":"#, inner, "}", depth)
}

fn nest_object(name: &str, spec: &str) -> String {
    format!(r#"{{"apiVersion":"example.com/v1","kind":"Nest","metadata":{{"name":"{name}"}},"spec":{spec}}}"#)
}

async fn create_crd(cluster: &Cluster, spec_schema: &str) {
    let schema = json!({"openAPIV3Schema": {"type": "object", "properties": {"spec": "SPEC"}}});
    let crd = json!({"metadata": {"name": "nests.example.com"}, "spec": {
        "group": "example.com", "scope": "Cluster", "names": {"plural": "nests", "kind": "Nest"},
        "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}],
    }});
    assert_status(201, &cluster.send("POST", CRDS, &[], crd.to_string().replace("\"SPEC\"", spec_schema)).await);
    cluster.wait_for("the kind is served", || async { (cluster.get(NESTS).await.status == 200).then_some(()) }).await;
}

async fn patch(cluster: &Cluster, name: &str, content_type: &str, body: &str) -> TestResponse {
    let force = if content_type == APPLY { "&force=true" } else { "" };
    cluster
        .send("PATCH", &format!("{NESTS}/{name}?fieldManager=m{force}"), &[("content-type", content_type)], body)
        .await
}

#[track_caller]
fn assert_status(status: u16, response: &TestResponse) {
    assert_eq!(response.status, status, "{:.400}", response.text);
}

#[tokio::test]
async fn deep_object_survives_updates_and_a_restart() {
    let mut cluster = Cluster::start().await;
    create_crd(&cluster, FREEFORM_SCHEMA).await;
    assert_status(201, &cluster.send("POST", NESTS, &[], nest_object("x", &nested_maps("1", DEPTH))).await);
    assert_status(200, &patch(&cluster, "x", MERGE, &nest_object("x", &nested_maps("2", DEPTH))).await);
    assert_status(200, &patch(&cluster, "x", APPLY, &nest_object("x", &nested_maps("3", DEPTH))).await);
    let replace = json!([{"op": "replace", "path": format!("/spec{}", "/a".repeat(DEPTH)), "value": "innermost"}]);
    assert_status(200, &patch(&cluster, "x", "application/json-patch+json", &replace.to_string()).await);

    cluster.kill_api();
    cluster.start_api(&[]);
    cluster.wait_until_ready().await;
    let fetched = cluster.get(&format!("{NESTS}/x")).await;
    assert!(fetched.text.contains(&nested_maps("\"innermost\"", DEPTH)), "{:.400}", fetched.text);
    assert_status(200, &cluster.send("PUT", &format!("{NESTS}/x"), &[], &fetched.text).await);
    for (accept, expected) in [
        ("application/yaml", r#"{"a": "innermost"}"#),
        ("application/json;as=Table;g=meta.k8s.io;v=v1", "innermost"),
        ("application/vnd.kubernetes.protobuf;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1", "f:a"),
    ] {
        let list = cluster.send("GET", &format!("{NESTS}?includeObject=Object"), &[("accept", accept)], "").await;
        assert!(list.text.contains(expected), "{accept}: {:.400}", list.text);
    }
    assert_status(200, &cluster.delete(&format!("{NESTS}/x")).await);
}

#[tokio::test]
async fn every_verb_rejects_excessive_depth() {
    let cluster = Cluster::start().await;
    create_crd(&cluster, FREEFORM_SCHEMA).await;
    assert_status(201, &cluster.send("POST", NESTS, &[], nest_object("x", "{}")).await);
    let before = cluster.get(NESTS).await.json()["items"].take();
    let version = cluster.get(&format!("{NESTS}/x")).await.version();
    // The first depth exceeds the limit only with its managed fields.
    for depth in [997, 1001, 9_000, 100_000] {
        let spec = nested_maps("1", depth);
        let yaml = format!("---\n{}", nest_object("y", &spec));
        let current = format!(r#""name":"x","resourceVersion":"{version}""#);
        let replacement = nest_object("x", &spec).replace(r#""name":"x""#, &current);
        let put = async |content_type, body: &str| {
            cluster.send("PUT", &format!("{NESTS}/x"), &[("content-type", content_type)], body).await
        };
        let operation = |op: &str| format!(r#"[{{"op":"{op}","path":"/spec","value":{spec}}}]"#);
        for rejected in [
            put("application/json", &replacement).await,
            put("application/yaml", &format!("---\n{replacement}")).await,
            patch(&cluster, "x", JSON_PATCH, &operation("add")).await,
            patch(&cluster, "x", JSON_PATCH, &operation("replace")).await,
            cluster.send("POST", NESTS, &[], nest_object("y", &spec)).await,
            cluster.send("POST", NESTS, &[("content-type", "application/yaml")], &yaml).await,
            patch(&cluster, "y", APPLY, &yaml).await,
            patch(&cluster, "x", APPLY, &nest_object("x", &spec)).await,
            patch(&cluster, "x", MERGE, &nest_object("x", &spec)).await,
        ] {
            assert!([400, 422].contains(&rejected.status), "{depth}: {:.400}", rejected.text);
        }
    }
    assert_eq!(cluster.get(NESTS).await.json()["items"], before);

    // The requests above were rejected only for their depth.
    let shallow = json!([{"op": "replace", "path": "/spec", "value": {"a": 1}}]).to_string();
    assert_status(200, &cluster.put(&format!("{NESTS}/x"), &before[0]).await);
    assert_status(200, &patch(&cluster, "x", JSON_PATCH, &shallow).await);
}

#[tokio::test]
async fn deep_schema_with_a_deep_rule_validates_and_is_published() {
    const LEVELS: usize = 480;
    let cluster = Cluster::start().await;
    let rule = json!({"rule": nested("(", "self > 1", ")", 240), "message": "too small"});
    let leaf = json!({"type": "integer", "x-kubernetes-validations": [rule]}).to_string();
    create_crd(&cluster, &nested(r#"{"type":"object","properties":{"a":"#, &leaf, "}}", LEVELS)).await;
    assert_status(201, &cluster.send("POST", NESTS, &[], nest_object("x", &nested_maps("2", LEVELS))).await);
    let rejected = patch(&cluster, "x", APPLY, &nest_object("x", &nested_maps("1", LEVELS))).await;
    assert!(rejected.message().ends_with("too small"), "{:.400}", rejected.text);
    for (path, accept) in [
        ("/openapi/v3/apis/example.com/v1", "application/json"),
        ("/openapi/v2", "application/com.github.proto-openapi.spec.v2@v1.0+protobuf"),
        (CRDS, "application/vnd.kubernetes.protobuf"),
    ] {
        assert!(cluster.send("GET", path, &[("accept", accept)], "").await.text.contains("too small"), "{path}");
    }
}

#[tokio::test]
async fn pretty_printing_does_not_inflate_deep_wide_objects() {
    let cluster = Cluster::start().await;
    create_crd(&cluster, FREEFORM_SCHEMA).await;
    let wide = json!({"lines": "a\n".repeat(5000), "list": vec![1; 5000]}).to_string();
    let created = cluster.send("POST", NESTS, &[], nest_object("x", &nested_maps(&wide, 200))).await;
    for content_type in ["application/json", "application/yaml"] {
        let fetched = cluster.send("GET", &format!("{NESTS}/x?pretty=true"), &[("accept", content_type)], "").await;
        assert!(fetched.text.len() < 2 * created.text.len(), "{content_type}: {}", fetched.text.len());
        let unchanged =
            cluster.send("PUT", &format!("{NESTS}/x"), &[("content-type", content_type)], &fetched.text).await;
        assert!(unchanged.text == created.text, "{content_type}: {:.400}", unchanged.text);
    }
}

#[tokio::test]
async fn long_and_duplicate_keys_use_little_memory() {
    let cluster = Cluster::start().await;
    create_crd(&cluster, FREEFORM_SCHEMA).await;
    assert_status(201, &cluster.send("POST", NESTS, &[], nest_object("x", "{}")).await);
    let baseline = cluster.peak_memory();
    let fields: Vec<String> = (0..5000).map(|n| format!(r#""{n}":1,"{n}":1"#)).collect();
    let wide = format!(r#"{{"{}":{{{}}}}}"#, "k".repeat(100_000), fields.join(","));
    assert_status(413, &cluster.send("POST", NESTS, &[], nest_object("y", &wide)).await);
    assert_status(413, &patch(&cluster, "x", MERGE, &nest_object("x", &wide)).await);
    assert_status(
        413,
        &patch(&cluster, "x", APPLY, &nest_object("x", &json!({"k".repeat(100_000): vec![1; 5000]}).to_string())).await,
    );

    // The decoded object is small; only its text is large.
    let shadowed = format!(r#"{{"a":{wide},"a":1}}"#);
    assert_status(201, &cluster.send("POST", NESTS, &[], nest_object("y", &shadowed)).await);
    let copies: Vec<String> =
        (0..10).map(|n| format!(r#"{{"op":"copy","from":"/spec","path":"/spec/{n}"}}"#)).collect();
    let invalid_op = r#"{"op":"add","path":"/metadata/labels","value":1}"#;
    let doubling = format!(r#"[{{"op":"add","path":"/spec/a","value":{shadowed}}},{},{invalid_op}]"#, copies.join(","));
    assert_status(422, &patch(&cluster, "x", "application/json-patch+json", &doubling).await);
    assert!(
        cluster.peak_memory() < baseline + 200,
        "peak memory grew from {baseline} MiB to {} MiB",
        cluster.peak_memory()
    );
}
