//! Authorization of writes to ResourceClaims. The messages are those of upstream's `pkg/registry/resource/utils.go`.

use serde_json::{Value, json};

use crate::guards::grant;
use crate::harness::{Cluster, TestResponse};

const CLAIMS: &str = "/apis/resource.k8s.io/v1/namespaces/a/resourceclaims";
const ADMIN_ACCESS_FORBIDDEN: &str = "adminAccess: Forbidden: admin access to devices requires the \
                        `resource.kubernetes.io/admin-access: true` label on the containing namespace";

fn claim(admin: bool) -> Value {
    let request = json!({"name": "r", "exactly": {"deviceClassName": "c", "adminAccess": admin}});
    json!({"metadata": {"name": "x"}, "spec": {"devices": {"requests": [request]}}})
}

fn allocated_status(admin: bool) -> Value {
    let result = json!({"request": "r", "driver": "d.example.com", "pool": "p", "device": "d", "adminAccess": admin});
    let terms = json!([{"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["n"]}]}]);
    json!({"allocation": {"devices": {"results": [result]}, "nodeSelector": {"nodeSelectorTerms": terms}}})
}

#[track_caller]
fn assert_rejected(response: &TestResponse, reason: &str) {
    assert!(response.status == 422 && response.message().contains(reason), "{}", response.text);
}

#[tokio::test]
async fn admin_access_requires_a_labeled_namespace() {
    let cluster = Cluster::start().await;
    cluster.namespace("a").await;
    let reason = format!("invalid: spec.devices.requests[0].{ADMIN_ACCESS_FORBIDDEN}");
    assert_rejected(&cluster.post(CLAIMS, &claim(true)).await, &reason);
    let template = json!({"metadata": {"name": "x"}, "spec": {"spec": claim(true)["spec"]}});
    assert_rejected(
        &cluster.post("/apis/resource.k8s.io/v1/namespaces/a/resourceclaimtemplates", &template).await,
        &reason,
    );
    let labels = json!({"resource.kubernetes.io/admin-access": "true"});
    cluster.merge_patch("/api/v1/namespaces/a", &json!({"metadata": {"labels": labels}})).await;
    assert_eq!(cluster.post(CLAIMS, &claim(true)).await.status, 201);
}

#[tokio::test]
async fn status_fields_need_separate_permissions() {
    let cluster = Cluster::start().await;
    cluster.namespace("a").await;
    assert_eq!(cluster.post(CLAIMS, &claim(false)).await.status, 201);
    let allow = async |namespace: &str, verb: &str, resource: &str| {
        let rule = json!({"apiGroups": ["resource.k8s.io"], "resources": [resource], "verbs": [verb]});
        grant(&cluster, namespace, rule).await;
    };
    let patch = async |node: &str, status: Value| {
        let headers = [
            ("impersonate-user", "system:serviceaccount:a:driver"),
            ("impersonate-extra-authentication.kubernetes.io%2fnode-name", node),
            ("content-type", "application/merge-patch+json"),
        ];
        cluster.send("PATCH", &format!("{CLAIMS}/x/status"), &headers, &json!({"status": status}).to_string()).await
    };
    allow("a", "patch", "*").await;
    let reason = r#"requires resource="resourceclaims/binding", verb="patch" permission: resourceclaims.resource.k8s.io is forbidden"#;
    assert_rejected(&patch("n", allocated_status(false)).await, reason);
    allow("", "patch", "resourceclaims/binding").await;
    assert_rejected(
        &patch("n", allocated_status(true)).await,
        &format!("status.allocation.devices.results[0].{ADMIN_ACCESS_FORBIDDEN}"),
    );
    assert_eq!(patch("n", allocated_status(false)).await.status, 200);

    let devices = || json!({"devices": [{"driver": "d.example.com", "pool": "p", "device": "d"}]});
    assert_rejected(&patch("n", devices()).await, r#"verb="[associated-node:patch arbitrary-node:patch]" permission"#);
    allow("a", "associated-node:patch", "resourceclaims/driver").await;
    let reason =
        r#"verb="[arbitrary-node:patch]" permission: resourceclaims.resource.k8s.io "d.example.com" is forbidden"#;
    assert_rejected(&patch("m", devices()).await, reason);
    assert_eq!(patch("n", devices()).await.status, 200);
    assert_rejected(&patch("m", json!({"devices": null})).await, reason);
    assert_eq!(patch("m", json!({"allocation": null, "devices": null})).await.status, 200);
}
