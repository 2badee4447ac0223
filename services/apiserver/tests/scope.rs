//! A request returns only what was authorized: no other name, and nothing outside the namespace.

use futures::StreamExt as _;
use serde_json::json;
use tonic::Code;
use trireme_proto::resources::v1::Request;

use crate::guards::{grant, retry_until};
use crate::harness::Cluster;

const ALICE: [(&str, &str); 1] = [("impersonate-user", "alice")];

fn request(verb: &str, resource: &str, namespace: &str, name: &str) -> Request {
    let [verb, version, resource, namespace, name] = [verb, "v1", resource, namespace, name].map(str::to_owned);
    Request { verb, version, resource, namespace, name, ..Request::default() }
}

#[tokio::test]
async fn permission_for_one_name_covers_no_other() {
    let cluster = Cluster::start().await;
    let maps = cluster.namespace("a").await;
    grant(&cluster, "", json!({"apiGroups": ["*"], "resources": ["*"], "verbs": ["*"], "resourceNames": ["x"]})).await;
    let apply_headers = [ALICE[0], ("content-type", "application/apply-patch+yaml")];
    let other = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "y"}}).to_string();
    assert_eq!(cluster.send("PATCH", &format!("{maps}/x?fieldManager=m"), &apply_headers, &other).await.status, 400);
    for name in ["x", "y"] {
        assert_eq!(cluster.post(&maps, &json!({"metadata": {"name": name}})).await.status, 201);
    }
    for (method, path, code) in [
        ("GET", "/api/v1/watch/configmaps/x", 404),
        ("GET", "/api/v1/watch/namespaces/a/configmaps/x?fieldSelector=metadata.name%3Dy", 400),
        ("POST", "/apis/authentication.k8s.io/v1/tokenreviews/x", 405),
    ] {
        assert_eq!(cluster.open(method, path, &ALICE, "").await.unwrap().status(), code, "{path}");
    }

    let mut grpc = cluster.grpc_client("user-alice").await;
    let mut chunks = grpc.list(request("list", "configmaps", "", "x")).await.unwrap().into_inner();
    assert_eq!(chunks.next().await.unwrap().unwrap().items.len(), 1);
    let options = json!({"fieldSelector": "metadata.name=x"}).to_string().into();
    for (forbidden, code) in [
        (Request { options, ..request("deletecollection", "configmaps", "a", "") }, Code::PermissionDenied),
        (request("deletecollection", "configmaps", "a", "x"), Code::Unimplemented),
        (request("get", "configmaps", "", "a/x"), Code::InvalidArgument),
    ] {
        assert_eq!(grpc.r#do(forbidden).await.unwrap_err().code(), code);
    }
}

#[tokio::test]
async fn namespaced_permission_covers_nothing_outside() {
    let cluster = Cluster::start().await;
    cluster.namespace("a").await;
    cluster.namespace("b").await;
    let version =
        json!({"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object"}}});
    let names = json!({"plural": "namespaces", "kind": "Space"});
    let spec = json!({"group": "example.com", "scope": "Cluster", "names": names, "versions": [version]});
    let crd = json!({"metadata": {"name": "namespaces.example.com"}, "spec": spec});
    cluster.post("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", &crd).await;
    retry_until("served", async || cluster.get("/apis/example.com/v1/namespaces").await, |list| list.status == 200)
        .await;
    grant(&cluster, "a", json!({"apiGroups": ["*"], "resources": ["*"], "verbs": ["*"]})).await;

    assert_eq!(cluster.send("GET", "/api/v1/namespaces/a", &ALICE, "").await.status, 200);
    let not_found = cluster.get("/api/v1/namespaces/a/nodes").await;
    for (method, path) in [
        ("GET", "/api/v1/namespaces/a/namespaces"),
        ("DELETE", "/api/v1/namespaces/a/namespaces/b"),
        ("GET", "/api/v1/namespaces/a/nodes/n/proxy/pods"),
    ] {
        let rejected = cluster.send(method, path, &ALICE, "").await;
        assert_eq!((rejected.status, &rejected.text), (404, &not_found.text), "{path}");
    }
    assert_eq!(cluster.send("GET", "/apis/example.com/v1/namespaces/a/namespaces", &ALICE, "").await.status, 404);
    let rejected =
        cluster.grpc_client("user-alice").await.r#do(request("list", "namespaces", "a", "")).await.unwrap_err();
    assert_eq!(rejected.code(), Code::NotFound);
}
