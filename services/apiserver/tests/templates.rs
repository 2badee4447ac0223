//! Pods whose requests differ only in the name share work, which must not show in what is stored or admitted.

mod both_paths;
mod generated;
mod recorded;

use std::time::Duration;

use serde_json::{Value, json};
use trireme_machinery::meta;

use self::both_paths::{Create, Server};
use crate::harness::{Cluster, TestResponse};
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
    add_validating(&cluster, "pods", hook.url_config("/"), &json!({"rules": [create_pods_rule()]})).await;
    create(&cluster, "web-reviewed").await;
    assert_eq!(meta::managed_fields(&hook.requests("/")[0]["object"]).len(), 1);
}

#[tokio::test]
async fn each_further_replica_shares_more_until_it_shares_the_text() {
    let server = Server::start().await;
    server.namespace("a").await;
    let create = async |name: &str| server.create(&Create::json("a", &pod(name))).await;

    let first = create("web-aaaaa").await;
    assert_eq!(create("web-bbbbb").await, first);
    assert_eq!(create("web-ccccc").await, first);

    // Timestamps have whole seconds. The template's text must not bring its own time along.
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(create("web-ddddd").await, first);

    assert_eq!(server.shortcuts(), ["decoding", "validation", "text"]);
}

/// Creates a replica, and runs `configure` after its admission has begun. The replica waits up to a second for the
/// ServiceAccount of its namespace, so on a busy machine this takes several attempts.
async fn create_during(configure: impl AsyncFn(&Cluster)) -> TestResponse {
    for _ in 0..10 {
        let cluster = start().await;
        for number in 0..REPLICAS {
            create(&cluster, &format!("web-{number}")).await;
        }
        cluster.namespace("b").await;

        let release = async {
            tokio::time::sleep(Duration::from_millis(200)).await;
            configure(&cluster).await;

            // A consistent list waits until the watch cache, which admission reads, has the configuration.
            cluster.get("/api/v1/namespaces").await;
            cluster.post("/api/v1/namespaces/b/serviceaccounts", &json!({"metadata": {"name": "default"}})).await;
        };
        let replica = pod("web-late");
        let (response, ()) = tokio::join!(cluster.post("/api/v1/namespaces/b/pods", &replica), release);
        if !response.text.contains("error looking up service account") {
            return response;
        }
    }
    panic!("the ServiceAccount was never created in time");
}

fn create_pods_rule() -> Value {
    json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]})
}

#[tokio::test]
async fn a_webhook_that_is_configured_during_a_create_gets_the_managed_fields() {
    let hook = Hook::start(|_, _| Some(json!({"allowed": true}))).await;
    let rules = json!({"rules": [create_pods_rule()]});

    let created =
        create_during(async |cluster| add_validating(cluster, "pods", hook.url_config("/"), &rules).await).await;

    assert_eq!(created.status, 201, "{}", created.text);
    let [review] = &hook.requests("/")[..] else { panic!("{:?}", hook.requests("/")) };
    assert_eq!(meta::managed_fields(&review["object"]).len(), 1);
}

#[tokio::test]
async fn a_policy_that_is_configured_during_a_create_gets_the_managed_fields() {
    let policy = json!({
        "matchConstraints": {"resourceRules": [create_pods_rule()]},
        "validations": [{"expression": "!has(object.metadata.managedFields)", "message": "it has managed fields"}],
    });
    let binding = json!({"policyName": "pods", "validationActions": ["Deny"]});

    let denied = create_during(async |cluster| {
        for (resource, spec) in [("policies", &policy), ("policybindings", &binding)] {
            let path = format!("/apis/admissionregistration.k8s.io/v1/validatingadmission{resource}");
            assert_eq!(cluster.post(&path, &json!({"metadata": {"name": "pods"}, "spec": spec})).await.status, 201);
        }
    })
    .await;

    assert!(denied.message().ends_with("it has managed fields"), "{}", denied.text);
}
