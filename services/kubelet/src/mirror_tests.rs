use super::*;
use crate::api::Standalone;
use crate::error::Result;
use async_trait::async_trait;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Node;
use serde_json::{Value, json};
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

/// A fake API server that blocks each request until the test releases a response.
struct BlockingServer {
    requests: AtomicUsize,
    responses: Semaphore,
}

impl BlockingServer {
    fn new() -> Arc<Self> {
        Arc::new(Self { requests: AtomicUsize::new(0), responses: Semaphore::new(0) })
    }

    fn requests(&self) -> usize {
        self.requests.load(Ordering::SeqCst)
    }

    async fn wait(&self) {
        self.requests.fetch_add(1, Ordering::SeqCst);
        self.responses.acquire().await.unwrap().forget();
    }
}

#[async_trait]
impl Pods for BlockingServer {
    async fn patch_status(&self, _: &str, _: &str, _: Value) -> Result<Pod> {
        unreachable!("mirrors have no status of their own")
    }

    async fn delete_now(&self, _: &str, _: &str, _: &str) -> Result<()> {
        self.wait().await;
        Ok(())
    }

    async fn create(&self, pod: &Pod) -> Result<Pod> {
        self.wait().await;
        Ok(pod.clone())
    }
}

#[async_trait]
impl Nodes for BlockingServer {
    async fn get(&self, _: &str) -> Result<Node> {
        Ok(serde_json::from_value(json!({"metadata": {"name": "n", "uid": "u"}})).unwrap())
    }

    async fn create(&self, _: &Node) -> Result<Node> {
        unreachable!()
    }

    async fn patch(&self, _: &str, _: Value) -> Result<Node> {
        unreachable!()
    }

    async fn patch_status(&self, _: &str, _: Value) -> Result<Node> {
        unreachable!()
    }

    async fn lease(&self, _: &str) -> Result<Lease> {
        unreachable!()
    }

    async fn create_lease(&self, _: &Lease) -> Result<Lease> {
        unreachable!()
    }

    async fn update_lease(&self, _: &Lease) -> Result<Lease> {
        unreachable!()
    }
}

fn mirror_manager(server: &Arc<BlockingServer>) -> MirrorManager {
    MirrorManager::new(&Api { pods: Some(server.clone()), nodes: Some(server.clone()), ..Standalone::api() }, "n")
}

fn pod(name: &str, annotation: &str, hash: &str) -> Arc<Pod> {
    let pod = json!({"metadata": {"name": name, "namespace": "d", "uid": "u", "annotations": {annotation: hash}}});
    Arc::new(serde_json::from_value(pod).unwrap())
}

fn static_pod(name: &str) -> Arc<Pod> {
    pod(name, view::CONFIG_HASH, "new")
}

/// Yields so that all runnable tasks make progress.
async fn settle() {
    for _ in 0..100 {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn each_pod_has_one_request_in_flight() {
    let server = BlockingServer::new();
    let mut mirror_manager = mirror_manager(&server);
    let static_pods = [static_pod("missing"), static_pod("stale")];
    let stale = pod("stale", view::CONFIG_MIRROR, "old");
    let orphan = pod("orphan", view::CONFIG_MIRROR, "old");
    let mirrors: Mirrors = [(key(&stale), stale), (key(&orphan), orphan)].into();
    let mut running = JoinSet::new();
    for _ in 0..50 {
        for work in mirror_manager.plan(&static_pods, &mirrors) {
            running.spawn(work);
        }
        settle().await;
    }
    assert_eq!((server.requests(), running.len()), (3, 3), "one create and two deletes");

    // After one response, only that Pod is checked again.
    server.responses.add_permits(1);
    let finished = running.join_next().await.unwrap().unwrap();
    assert!(mirror_manager.done(&finished), "it was reconciled in the meantime");
    for work in mirror_manager.plan(&static_pods, &mirrors) {
        running.spawn(work);
    }
    settle().await;
    assert_eq!((server.requests(), running.len()), (4, 3));
}

#[tokio::test]
async fn a_hanging_request_times_out() {
    let server = BlockingServer::new();
    let mut mirror_manager = MirrorManager { timeout: Duration::from_millis(20), ..mirror_manager(&server) };
    let first = mirror_manager.plan(&[static_pod("p")], &Mirrors::new());
    assert_eq!(first.len(), 1);
    let finished = futures::future::join_all(first).await;
    assert!(!mirror_manager.done(&finished[0]), "no reconcile in the meantime");
    assert_eq!(mirror_manager.plan(&[static_pod("p")], &Mirrors::new()).len(), 1);
}

#[test]
fn a_node_without_an_api_server_mirrors_nothing() {
    let mut mirror_manager = MirrorManager::new(&Standalone::api(), "n");
    assert!(mirror_manager.plan(&[static_pod("p")], &Mirrors::new()).is_empty());
}
