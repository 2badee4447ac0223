//! Node failures and their handling.

use anyhow::{Context as _, bail, ensure};
use nix::sys::signal::Signal;
use serde_json::Value;
use trireme_testkit::{Cluster, poll};

use crate::{
    containers,
    support::{DEFAULT, LONG_TIMEOUT, WEB, condition_status, http_get, wait_for, wait_for_ready_pods, without_add_ons},
};

#[test]
fn a_killed_container_is_restarted_and_counted_and_a_deleted_pod_replaced() -> anyhow::Result<()> {
    let cluster = Cluster::up(without_add_ons(""))?;
    cluster.apply(WEB)?;
    let pods = wait_for_ready_pods(&cluster, "app=web", 2)?;
    let name = pods[0]["metadata"]["name"].as_str().context("name")?;
    for restart in 1..=2 {
        let pod = cluster.kubectl(&format!("get pod {name} -o json"))?.json()?;
        containers::kill_process(&cluster, 1, &containers::id(&pod)?)?;
        wait_for(&cluster, "restarted and ready", |api| {
            let pod = api.get(&format!("{DEFAULT}/pods/{name}"))?;
            let status = &pod["status"]["containerStatuses"][0];
            if status["restartCount"] != restart || status["ready"] != true {
                bail!("{status}");
            }
            if status["lastState"]["terminated"]["exitCode"] != 137 {
                bail!("last state: {}", status["lastState"]);
            }
            Ok(())
        })?;
    }
    cluster.kubectl(&format!("delete pod {name}"))?.ok()?;
    let current = wait_for_ready_pods(&cluster, "app=web", 2)?;
    assert!(current.iter().all(|p| p["metadata"]["name"] != name), "{name} still exists");
    Ok(())
}

#[test]
fn an_unreachable_node_loses_its_pods_and_recovers() -> anyhow::Result<()> {
    let cluster = Cluster::up(without_add_ons(
        "--nodes 2 --set controllers.node-monitor-grace-period=8s --set kubelet.node-lease-duration-seconds=8",
    ))?;
    let manifest = WEB.replacen(
        "    spec:\n      containers:",
        "    spec:\n      tolerations:\n        - {key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 5}\n        - {key: node.kubernetes.io/not-ready, operator: Exists, effect: NoExecute, tolerationSeconds: 5}\n      containers:",
        1,
    );
    cluster.apply(&manifest)?;
    let pods = wait_for_ready_pods(&cluster, "app=web", 2)?;
    // Upstream's tests reach a kubelet this way. The first node shares the host's network, where that port may be in
    // use.
    let kubelet_pods = cluster.kubectl("get --raw /api/v1/nodes/node-2:10250/proxy/pods")?.json()?;
    assert_eq!(kubelet_pods["kind"], "PodList", "{kubelet_pods}");
    let node = pods[0]["spec"]["nodeName"].as_str().context("nodeName")?.to_owned();
    let node_index = node.trim_start_matches("node-");
    let evicted: Vec<&Value> = pods.iter().filter(|p| p["spec"]["nodeName"] == node.as_str()).collect();
    cluster.signal(&format!("kubelet-{node_index}"), Signal::SIGKILL)?;

    wait_for(&cluster, "NotReady with taints", |api| {
        let node = api.get(&format!("/api/v1/nodes/{node}"))?;
        if condition_status(&node, "Ready") != "Unknown" {
            bail!("Ready is {}", condition_status(&node, "Ready"));
        }
        let taints: Vec<String> = node["spec"]["taints"]
            .as_array()
            .map(|taints| taints.iter().map(|t| format!("{}:{}", text(&t["key"]), text(&t["effect"]))).collect())
            .unwrap_or_default();
        for effect in ["NoSchedule", "NoExecute"] {
            if !taints.contains(&format!("node.kubernetes.io/unreachable:{effect}")) {
                bail!("taints: {taints:?}");
            }
        }
        Ok(())
    })?;
    wait_for(&cluster, "both replicas on the other node", |api| {
        let pods = api.list(&format!("{DEFAULT}/pods?labelSelector=app=web"))?;
        let ready = pods
            .iter()
            .filter(|p| p["spec"]["nodeName"] != node.as_str() && condition_status(p, "Ready") == "True")
            .count();
        if ready != 2 {
            bail!("{ready} are ready on the other node");
        }
        Ok(())
    })?;
    cluster.start()?;
    wait_for(&cluster, "the node is Ready and has stopped the evicted Pods", |api| {
        let object = api.get(&format!("/api/v1/nodes/{node}"))?;
        if condition_status(&object, "Ready") != "True" || object["spec"]["taints"].is_array() {
            bail!("Ready is {}, taints {}", condition_status(&object, "Ready"), object["spec"]["taints"]);
        }
        for pod in &evicted {
            if containers::is_running(&cluster, node_index.parse()?, &containers::id(pod)?)? {
                bail!("{} is still running", text(&pod["metadata"]["name"]));
            }
        }
        let pods = api.list(&format!("{DEFAULT}/pods?labelSelector=app=web"))?;
        if pods.len() != 2 {
            bail!("{} Pods", pods.len());
        }
        Ok(())
    })
}

/// The whole control plane is down until the node's Lease has expired and its agents report that their caches are stale.
/// Services keep working, and the kubelet restarts a container by itself.
#[test]
fn a_node_keeps_working_without_the_control_plane() -> anyhow::Result<()> {
    // The Lease expires before the caches count as stale.
    let options = without_add_ons("--set kubelet.node-lease-duration-seconds=8").env("TRIREME_STALL_TIMEOUT", "10s");
    let cluster = Cluster::up(options)?;
    cluster.apply(WEB)?;
    let pods = wait_for_ready_pods(&cluster, "app=web", 2)?;
    let service = cluster.kubectl("get service web -o json")?.json()?;
    let address = text(&service["spec"]["clusterIP"]).to_owned();
    poll::until("the Service responds", LONG_TIMEOUT, || http_get(&address, 80, "/"))?;
    for process in ["controllers", "scheduler", "apiserver", "store-1", "nats"] {
        cluster.kill(process)?;
    }
    let id = containers::id(&pods[0])?;
    let before = containers::ctr(&cluster, 1, &["tasks", "ls", "-q"])?.lines().count();
    containers::kill_process(&cluster, 1, &id)?;
    poll::until("the container is restarted", LONG_TIMEOUT, || {
        let tasks = containers::ctr(&cluster, 1, &["tasks", "ls"])?;
        let running = tasks.lines().filter(|l| l.contains("RUNNING")).count();
        if containers::is_running(&cluster, 1, &id)? || running != before {
            bail!("{running} of {before} are running");
        }
        Ok(())
    })?;
    poll::until("the container serves again", LONG_TIMEOUT, || http_get(text(&pods[0]["status"]["podIP"]), 8080, "/"))?;
    poll::until("the agents report the outage", LONG_TIMEOUT, || {
        let are_stale = ["kubelet-1", "proxy-1"].map(|agent| cluster.log(agent).contains("the cache has not advanced"));
        let response = http_get(&address, 80, "/").expect("the Service responds without a control plane");
        assert!(response.starts_with("pod: web-"), "{response}");
        ensure!(are_stale == [true; 2], "the kubelet's and the proxy's caches are stale: {are_stale:?}");
        Ok(())
    })?;
    cluster.start()?;
    wait_for_ready_pods(&cluster, "app=web", 2).map(|_| ())
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
