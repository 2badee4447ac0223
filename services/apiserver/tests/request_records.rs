//! The metrics and audit events of requests.

use serde_json::{Value, json};

use crate::harness::Cluster;

#[tokio::test]
async fn caller_supplied_names_create_no_metric_series() {
    let cluster = Cluster::start().await;
    for path in ["/apis/zebra.example/v1/zebras", "/api/v1/zebras", "/apis/apps/v7zebra/deployments"] {
        assert_eq!(cluster.get(path).await.status, 404, "{path}");
    }
    cluster.send("ZEBRA", "/version", &[], "").await;
    cluster.get("/api/v1/nodes/a/zebra?dryRun=zebra").await;
    cluster.get("/api/v1/nodes").await;
    cluster.send("POST", "/api/v1/nodes", &[], "{}").await;
    let metrics = cluster.get("/metrics").await.text;
    assert!(!metrics.to_lowercase().contains("zebra"), "{metrics}");
    let is_node_request =
        |line: &&str| line.starts_with("apiserver_request_total{") && line.contains("resource=\"nodes\"");
    for labels in [[r#"verb="LIST""#, r#"scope="cluster""#], [r#"verb="POST""#, r#"scope="resource""#]] {
        assert!(
            metrics.lines().filter(is_node_request).any(|line| labels.iter().all(|label| line.contains(label))),
            "{metrics}"
        );
    }
}

#[tokio::test]
async fn rejected_requests_are_counted_and_audited() {
    let dir = tempfile::tempdir().unwrap();
    let audit = dir.path().join("audit");
    let cluster = Cluster::start_with(&[&format!("--audit-log-path={}", audit.display())]).await;
    let unauthenticated = cluster.send("GET", "/api/v1/nodes", &[("authorization", "Bearer wrong")], "").await;
    assert_eq!(unauthenticated.status, 401);
    let unacceptable = cluster.send("GET", "/api/v1/nodes", &[("accept", "application/odd")], "").await;
    assert_eq!(unacceptable.status, 406);
    // An unauthenticated client gets no other error.
    let headers = [("authorization", "Bearer wrong"), ("accept", "application/odd")];
    assert_eq!(cluster.send("GET", "/api/v1/nodes", &headers, "").await.status, 401);

    let metrics = cluster.get("/metrics").await.text;
    for code in ["code=\"401\"", "code=\"406\""] {
        let counted = metrics.lines().any(|line| line.starts_with("apiserver_request_total{") && line.contains(code));
        assert!(counted, "{code}: {metrics}");
    }
    let expected = [(&unauthenticated, 401), (&unacceptable, 406)].map(|(response, code)| {
        let id = response.headers["audit-id"].to_str().unwrap().to_owned();
        (id, code)
    });
    let audited = async || {
        let text = std::fs::read_to_string(&audit).unwrap_or_default();
        let events: Vec<Value> = text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
        let is_audited = |(id, code): &(String, u16)| {
            events.iter().any(|event| event["auditID"] == **id && event["responseStatus"]["code"] == *code)
        };
        expected.iter().all(is_audited).then_some(())
    };
    cluster.wait_for(&format!("{expected:?} in the audit log"), audited).await;
}

#[tokio::test]
async fn impersonation_is_audited_with_both_users() {
    let dir = tempfile::tempdir().unwrap();
    let audit = dir.path().join("audit");
    let cluster = Cluster::start_with(&[&format!("--audit-log-path={}", audit.display())]).await;
    let rejected = cluster.send("GET", "/api/v1/nodes", &[("impersonate-user", "bob"), ("audit-id", "it")], "").await;
    assert_eq!(rejected.status, 403);
    let find_event = async || {
        let text = std::fs::read_to_string(&audit).unwrap_or_default();
        let mut events = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        events.find(|event| event["auditID"] == "it")
    };
    let event = cluster.wait_for("the audit event", find_event).await;
    assert!(event["user"]["groups"].as_array().unwrap().contains(&json!("system:masters")), "{event}");
    assert_eq!(event["impersonatedUser"], json!({"username": "bob", "groups": ["system:authenticated"]}));
    assert_eq!(event["authenticationMetadata"], json!({"impersonationConstraint": "impersonate:user-info"}));
}
