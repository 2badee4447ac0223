//! Priority and fairness, as clients see it.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::harness::{Answer, Cluster};

const LEVELS: &str = "/apis/flowcontrol.apiserver.k8s.io/v1/prioritylevelconfigurations";
const SCHEMAS: &str = "/apis/flowcontrol.apiserver.k8s.io/v1/flowschemas";
/// Waits three seconds for a revision that never arrives.
const SLOW: &str = "/api/v1/namespaces/a/configmaps?resourceVersion=999999999";
const QUICK: &str = "/api/v1/namespaces/a/configmaps";

/// A level with this name, and a schema that assigns these users' requests to it, with one flow per user.
async fn level(cluster: &Cluster, name: &str, response: &Value, users: &[&str]) -> (String, String) {
    let limited = json!({"nominalConcurrencyShares": 1, "borrowingLimitPercent": 0, "limitResponse": response});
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
    let uid = |answer: &Answer| answer.json()["metadata"]["uid"].as_str().unwrap().to_owned();
    (uid(&level), uid(&schema))
}

/// The level and schema that a user's request matched.
async fn seen(cluster: &Cluster, user: &str) -> (String, String) {
    let answer = cluster.send("GET", "/version", &[("impersonate-user", user)], "").await;
    let header = |name: &str| answer.headers[name].to_str().unwrap().to_owned();
    (header("x-kubernetes-pf-prioritylevel-uid"), header("x-kubernetes-pf-flowschema-uid"))
}

/// A schema's Dangling condition.
async fn dangling(cluster: &Cluster, schema: &str) -> Option<(String, String)> {
    let schema = cluster.get(&format!("{SCHEMAS}/{schema}")).await.json();
    let conditions = schema["status"]["conditions"].as_array()?;
    let condition = conditions.iter().find(|condition| condition["type"] == "Dangling")?;
    Some((condition["status"].as_str()?.to_owned(), condition["reason"].as_str()?.to_owned()))
}

