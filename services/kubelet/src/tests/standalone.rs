//! The lifecycle of static Pods.

use super::node::{Node, wait_until};
use crate::cri::Cri;
use crate::cri::state::{ContainerState, PodState, Stage};
use nix::sys::signal::Signal;
use serde_json::json;
use std::path::Path;

/// The runtime's state of the Pod with this name.
pub(crate) async fn pod(cri: &Cri, name: &str) -> Option<(String, PodState)> {
    let sandboxes = cri.list_pod_sandboxes(None).await.unwrap();
    let sandbox =
        sandboxes.into_iter().find(|sandbox| sandbox.metadata.as_ref().is_some_and(|meta| meta.name == name))?;
    let uid = sandbox.metadata.unwrap().uid;
    let state = cri.pod_state(&uid).await.unwrap();
    Some((uid, state))
}

pub(crate) async fn wait_for_running(
    cri: &Cri,
    name: &str,
    container: &str,
    restarts: u32,
) -> (String, ContainerState, PodState) {
    wait_until(&format!("{container} of {name} runs (restart {restarts})"), || async {
        let (uid, state) = pod(cri, name).await?;
        let run = state.latest(container).filter(|run| run.stage == Stage::Running)?.clone();
        (run.annotated.restart_count == restarts).then_some((uid, run, state))
    })
    .await
}

fn read_cgroup_file(node: &Node, controller: &str, uid: &str, file: &str) -> String {
    let path = Path::new("/sys/fs/cgroup")
        .join(controller)
        .join(&node.id)
        .join("kubepods/burstable")
        .join(format!("pod{uid}"));
    std::fs::read_to_string(path.join(file)).unwrap_or_default().trim().to_owned()
}

/// The status code of an unauthenticated request.
fn http_status(url: &str) -> String {
    let curl = std::process::Command::new("curl").args(["-sk", "-o", "/dev/null", "-w", "%{http_code}", url]).output();
    String::from_utf8_lossy(&curl.unwrap().stdout).into_owned()
}

async fn wait_for_log(run: &ContainerState, text: &str) {
    wait_until(&format!("the log contains {text:?}"), || async {
        std::fs::read_to_string(&run.log_path).ok().filter(|log| log.contains(text))
    })
    .await;
}

#[tokio::test]
async fn static_pod_lifecycle() {
    let mut node = Node::start().await;
    let cri = Cri::connect(&node.endpoint()).await.unwrap();
    node.write_manifest(
        "web",
        &json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web", "labels": {"app": "web"}}, "spec": {
            "initContainers": [{"name": "first", "image": "trireme.local/echo:1", "args": ["env"], "env": [{"name": "STEP", "value": "init"}]}],
            "containers": [
                {"name": "echo", "image": "trireme.local/echo:1",
                 "env": [{"name": "ME", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}, {"name": "HELLO", "value": "hi-$(ME)"}],
                 "resources": {"requests": {"cpu": "100m", "memory": "16Mi"}, "limits": {"cpu": "500m", "memory": "64Mi"}},
                 "readinessProbe": {"httpGet": {"path": "/readyz", "port": 8080}, "periodSeconds": 1},
                 "volumeMounts": [{"name": "shared", "mountPath": "/shared"}, {"name": "info", "mountPath": "/info"}]},
                {"name": "reader", "image": "trireme.local/echo:1", "args": ["sleep", "3600"],
                 "volumeMounts": [{"name": "shared", "mountPath": "/shared", "subPath": "deep/inside"}]},
            ],
            "volumes": [{"name": "shared", "emptyDir": {}},
                {"name": "info", "downwardAPI": {"items": [{"path": "labels", "fieldRef": {"fieldPath": "metadata.labels"}}]}}],
            "terminationGracePeriodSeconds": 3,
        }}),
    );
    node.healthz_port = trireme_testkit::ports::reserve().unwrap();
    node.start_kubelet();
    let (uid, run, state) = wait_for_running(&cri, "web-node", "echo", 0).await;
    wait_for_running(&cri, "web-node", "reader", 0).await;
    assert_eq!(state.latest("first").unwrap().exit_code, 0);
    wait_for_log(state.latest("first").unwrap(), "STEP=init").await;

    let exec = |args: &[&str]| {
        let args: Vec<String> = args.iter().map(|arg| (*arg).to_owned()).collect();
        let (cri, id) = (cri.clone(), run.id.clone());
        async move {
            let response = cri.exec_sync(&id, &args, std::time::Duration::from_secs(10)).await.unwrap();
            String::from_utf8_lossy(&response.stdout).into_owned()
        }
    };
    assert!(exec(&["/echo", "env"]).await.contains("HELLO=hi-web-node"));
    assert_eq!(exec(&["/echo", "cat", "/info/labels"]).await.trim(), "app=\"web\"");
    assert!(exec(&["/echo", "cat", "/etc/hosts"]).await.contains(&format!("{}\tweb-node", state.ips()[0])));
    assert!(exec(&["/echo", "ls", "/shared"]).await.contains("deep"));
    if Path::new("/sys/fs/cgroup/memory").exists() {
        assert_eq!(read_cgroup_file(&node, "cpu", &uid, "cpu.shares"), "102", "100m of a core");
        let container_cgroup = Path::new("/sys/fs/cgroup/memory")
            .join(&node.id)
            .join("kubepods/burstable")
            .join(format!("pod{uid}"))
            .join(&run.id);
        assert_eq!(
            std::fs::read_to_string(container_cgroup.join("memory.limit_in_bytes")).unwrap().trim(),
            (64 << 20).to_string()
        );
    }

    // Every HTTPS path requires authentication. Only the local `/healthz` endpoint does not.
    let port = node.port().await;
    for path in ["pods", "healthz", "livez", "metrics", "no/such/page"] {
        assert_eq!(http_status(&format!("https://127.0.0.1:{port}/{path}")), "401", "/{path}");
    }
    let healthz = format!("http://127.0.0.1:{}/healthz", node.healthz_port);
    wait_until("healthz needs no authentication", || async { (http_status(&healthz) == "200").then_some(()) }).await;
    for path in ["debug/pprof/", "debug/spans", "metrics", "pods"] {
        assert_eq!(http_status(&healthz.replace("healthz", path)), "404", "/{path}");
    }

    // After a crash, the restarted kubelet adopts the running containers.
    node.stop_kubelet(Signal::SIGKILL);
    node.start_kubelet();
    node.port().await;
    let killed = node.ctr(&["tasks", "kill", "-s", "SIGKILL", &run.id]);
    assert!(killed.status.success());
    let (_, restarted, state) = wait_for_running(&cri, "web-node", "echo", 1).await;
    assert_ne!(restarted.id, run.id);
    assert_eq!(state.latest("reader").unwrap().annotated.restart_count, 0, "the other container must not be restarted");
    assert_eq!(state.sandboxes.len(), 1);

    // Removing the manifest removes the Pod and all its resources.
    node.remove_manifest("web");
    wait_until("the Pod is removed", || async { pod(&cri, "web-node").await.is_none().then_some(()) }).await;
    wait_until("its directories are removed", || async {
        (!node.path("kubelet/pods").join(&uid).exists() && std::fs::read_dir(node.path("logs")).unwrap().count() == 0)
            .then_some(())
    })
    .await;
    wait_until("its cgroup is removed", || async {
        read_cgroup_file(&node, "cpu", &uid, "cpu.shares").is_empty().then_some(())
    })
    .await;
}

