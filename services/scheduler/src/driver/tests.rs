//! The actor against an in-memory API server.

use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::timeout;
use trireme_client::Config;
use trireme_client::leases::Holdings;
use trireme_testkit::MockApi;
use trireme_testkit::poll::{self, TIMEOUT};

use super::*;
use crate::testing::node;

fn start(api: &MockApi, holdings: watch::Receiver<Arc<Holdings>>) -> Address<Scheduler> {
    Scheduler::start(Dependencies {
        client: Client::new(Config::from_kubeconfig(api.kubeconfig(), None).unwrap()).unwrap(),
        lease: ShardLease::holding(holdings),
        clock: Clock::system(),
        tasks: Tasks::default(),
        scheduler_name: "default-scheduler".to_owned(),
        host_name: "host".to_owned(),
        sizes_pools: false,
        trace_window: Duration::from_secs(600),
    })
}

fn add_node(api: &MockApi, name: &str) {
    api.put("nodes", serde_json::to_value(node(name).allocatable("4", "8Gi").build()).unwrap());
}

fn add_pod(api: &MockApi, name: &str, cpu: &str) {
    let container = json!({"name": "c", "image": "img:1", "resources": {"requests": {"cpu": cpu}}});
    api.put("pods", json!({"metadata": {"name": name, "namespace": "default"}, "spec": {"containers": [container]}}));
}

fn node_of(api: &MockApi, name: &str) -> Value {
    let pod = api.list("pods").into_iter().find(|pod| pod["metadata"]["name"] == name).unwrap();
    pod["spec"]["nodeName"].clone()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restart_loses_no_pod_and_overcommits_no_node() {
    let api = MockApi::start().await.unwrap();
    let (_lease, holdings) = watch::channel(Arc::new(Holdings::new(1, [(0, 1)])));
    add_node(&api, "n1");
    add_pod(&api, "b-in-flight", "3");
    api.pause_writes(true);
    let scheduler = start(&api, holdings);
    poll::until_true("the binding is in flight", || api.creates_received("binding") == 1).await.unwrap();
    // A new actor sees this Pod first, and a node that still looks empty.
    add_pod(&api, "a-too-large", "3");
    add_pod(&api, "c-small", "1");
    poll::until_true("the small Pod's binding is in flight", || api.creates_received("binding") == 2).await.unwrap();

    timeout(TIMEOUT, scheduler.inject_panic()).await.unwrap();
    // An actor that did not wait for the earlier bindings would schedule in this time.
    tokio::time::sleep(Duration::from_millis(500)).await;
    api.pause_writes(false);
    add_pod(&api, "d-after-restart", "0");
    poll::until_true("scheduling resumes", || node_of(&api, "d-after-restart") == "n1").await.unwrap();
    assert_eq!(["b-in-flight", "c-small"].map(|pod| node_of(&api, pod)), ["n1", "n1"]);
    assert_eq!(node_of(&api, "a-too-large"), Value::Null);

    add_node(&api, "n2");
    poll::until_true("the pending Pod gets the new node", || node_of(&api, "a-too-large") == "n2").await.unwrap();
    assert_eq!(api.creates_received("binding"), 4, "no Pod is bound twice");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_bound_pod_gets_one_event() {
    let api = MockApi::start().await.unwrap();
    let (_lease, holdings) = watch::channel(Arc::new(Holdings::new(1, [(0, 1)])));
    add_node(&api, "n1");
    add_pod(&api, "a", "1");
    add_pod(&api, "b", "1");
    let _scheduler = start(&api, holdings);
    poll::until_true("both Events are written", || api.list("events").len() >= 2).await.unwrap();
    let mut notes: Vec<_> =
        api.list("events").iter().map(|event| format!("{} {}", event["reason"], event["note"])).collect();
    notes.sort();
    assert_eq!(notes, ["a", "b"].map(|pod| format!(r#""Scheduled" "Successfully assigned default/{pod} to n1""#)));
}