/// Lets all users read the ConfigMaps of a namespace.
async fn open(cluster: &Cluster) {
    cluster.namespace("a").await;
    let rbac = "/apis/rbac.authorization.k8s.io/v1/namespaces/a";
    let role = json!({"metadata": {"name": "r"}, "rules": [{"apiGroups": [""], "resources": ["configmaps"], "verbs": ["list"]}]});
    assert_eq!(cluster.post(&format!("{rbac}/roles"), &role).await.status, 201);
    let everybody = json!({"kind": "Group", "name": "system:authenticated", "apiGroup": "rbac.authorization.k8s.io"});
    let role = json!({"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "r"});
    let binding = json!({"metadata": {"name": "r"}, "roleRef": role, "subjects": [everybody]});
    assert_eq!(cluster.post(&format!("{rbac}/rolebindings"), &binding).await.status, 201);
    let may = async || (read(cluster, "somebody", QUICK).await.status == 200).then_some(());
    cluster.found("that everybody may read", may).await;
}

async fn read(cluster: &Cluster, user: &str, path: &str) -> Answer {
    cluster.send("GET", path, &[("impersonate-user", user)], "").await
}

/// A metric of a level.
async fn figure(cluster: &Cluster, name: &str, level: &str) -> Option<f64> {
    let page = cluster.get("/metrics").await.text;
    let level = format!("priority_level=\"{level}\"");
    let name = format!("apiserver_flowcontrol_{name}{{");
    let line = page.lines().find(|line| line.starts_with(&name) && line.contains(&level))?;
    line.rsplit(' ').next()?.parse().ok()
}

#[tokio::test]
async fn requests_are_of_the_level_that_a_schema_names() {
    let cluster = Cluster::start().await;
    let uids = level(&cluster, "e2e", &json!({"type": "Reject"}), &["noxu"]).await;
    let told = async || dangling(&cluster, "e2e").await.filter(|(status, _)| status == "False");
    assert_eq!(cluster.found("the schema's level", told).await.1, "Found");
    // One of 246 shares of 600 seats.
    assert_eq!(figure(&cluster, "nominal_limit_seats", "e2e").await, Some(3.0));
    assert_eq!(seen(&cluster, "noxu").await, uids);
    let other = seen(&cluster, "foo").await;
    assert!(other != uids && !other.0.is_empty() && !other.1.is_empty(), "{other:?}");

    assert_eq!(cluster.delete(&format!("{LEVELS}/e2e")).await.status, 200);
    let told = async || dangling(&cluster, "e2e").await.filter(|(status, _)| status == "True");
    assert_eq!(cluster.found("that the level is gone", told).await.1, "NotFound");
    assert_eq!(seen(&cluster, "noxu").await, other);
}

#[tokio::test]
async fn who_floods_does_not_hold_up_others() {
    const FLOOD: usize = 30;
    let cluster = Arc::new(Cluster::start().await);
    open(&cluster).await;
    // Three seats. Each user gets two of many queues.
    let queuing = json!({"queues": 512, "handSize": 2, "queueLengthLimit": 50});
    let uids = level(&cluster, "tight", &json!({"type": "Queue", "queuing": queuing}), &["flood", "quiet"]).await;
    let settled = async || (seen(&cluster, "quiet").await == uids).then_some(());
    cluster.found("the level", settled).await;
    let answered = Arc::new(AtomicUsize::new(0));
    let mut flood = JoinSet::new();
    for _ in 0..FLOOD {
        let (cluster, answered) = (cluster.clone(), answered.clone());
        flood.spawn(async move {
            read(&cluster, "flood", SLOW).await;
            answered.fetch_add(1, Ordering::SeqCst);
        });
    }
    let waiting = async || {
        let waiting = figure(&cluster, "current_inqueue_requests", "tight").await?;
        (waiting > 20.0).then_some(())
    };
    cluster.found("a flood", waiting).await;
    let quiet = read(&cluster, "quiet", QUICK).await;
    assert_eq!(quiet.status, 200, "{}", quiet.text);
    // In FIFO order it would have been served after all of them.
    let before = answered.load(Ordering::SeqCst);
    assert!(before <= FLOOD / 3, "{before} of {FLOOD} were answered before it");
    let page = "/debug/api_priority_and_fairness/dump_requests";
    let told = cluster.get(page).await.text;
    let waits = told.lines().filter(|line| line.starts_with("tight,") && line.contains("flood,")).count();
    assert!(waits > FLOOD / 3, "{told}");
    assert_eq!(read(&cluster, "quiet", page).await.status, 403);

    // Clients that disconnect release their places.
    flood.shutdown().await;
    for figure_name in ["current_inqueue_requests", "current_executing_seats"] {
        let none = async || figure(&cluster, figure_name, "tight").await.filter(|count| *count == 0.0);
        cluster.found(figure_name, none).await;
    }
    assert_eq!(read(&cluster, "flood", QUICK).await.status, 200);
}

#[tokio::test]
async fn without_fairness_those_that_are_too_many_are_refused() {
    let flags = ["--enable-priority-and-fairness=false", "--max-requests-inflight=1"];
    let cluster = Arc::new(Cluster::start_with(&flags).await);
    open(&cluster).await;
    let slow = tokio::spawn({
        let cluster = cluster.clone();
        // If bob holds the seat at that moment, alice is rejected instead.
        async move {
            loop {
                let status = read(&cluster, "alice", SLOW).await.status;
                if status != 429 {
                    return status;
                }
            }
        }
    });
    let refused = async || Some(read(&cluster, "bob", QUICK).await).filter(|answer| answer.status == 429);
    let refused = cluster.found("a refusal", refused).await;
    assert_eq!(refused.text, "Too many requests, please try again later.\n");
    assert_eq!(refused.headers["retry-after"], "1");
    assert_eq!(refused.headers["content-type"], "text/plain; charset=utf-8");
    assert!(!refused.headers.contains_key("x-kubernetes-pf-flowschema-uid"));
    // Cluster administrators are always served.
    assert_eq!(cluster.get(QUICK).await.status, 200);
    assert_eq!(slow.await.unwrap(), 504);
    assert_eq!(read(&cluster, "bob", QUICK).await.status, 200);
}