#[tokio::test]
async fn failing_containers_are_restarted_with_backoff() {
    let mut node = Node::start().await;
    let cri = Cri::connect(&node.endpoint()).await.unwrap();
    node.write_manifest(
        "crash",
        &json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "crash"}, "spec": {
            "containers": [
                {"name": "exits", "image": "trireme.local/echo:1", "env": [{"name": "ECHO_EXIT", "value": "3"}]},
                {"name": "sick", "image": "trireme.local/echo:1", "args": ["sleep", "3600"],
                 "livenessProbe": {"exec": {"command": ["/echo", "cat", "/no/such/file"]}, "periodSeconds": 1, "failureThreshold": 1, "terminationGracePeriodSeconds": 1}},
            ],
        }}),
    );
    node.start_kubelet();
    let second = wait_until("the second run exits", || async {
        let (_, state) = pod(&cri, "crash-node").await?;
        state.latest("exits").filter(|run| run.annotated.restart_count == 1 && run.stage == Stage::Exited).cloned()
    })
    .await;
    assert_eq!(second.exit_code, 3);
    wait_for_running(&cri, "crash-node", "sick", 1).await;
    let third = wait_until("the third run starts", || async {
        let (_, state) = pod(&cri, "crash-node").await?;
        state.latest("exits").filter(|run| run.annotated.restart_count == 2).cloned()
    })
    .await;
    let backoff = (third.created_at - second.finished_at) as f64 / 1e9;
    assert!(backoff >= 10.0, "the backoff was {backoff} s");
    let log = node.kubelet_log();
    assert!(log.contains("Back-off restarting failed container exits"), "{log}");
    assert!(log.contains("Container sick failed liveness probe, will be restarted"));
    let (_, state) = pod(&cri, "crash-node").await.unwrap();
    assert!(state.containers.iter().filter(|run| run.name == "exits").count() <= 3, "old runs are removed");
}

#[tokio::test]
async fn orphaned_pods_are_stopped_after_a_restart() {
    let mut node = Node::start().await;
    let cri = Cri::connect(&node.endpoint()).await.unwrap();
    let manifest = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "lost"}, "spec": {
        "terminationGracePeriodSeconds": 1,
        "containers": [{"name": "c", "image": "trireme.local/echo:1"}]}});
    node.write_manifest("lost", &manifest);
    node.start_kubelet();
    let (uid, _, _) = wait_for_running(&cri, "lost-node", "c", 0).await;
    node.stop_kubelet(Signal::SIGTERM);
    node.remove_manifest("lost");
    node.start_kubelet();
    wait_until("the orphan is removed", || async { pod(&cri, "lost-node").await.is_none().then_some(()) }).await;
    wait_until("its directory is removed", || async { (!node.path("kubelet/pods").join(&uid).exists()).then_some(()) })
        .await;
}
