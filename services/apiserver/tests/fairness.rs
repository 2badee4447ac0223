//! Priority and fairness, as clients see it.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::harness::{Cluster, TestResponse};

const LEVELS: &str = "/apis/flowcontrol.apiserver.k8s.io/v1/prioritylevelconfigurations";
const SCHEMAS: &str = "/apis/flowcontrol.apiserver.k8s.io/v1/flowschemas";
/// Waits three seconds for a revision that never arrives.
const SLOW_PATH: &str = "/api/v1/namespaces/a/configmaps?resourceVersion=999999999";
const FAST_PATH: &str = "/api/v1/namespaces/a/configmaps";

/// Creates a priority level with this name, and a schema that assigns these users' requests to it, with one flow per
/// user. Returns their UIDs.
async fn create_level(cluster: &Cluster, name: &str, limit_response: &Value, users: &[&str]) -> (String, String) {
    let limited = json!({"nominalConcurrencyShares": 1, "borrowingLimitPercent": 0, "limitResponse": limit_response});
    let level = json!({"metadata": {"name": name}, "spec": {"type": "Limited", "limited": limited}});
    let level = cluster.post(LEVELS, &level).await;
    assert_eq!(level.status, 201, "{}", level.text);
    let subjects: Vec<Value> = users.iter().map(|user| json!({"kind": "User", "user": {"name": user}})).collect();
    let rule = json!({
        "subjects": subjects,
        "resourceRules": [{"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"], "namespaces": ["*"]}],
        "nonResourceRules": [{"verbs": ["*"], "nonResourceURLs": ["*"]}],
    });
    let spec = json!({
        "priorityLevelConfiguration": {"name": name},
        "matchingPrecedence": 1000,
        "distinguisherMethod": {"type": "ByUser"},
        "rules": [rule],
    });
    let schema = cluster.post(SCHEMAS, &json!({"metadata": {"name": name}, "spec": spec})).await;
    assert_eq!(schema.status, 201, "{}", schema.text);
    let uid = |response: &TestResponse| response.json()["metadata"]["uid"].as_str().unwrap().to_owned();
    (uid(&level), uid(&schema))
}

/// The level and schema that a user's request matched.
async fn matched_uids(cluster: &Cluster, user: &str) -> (String, String) {
    let response = cluster.send("GET", "/version", &[("impersonate-user", user)], "").await;
    let header = |name: &str| response.headers[name].to_str().unwrap().to_owned();
    (header("x-kubernetes-pf-prioritylevel-uid"), header("x-kubernetes-pf-flowschema-uid"))
}

/// A schema's Dangling condition.
async fn dangling_condition(cluster: &Cluster, schema: &str) -> Option<(String, String)> {
    let schema = cluster.get(&format!("{SCHEMAS}/{schema}")).await.json();
    let conditions = schema["status"]["conditions"].as_array()?;
    let condition = conditions.iter().find(|condition| condition["type"] == "Dangling")?;
    Some((condition["status"].as_str()?.to_owned(), condition["reason"].as_str()?.to_owned()))
}

