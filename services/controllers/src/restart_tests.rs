//! Tests that a real controller converges after its actors have panicked.

use std::sync::Arc;

use clap::Parser as _;
use k8s_openapi::api::apps::v1::ReplicaSet;
use serde_json::json;
use tokio::time::timeout;
use trireme_client::{Client, Tasks};
use trireme_testkit::MockApi;
use trireme_testkit::poll::{self, TIMEOUT};

use crate::cluster::Cluster;
use crate::{Config, replicaset};

fn add_replica_set(api: &MockApi, name: &str, replicas: usize) {
    let template = json!({
        "metadata": {"labels": {"app": name}},
        "spec": {"containers": [{"name": "c", "image": "img:1"}]},
    });
    let spec = json!({"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": template});
    api.put("replicasets", json!({"metadata": {"name": name, "namespace": "default", "generation": 1}, "spec": spec}));
}

fn pods_of(api: &MockApi, name: &str) -> usize {
    api.list("pods").iter().filter(|pod| pod["metadata"]["labels"]["app"] == name).count()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replica_sets_converge_after_actor_restarts() {
    let api = MockApi::start().await.unwrap();
    let client = Client::new(trireme_client::Config::from_kubeconfig(api.kubeconfig(), None).unwrap()).unwrap();
    let config = Arc::new(Config::parse_from(["trireme-controllers"]));
    let cluster = Cluster::new(client, None, Tasks::default(), config, None);
    add_replica_set(&api, "a", 5);
    add_replica_set(&api, "b", 3);
    add_replica_set(&api, "c", 2);
    api.pause_writes(true);
    let (controller, reconciler) = replicaset::controller::<ReplicaSet>(&cluster);
    let (handle, running) = controller.start(2, reconciler);
    cluster.tasks.spawn("replicaset", running);
    poll::until_true("two sets are in flight and one is queued", || api.creates_received("pods") == 2).await.unwrap();

    timeout(TIMEOUT, handle.inject_panic()).await.unwrap();
    timeout(TIMEOUT, cluster.pods().inject_panic()).await.unwrap();
    timeout(TIMEOUT, cluster.replica_sets().inject_panic()).await.unwrap();
    api.pause_writes(false);
    poll::until_true("the Pods exist", || api.list("pods").len() >= 10).await.unwrap();
    add_replica_set(&api, "d", 1);
    poll::until_true("a new set is reconciled", || pods_of(&api, "d") > 0).await.unwrap();
    assert_eq!(["a", "b", "c", "d"].map(|name| pods_of(&api, name)), [5, 3, 2, 1]);
}
