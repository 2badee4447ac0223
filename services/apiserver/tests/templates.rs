//! Pods whose requests differ only in the name share work, which must not show in what is stored or admitted.

use serde_json::{Value, json};
use trireme_machinery::meta;

use crate::harness::Cluster;
use crate::hook::Hook;
use crate::webhooks::add_validating;

const PODS: &str = "/api/v1/namespaces/a/pods";
/// More than it takes to fill in every part of a template.
const REPLICAS: usize = 6;

fn pod(name: &str) -> Value {
    let container = json!({"name": "name", "image": "i", "ports": [{"containerPort": 80}], "env": [{"name": "time"}]});
    json!({"metadata": {"generateName": "web-", "name": name, "labels": {"time": "a"}}, "spec": {"containers": [container]}})
}

async fn start() -> Cluster {
    let cluster = Cluster::start().await;
    cluster.namespace("a").await;
    cluster.post("/api/v1/namespaces/a/serviceaccounts", &json!({"metadata": {"name": "default"}})).await;
    cluster
}

/// Creates a Pod, and returns its stored value without the strings that are its own.
async fn create(cluster: &Cluster, name: &str) -> String {
    let created = cluster.post(PODS, &pod(name)).await;
    assert_eq!(created.status, 201, "{}", created.text);
    let created = created.json();
    let metadata = &created["metadata"];
    assert_eq!(metadata["managedFields"][0]["time"], metadata["creationTimestamp"]);
    let own =
        [&metadata["name"], &metadata["uid"], &metadata["creationTimestamp"], &created["spec"]["volumes"][0]["name"]];
    let stored = String::from_utf8(cluster.stored_value(&format!("/registry/pods/a/{name}")).await.to_vec()).unwrap();
    own.iter().fold(stored, |text, value| text.replace(&value.to_string(), "*"))
}

#[tokio::test]
async fn replicas_are_stored_as_the_first_one_is_and_follow_a_change_of_admission() {
    let cluster = start().await;
    let first = create(&cluster, "web-first").await;
    for number in 0..REPLICAS {
        assert_eq!(create(&cluster, &format!("web-{number}")).await, first);
    }
    let limits = json!([{"type": "Container", "defaultRequest": {"cpu": "50m"}}]);
    let range = json!({"metadata": {"name": "r"}, "spec": {"limits": limits}});
    assert_eq!(cluster.post("/api/v1/namespaces/a/limitranges", &range).await.status, 201);
    assert!(create(&cluster, "web-limited").await.contains(r#""requests":{"cpu":"50m"}"#));
    assert_eq!(cluster.post(PODS, &pod("web-INVALID")).await.status, 422);
}

#[tokio::test]
async fn dry_runs_and_webhooks_get_the_managed_fields_of_every_replica() {
    let cluster = start().await;
    for number in 0..REPLICAS {
        let dry_run = cluster.post(&format!("{PODS}?dryRun=All"), &pod(&format!("web-{number}"))).await.json();
        assert_eq!(meta::managed_fields(&dry_run).len(), 1, "{dry_run}");
        create(&cluster, &format!("web-{number}")).await;
    }
    let hook = Hook::start(|_, _| Some(json!({"allowed": true}))).await;
    let rule = json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]});
    add_validating(&cluster, "pods", hook.url_config("/"), &json!({"rules": [rule]})).await;
    create(&cluster, "web-reviewed").await;
    assert_eq!(meta::managed_fields(&hook.requests("/")[0]["object"]).len(), 1);
}
