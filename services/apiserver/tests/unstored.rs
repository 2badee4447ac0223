//! Admission of objects that are created but never stored.

use serde_json::{Value, json};

use crate::harness::Cluster;
use crate::hook::{Hook, patch_response};

#[tokio::test]
async fn reviews_pass_through_admission() {
    let cluster = Cluster::start_with(&["--enable-admission-plugins=AlwaysDeny"]).await;
    let access = json!({"spec": {"user": "a", "resourceAttributes": {"verb": "get", "resource": "pods"}}});
    let token = json!({"spec": {"token": "t"}});
    for (group, resource, review) in
        [("authorization.k8s.io", "subjectaccessreviews", access), ("authentication.k8s.io", "tokenreviews", token)]
    {
        let rejected = cluster.post(&format!("/apis/{group}/v1/{resource}"), &review).await;
        let reason =
            format!("{resource}.{group} \"Unknown\" is forbidden: admission control is denying all modifications");
        assert_eq!((rejected.status, rejected.message()), (403, reason));
    }
}

/// In the order of upstream's handlers: mutation, body validation, then validating admission.
#[tokio::test]
async fn body_is_validated_after_mutating_webhooks() {
    let cluster = Cluster::start().await;
    cluster.namespace("a").await;
    let account = cluster.post("/api/v1/namespaces/a/serviceaccounts", &json!({"metadata": {"name": "default"}})).await;
    let pod = json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    let created = cluster.post("/api/v1/namespaces/a/pods", &pod).await;
    assert_eq!(created.status, 201, "{}", created.text);
    let hook = Hook::start(|path, _| match path.split('?').next() {
        Some("/change") => patch_response(&json!([{"op": "add", "path": "/target/name", "value": "n1"}])),
        _ => Some(json!({"allowed": true})),
    })
    .await;
    let subresources = ["pods/binding", "serviceaccounts/token", "pods/eviction"];
    for (phase, path, resources) in
        [("mutating", "/change", &subresources[..1]), ("validating", "/judge", &subresources[..])]
    {
        let rule = json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": resources});
        let webhook = json!({
            "name": "all.example.com", "clientConfig": hook.url_config(path), "rules": [rule], "sideEffects": "None",
            "admissionReviewVersions": ["v1"],
        });
        let path = format!("/apis/admissionregistration.k8s.io/v1/{phase}webhookconfigurations");
        let created = cluster.post(&path, &json!({"metadata": {"name": "all"}, "webhooks": [webhook]})).await;
        assert_eq!(created.status, 201, "{}", created.text);
    }
    for (path, body) in [
        ("pods/p/binding", json!({"metadata": {"name": "p"}, "target": {"kind": "Node"}})),
        ("serviceaccounts/default/token", json!({"spec": {}})),
        ("pods/p/eviction", json!({"metadata": {"name": "p"}})),
    ] {
        let created = cluster.post(&format!("/api/v1/namespaces/a/{path}"), &body).await;
        assert_eq!(created.status, 201, "{path}: {}", created.text);
    }
    let objects: Vec<Value> = hook.requests("/judge").iter().map(|request| request["object"].clone()).collect();
    let [binding, token, eviction] = &objects[..] else { panic!("{objects:?}") };
    assert_eq!(binding["target"]["name"], "n1");
    assert_eq!(token["metadata"]["uid"], account.json()["metadata"]["uid"]);
    assert_eq!(eviction["metadata"]["name"], "p");
}

#[tokio::test]
async fn component_statuses_follow_the_store_and_the_leases() {
    let cluster = Cluster::start().await;
    let health = |status: &Value| status["conditions"][0]["status"].as_str().unwrap().to_owned();
    let list = cluster.get("/api/v1/componentstatuses").await.json();
    let statuses: Vec<_> =
        list["items"].as_array().unwrap().iter().map(|s| format!("{} {}", s["metadata"]["name"], health(s))).collect();
    assert_eq!(statuses, [r#""controller-manager" False"#, r#""scheduler" False"#, r#""etcd-0" True"#]);

    let renewed = trireme_machinery::time::format_micro(jiff::Timestamp::now());
    let spec = json!({"holderIdentity": "a", "leaseDurationSeconds": 600, "renewTime": renewed});
    let labels = json!({"trireme.dev/claims": "trireme-scheduler-0"});
    let lease = json!({"metadata": {"name": "trireme-worker-a", "labels": labels}, "spec": spec});
    let leases = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";
    cluster
        .wait_for("the Lease is created", async || (cluster.post(leases, &lease).await.status == 201).then_some(()))
        .await;
    let scheduler = async || health(&cluster.get("/api/v1/componentstatuses/scheduler").await.json());
    cluster.wait_for("the scheduler is healthy", async || (scheduler().await == "True").then_some(())).await;

    let selected = cluster.get("/api/v1/componentstatuses?fieldSelector=metadata.name%3Detcd-0").await.json();
    assert_eq!(selected["items"].as_array().unwrap().len(), 1);
    assert_eq!(cluster.get("/api/v1/componentstatuses/none").await.status, 404);
}
