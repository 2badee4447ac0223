//! Authorization: the authorizers in `--authorization-config`, and RBAC escalation prevention.

use serde_json::{Value, json};

use crate::harness::Cluster;
use crate::hook::Hook;

fn file(authorizers: &Value) -> String {
    let version = "apiserver.config.k8s.io/v1";
    json!({"apiVersion": version, "kind": "AuthorizationConfiguration", "authorizers": authorizers}).to_string()
}

#[tokio::test]
async fn webhook_joins_the_configured_chain() {
    let mut cluster = Cluster::new();
    let hook = Hook::start(|_, review| {
        let verb = &review["spec"]["resourceAttributes"]["verb"];
        Some(json!({"status": {"allowed": verb == "list", "denied": verb == "delete", "reason": "so it is"}}))
    })
    .await;
    let path = |name: &str| cluster.dir.path().join(name);
    let (kubeconfig, configuration) = (path("judge.kubeconfig"), path("authorization.yaml"));
    std::fs::write(&kubeconfig, hook.kubeconfig("/judge").to_string()).unwrap();
    let webhook = json!({
        "timeout": "10s", "subjectAccessReviewVersion": "v1", "failurePolicy": "Deny",
        "connectionInfo": {"type": "KubeConfigFile", "kubeConfigFile": kubeconfig},
        "matchConditionSubjectAccessReviewVersion": "v1",
        "matchConditions": [{"expression": "request.user == 'alice'"}],
    });
    let (node, rbac) = (json!({"type": "Node", "name": "node"}), json!({"type": "RBAC", "name": "rbac"}));
    let validator = json!({"type": "Webhook", "name": "judge", "webhook": webhook});
    std::fs::write(&configuration, file(&json!([node, validator, rbac]))).unwrap();
    cluster.start_store();
    cluster.start_api(&[&format!("--authorization-config={}", configuration.display())]);
    cluster.ready().await;
    let maps = cluster.namespace("a").await;

    let request = async |user: &str, method: &str, path: &str| {
        let response = cluster.send(method, path, &[("impersonate-user", user)], "").await;
        (response.status, response.message())
    };
    assert_eq!(request("alice", "GET", &maps).await.0, 200);
    let one = format!("{maps}/x");
    let rejected = |user: &str, verb: &str, reason: &str| {
        let what = format!("resource \"configmaps\" in API group \"\" in the namespace \"a\"{reason}");
        (403, format!("configmaps \"x\" is forbidden: User \"{user}\" cannot {verb} {what}"))
    };
    assert_eq!(request("alice", "DELETE", &one).await, rejected("alice", "delete", ": so it is"));
    assert_eq!(request("alice", "GET", &one).await, rejected("alice", "get", ": judge: so it is"));
    assert_eq!(request("bob", "GET", &one).await, rejected("bob", "get", ""));
    let reviews = hook.reviews("/judge");
    assert!(reviews.iter().all(|review| review["spec"]["user"] == "alice"), "{reviews:?}");
    let requested = json!({"namespace": "a", "verb": "list", "version": "v1", "resource": "configmaps"});
    assert_eq!(reviews[0]["spec"]["resourceAttributes"], requested);
    // The webhook's decision also applies to access reviews.
    let query = json!({"user": "alice", "groups": ["system:authenticated"], "resourceAttributes": requested});
    let review = cluster.post("/apis/authorization.k8s.io/v1/subjectaccessreviews", &json!({"spec": query})).await;
    assert_eq!(review.json()["status"], json!({"allowed": true, "reason": "so it is"}));
    assert_eq!(hook.reviews("/judge").len(), reviews.len());

    let all = json!({"type": "AlwaysAllow", "name": "alwaysallow"});
    std::fs::write(&configuration, file(&json!([node, rbac, all]))).unwrap();
    let may = async || (request("bob", "GET", &maps).await.0 == 200).then_some(());
    cluster.wait_for("the new authorizers", may).await;
}

/// A fail-open webhook times out at the deadline, which the client chooses. Upstream ends the request at that point.
#[tokio::test]
async fn slow_authorizer_does_not_outlast_the_deadline() {
    let mut cluster = Cluster::new();
    let hook = Hook::start(|_, _| None).await;
    let path = |name: &str| cluster.dir.path().join(name);
    let (kubeconfig, configuration) = (path("judge.kubeconfig"), path("authorization.yaml"));
    std::fs::write(&kubeconfig, hook.kubeconfig("/judge").to_string()).unwrap();
    let webhook = json!({
        "timeout": "30s", "subjectAccessReviewVersion": "v1", "failurePolicy": "NoOpinion",
        "connectionInfo": {"type": "KubeConfigFile", "kubeConfigFile": kubeconfig},
        "matchConditionSubjectAccessReviewVersion": "v1",
        "matchConditions": [{"expression": "request.user == 'alice'"}],
    });
    let validator = json!({"type": "Webhook", "name": "judge", "webhook": webhook});
    let all = json!({"type": "AlwaysAllow", "name": "alwaysallow"});
    std::fs::write(&configuration, file(&json!([validator, all]))).unwrap();
    cluster.start_store();
    cluster.start_api(&[&format!("--authorization-config={}", configuration.display())]);
    cluster.ready().await;
    let request =
        async |user: &str| cluster.send("GET", "/version?timeout=1s", &[("impersonate-user", user)], "").await;
    assert_eq!(request("bob").await.status, 200);
    let early = request("alice").await;
    assert_eq!(early.status, 504, "{}", early.text);
    assert!(!hook.reviews("/judge").is_empty());
}

#[tokio::test]
async fn invalid_file_fails_startup() {
    let mut cluster = Cluster::new();
    let configuration = cluster.dir.path().join("authorization.yaml");
    std::fs::write(&configuration, file(&json!([]))).unwrap();
    cluster.start_api(&[&format!("--authorization-config={}", configuration.display())]);
    let (in_order, log) = cluster.wait_for_exit();
    assert!(!in_order && log.contains("at least one authorization mode must be defined"), "{log}");
}

/// As in kube-apiserver 1.37.2: a Role may not name URLs at all, but only a user who holds those permissions gets that
/// error.
#[tokio::test]
async fn escalation_is_rejected_before_validation() {
    let cluster = Cluster::start().await;
    cluster.grant("alice", &json!({"apiGroups": ["*"], "resources": ["roles"], "verbs": ["create"]})).await;
    for (rule, status) in [
        (json!({"nonResourceURLs": ["/a"], "verbs": ["put"]}), 403),
        (json!({"nonResourceURLs": ["/version"], "verbs": ["get"]}), 422),
        (json!({"apiGroups": [""], "resources": ["secrets"], "verbs": ["get"]}), 403),
        (json!({"apiGroups": [""], "resources": ["roles"], "verbs": ["create"]}), 201),
    ] {
        let roles = "/apis/rbac.authorization.k8s.io/v1/namespaces/default/roles";
        let role = json!({"metadata": {"name": "r"}, "rules": [rule]}).to_string();
        let response = cluster.send("POST", roles, &[("impersonate-user", "alice")], role).await;
        assert_eq!(response.status, status, "{}", response.text);
    }
}
