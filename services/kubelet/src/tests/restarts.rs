//! Panics in the actors of a kubelet that runs in the test's process.

use super::node::{Node, TIMEOUT, wait_until};
use super::standalone::{pod, wait_for_running};
use crate::config::{Config, Flags};
use crate::cri::Cri;
use clap::Parser as _;
use serde_json::json;
use trireme_service::{Context, actor};

fn add_pod(node: &Node, name: &str) {
    let manifest = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": {
        "containers": [{"name": "c", "image": "trireme.local/echo:1", "volumeMounts": [{"name": "v", "mountPath": "/v"}]}],
        "volumes": [{"name": "v", "emptyDir": {}}],
        "terminationGracePeriodSeconds": 1,
    }});
    node.write_manifest(name, &manifest);
}

async fn remove_pod(node: &Node, cri: &Cri, name: &str) {
    node.remove_manifest(name);
    let name = format!("{name}-node");
    wait_until(&format!("{name} is removed"), || async { pod(cri, &name).await.is_none().then_some(()) }).await;
}

#[actix_web::test]
async fn pods_and_their_data_survive_a_panic_in_each_actor() {
    let node = Node::start().await;
    let cri = Cri::connect(&node.endpoint()).await.unwrap();
    // Only the binary has that flag.
    let arguments = node.kubelet_flags().into_iter().filter(|flag| !flag.starts_with("--table-suffix"));
    let flags = Flags::parse_from(["kubelet".to_owned()].into_iter().chain(arguments));
    let context = Context::new("kubelet", flags.common.clone());
    let kubelet = actix_web::rt::spawn(crate::run::run(context.clone(), Config::resolve(&flags).unwrap()));
    add_pod(&node, "web");
    let (uid, container, _) = wait_for_running(&cri, "web-node", "c", 0).await;
    let data = node.path(&format!("kubelet/pods/{uid}/volumes/kubernetes.io~empty-dir/v/data"));
    std::fs::write(&data, "data").unwrap();

    for kind in ["pods", "pod", "pleg", "volumes", "stats", "eviction", "garbage collector"] {
        let panics = tokio::time::timeout(TIMEOUT, actor::inject_panics(kind)).await.unwrap();
        assert_ne!(panics, 0, "{kind} is not running");
        let name = format!("after-{}", kind.replace(' ', "-"));
        add_pod(&node, &name);
        wait_for_running(&cri, &format!("{name}-node"), "c", 0).await;
        remove_pod(&node, &cri, &name).await;
        assert_eq!(wait_for_running(&cri, "web-node", "c", 0).await.1.id, container.id, "after a panic in {kind}");
        assert!(data.exists(), "after a panic in {kind}");
    }

    assert!(node.ctr(&["tasks", "kill", "-s", "SIGKILL", &container.id]).status.success());
    wait_for_running(&cri, "web-node", "c", 1).await;
    remove_pod(&node, &cri, "web").await;
    context.shutdown.cancel();
    kubelet.await.unwrap().unwrap();
}
