//! The audit events that `--audit-policy-file` selects.

use std::path::Path;

use serde_json::{Value, json};

use crate::harness::Cluster;
use crate::hook::Hook;

const POLICY: &str = "\
apiVersion: audit.k8s.io/v1
kind: Policy
omitManagedFields: true
rules:
- {level: None, resources: [{resources: [secrets]}]}
- {level: RequestResponse, verbs: [create, patch], resources: [{resources: [configmaps]}]}
- {level: Metadata, omitStages: [RequestReceived], resources: [{resources: [configmaps]}]}
";

/// A request's events, by stage.
fn events(log: &Path, id: &str) -> Vec<(String, Value)> {
    let text = std::fs::read_to_string(log).unwrap_or_default();
    let events = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    events.filter(|event| event["auditID"] == id).map(|e| (e["stage"].as_str().unwrap().to_owned(), e)).collect()
}

#[tokio::test]
async fn policy_selects_recorded_events() {
    let dir = tempfile::tempdir().unwrap();
    let (log, policy) = (dir.path().join("audit"), dir.path().join("policy.yaml"));
    std::fs::write(&policy, POLICY).unwrap();
    let flags = [format!("--audit-log-path={}", log.display()), format!("--audit-policy-file={}", policy.display())];
    let cluster = Cluster::start_with(&[&flags[0], &flags[1]]).await;
    let maps = cluster.namespace("a").await;
    let wait_for_stages = async |id: &str, expected: &[&str]| {
        let poll = async || {
            let events = events(&log, id);
            events.iter().map(|(stage, _)| stage.as_str()).eq(expected.iter().copied()).then_some(events)
        };
        cluster.wait_for(&format!("{expected:?} of {id}"), poll).await
    };

    let secret = json!({"metadata": {"name": "s"}, "stringData": {"k": "v"}}).to_string();
    cluster.send("POST", "/api/v1/namespaces/a/secrets", &[("audit-id", "secret")], &secret).await;
    let config_map = json!({"metadata": {"name": "m"}, "data": {"k": "v"}}).to_string();
    assert_eq!(cluster.send("POST", &maps, &[("audit-id", "made")], &config_map).await.status, 201);
    let created = wait_for_stages("made", &["RequestReceived", "ResponseComplete"]).await;
    assert!(created[0].1.get("responseStatus").is_none(), "{}", created[0].1);
    let event = &created[1].1;
    assert_eq!(
        (&event["requestObject"]["data"], &event["responseObject"]["data"]),
        (&json!({"k": "v"}), &json!({"k": "v"}))
    );
    assert!(event["responseObject"]["metadata"]["uid"].is_string(), "{event}");
    assert!(event["responseObject"]["metadata"].get("managedFields").is_none(), "{event}");

    let headers = [("audit-id", "patched"), ("content-type", "application/merge-patch+json")];
    let patch = json!({"data": {"k": "w"}});
    cluster.send("PATCH", &format!("{maps}/m"), &headers, &patch.to_string()).await;
    let patched = wait_for_stages("patched", &["RequestReceived", "ResponseComplete"]).await;
    assert_eq!(patched[1].1["requestObject"], patch);

    cluster.send("GET", &format!("{maps}?watch=1&timeoutSeconds=1"), &[("audit-id", "watched")], "").await;
    let watched = wait_for_stages("watched", &["ResponseStarted", "ResponseComplete"]).await;
    assert_eq!(watched[1].1["responseStatus"]["code"], 200);
    // This request preceded all the others, so its events would have been written by now.
    assert!(events(&log, "secret").is_empty());
}

#[tokio::test]
async fn webhook_receives_the_event_before_the_response() {
    let mut cluster = Cluster::new();
    let hook = Hook::start(|_, _| Some(json!({}))).await;
    let kubeconfig = cluster.dir.path().join("audit.kubeconfig");
    std::fs::write(&kubeconfig, hook.kubeconfig("/events").to_string()).unwrap();
    cluster.start_store();
    let file = format!("--audit-webhook-config-file={}", kubeconfig.display());
    cluster.start_api(&[&file, "--audit-webhook-mode=blocking"]);
    cluster.wait_until_ready().await;
    assert_eq!(cluster.send("GET", "/version", &[("audit-id", "it")], "").await.status, 200);
    let lists = hook.reviews("/events");
    let items = lists.iter().flat_map(|list| list["items"].as_array().unwrap());
    let stages: Vec<&Value> = items.filter(|event| event["auditID"] == "it").map(|event| &event["stage"]).collect();
    assert_eq!(stages, ["ResponseComplete"]);
    assert_eq!((&lists[0]["kind"], &lists[0]["apiVersion"]), (&json!("EventList"), &json!("audit.k8s.io/v1")));
}

/// The request may take effect even though the client disconnected.
#[tokio::test]
async fn disconnected_client_is_audited() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("audit");
    let cluster = Cluster::start_with(&[&format!("--audit-log-path={}", log.display())]).await;
    let maps = cluster.namespace("a").await;
    let hook = Hook::start(|_, _| None).await;
    let rule = json!({"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"]});
    let webhook = json!({
        "name": "slow.example.com", "clientConfig": hook.url_config("/slow"), "rules": [rule], "timeoutSeconds": 2,
        "sideEffects": "None", "admissionReviewVersions": ["v1"],
    });
    let configuration = json!({"metadata": {"name": "slow"}, "webhooks": [webhook]});
    let configurations = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations";
    assert_eq!(cluster.post(configurations, &configuration).await.status, 201);
    let config_map = json!({"metadata": {"name": "m"}}).to_string();
    tokio::select! {
        response = cluster.send("POST", &maps, &[("audit-id", "left")], &config_map) => panic!("{}", response.text),
        () = cluster.wait_for("the admission review", async || (!hook.reviews("/slow").is_empty()).then_some(())) => {}
    }
    let completed = async || events(&log, "left").into_iter().find(|(stage, _)| stage == "ResponseComplete");
    let (_, event) = cluster.wait_for("the event", completed).await;
    assert_eq!((&event["verb"], &event["objectRef"]["name"]), (&json!("create"), &json!("m")));
}

#[tokio::test]
async fn invalid_policy_fails_startup() {
    let dir = tempfile::tempdir().unwrap();
    let policy = dir.path().join("policy.yaml");
    std::fs::write(&policy, "apiVersion: audit.k8s.io/v1\nkind: Policy\nrules: [{level: Full}]\n").unwrap();
    let mut cluster = Cluster::new();
    cluster.start_api(&[&format!("--audit-policy-file={}", policy.display())]);
    let (success, log) = cluster.wait_for_exit();
    assert!(!success && log.contains("rules[0].level: Unsupported value"), "{log}");
}