/// Lets all users read the ConfigMaps of a namespace.
async fn allow_reads(cluster: &Cluster) {
    cluster.namespace("a").await;
    let rbac = "/apis/rbac.authorization.k8s.io/v1/namespaces/a";
    let role = json!({"metadata": {"name": "r"}, "rules": [{"apiGroups": [""], "resources": ["configmaps"], "verbs": ["list"]}]});
    assert_eq!(cluster.post(&format!("{rbac}/roles"), &role).await.status, 201);
    let all_users = json!({"kind": "Group", "name": "system:authenticated", "apiGroup": "rbac.authorization.k8s.io"});
    let role = json!({"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "r"});
    let binding = json!({"metadata": {"name": "r"}, "roleRef": role, "subjects": [all_users]});
    assert_eq!(cluster.post(&format!("{rbac}/rolebindings"), &binding).await.status, 201);
    let is_allowed = async || (read(cluster, "somebody", FAST_PATH).await.status == 200).then_some(());
    cluster.wait_for("read access for all users", is_allowed).await;
}

async fn read(cluster: &Cluster, user: &str, path: &str) -> TestResponse {
    cluster.send("GET", path, &[("impersonate-user", user)], "").await
}

/// A metric of a level.
async fn metric(cluster: &Cluster, name: &str, level: &str) -> Option<f64> {
    let metrics = cluster.get("/metrics").await.text;
    let level = format!("priority_level=\"{level}\"");
    let name = format!("apiserver_flowcontrol_{name}{{");
    let line = metrics.lines().find(|line| line.starts_with(&name) && line.contains(&level))?;
    line.rsplit(' ').next()?.parse().ok()
}

#[tokio::test]
async fn flow_schema_assigns_the_priority_level() {
    let cluster = Cluster::start().await;
    let uids = create_level(&cluster, "e2e", &json!({"type": "Reject"}), &["noxu"]).await;
    let poll = async || dangling_condition(&cluster, "e2e").await.filter(|(status, _)| status == "False");
    assert_eq!(cluster.wait_for("the schema's level", poll).await.1, "Found");
    // One of 246 shares of 600 seats.
    assert_eq!(metric(&cluster, "nominal_limit_seats", "e2e").await, Some(3.0));
    assert_eq!(matched_uids(&cluster, "noxu").await, uids);
    let other = matched_uids(&cluster, "foo").await;
    assert!(other != uids && !other.0.is_empty() && !other.1.is_empty(), "{other:?}");

    assert_eq!(cluster.delete(&format!("{LEVELS}/e2e")).await.status, 200);
    let poll = async || dangling_condition(&cluster, "e2e").await.filter(|(status, _)| status == "True");
    assert_eq!(cluster.wait_for("the level's deletion", poll).await.1, "NotFound");
    assert_eq!(matched_uids(&cluster, "noxu").await, other);
}

#[tokio::test]
async fn flooding_client_does_not_starve_others() {
    const FLOOD_REQUESTS: usize = 30;
    let cluster = Arc::new(Cluster::start().await);
    allow_reads(&cluster).await;
    // Three seats. Each user gets two of many queues.
    let queuing = json!({"queues": 512, "handSize": 2, "queueLengthLimit": 50});
    let uids =
        create_level(&cluster, "tight", &json!({"type": "Queue", "queuing": queuing}), &["flood", "quiet"]).await;
    let is_classified = async || (matched_uids(&cluster, "quiet").await == uids).then_some(());
    cluster.wait_for("the level", is_classified).await;
    let completed = Arc::new(AtomicUsize::new(0));
    let mut flood = JoinSet::new();
    for _ in 0..FLOOD_REQUESTS {
        let (cluster, completed) = (cluster.clone(), completed.clone());
        flood.spawn(async move {
            read(&cluster, "flood", SLOW_PATH).await;
            completed.fetch_add(1, Ordering::SeqCst);
        });
    }
    let is_flooded = async || {
        let queued = metric(&cluster, "current_inqueue_requests", "tight").await?;
        (queued > 20.0).then_some(())
    };
    cluster.wait_for("a flood", is_flooded).await;
    let quiet = read(&cluster, "quiet", FAST_PATH).await;
    assert_eq!(quiet.status, 200, "{}", quiet.text);
    // In FIFO order it would have been served after all of them.
    let completed_before = completed.load(Ordering::SeqCst);
    assert!(completed_before <= FLOOD_REQUESTS / 3, "{completed_before} of {FLOOD_REQUESTS} completed before it");
    let dump_path = "/debug/api_priority_and_fairness/dump_requests";
    let dump = cluster.get(dump_path).await.text;
    let queued = dump.lines().filter(|line| line.starts_with("tight,") && line.contains("flood,")).count();
    assert!(queued > FLOOD_REQUESTS / 3, "{dump}");
    assert_eq!(read(&cluster, "quiet", dump_path).await.status, 403);

    // Clients that disconnect release their seats and leave the queue.
    flood.shutdown().await;
    for metric_name in ["current_inqueue_requests", "current_executing_seats"] {
        let is_zero = async || metric(&cluster, metric_name, "tight").await.filter(|count| *count == 0.0);
        cluster.wait_for(metric_name, is_zero).await;
    }
    assert_eq!(read(&cluster, "flood", FAST_PATH).await.status, 200);
}

#[tokio::test]
async fn without_fairness_excess_requests_are_rejected() {
    let flags = ["--enable-priority-and-fairness=false", "--max-requests-inflight=1"];
    let cluster = Arc::new(Cluster::start_with(&flags).await);
    allow_reads(&cluster).await;
    let slow = tokio::spawn({
        let cluster = cluster.clone();
        // If bob holds the seat at that moment, alice is rejected instead.
        async move {
            loop {
                let status = read(&cluster, "alice", SLOW_PATH).await.status;
                if status != 429 {
                    return status;
                }
            }
        }
    });
    let rejected = async || Some(read(&cluster, "bob", FAST_PATH).await).filter(|response| response.status == 429);
    let rejected = cluster.wait_for("a rejection", rejected).await;
    assert_eq!(rejected.text, "Too many requests, please try again later.\n");
    assert_eq!(rejected.headers["retry-after"], "1");
    assert_eq!(rejected.headers["content-type"], "text/plain; charset=utf-8");
    assert!(!rejected.headers.contains_key("x-kubernetes-pf-flowschema-uid"));
    // Cluster administrators are always served.
    assert_eq!(cluster.get(FAST_PATH).await.status, 200);
    assert_eq!(slow.await.unwrap(), 504);
    assert_eq!(read(&cluster, "bob", FAST_PATH).await.status, 200);
}

#[tokio::test]
async fn unused_queues_take_no_memory() {
    let cluster = Cluster::start().await;
    let baseline = cluster.peak_memory();
    let queuing = json!({"type": "Queue", "queuing": {"queues": 10_000_000, "handSize": 1, "queueLengthLimit": 1}});
    let uids = create_level(&cluster, "wide", &queuing, &["ann"]).await;
    cluster.wait_for("the level is used", async || (matched_uids(&cluster, "ann").await == uids).then_some(())).await;
    assert!(cluster.get("/debug/api_priority_and_fairness/dump_queues").await.text.contains("wide"));
    assert!(cluster.peak_memory() < baseline + 100, "from {baseline} MiB to {} MiB", cluster.peak_memory());
}
