//! Kubelet behavior when its node runs low on disk. The threshold is larger than any disk, so nothing is filled.

use anyhow::ensure;
use trireme_testkit::{Cluster, poll};

use crate::support::{LONG_TIMEOUT, condition_status, wait_for, without_add_ons};

const BASE_CONFIG: &str = "kind: KubeletConfiguration\napiVersion: kubelet.config.k8s.io/v1beta1\n";
const DISK_PRESSURE_CONFIG: &str = "
evictionHard: {imagefs.available: 1Ei}
imageMinimumGCAge: 1ms
nodeStatusUpdateFrequency: 1s
";

fn pod(name: &str, fields: &str, args: &str) -> String {
    let containers = format!("[{{name: c, image: 'trireme.local/echo:1', args: [{args}]}}]");
    let spec = format!("{{nodeName: node-1, containers: {containers}, {fields}}}");
    format!("---\n{{apiVersion: v1, kind: Pod, metadata: {{name: {name}}}, spec: {spec}}}\n")
}

fn wait(cluster: &Cluster, object: &str, state: &str) -> anyhow::Result<()> {
    cluster.kubectl(&format!("wait {object} --for={state} --timeout=120s"))?.ok().map(drop)
}

#[test]
fn disk_pressure_collects_garbage_then_evicts_by_priority_and_rejects_new_pods() -> anyhow::Result<()> {
    let config = tempfile::NamedTempFile::new()?;
    std::fs::write(&config, BASE_CONFIG)?;
    let cluster = Cluster::up(without_add_ons(&format!("--set kubelet.config={}", config.path().display())))?;
    let get = |object: &str| cluster.kubectl(&format!("get {object} -o json"))?.json();
    wait(&cluster, "serviceaccount/default", "create")?;
    cluster.kubectl("create priorityclass high --value=1000")?.ok()?;
    let pods = [
        pod("important", "priorityClassName: high", ""),
        pod("ordinary", "", ""),
        pod("critical", "priorityClassName: system-cluster-critical", ""),
        pod("done", "restartPolicy: Never", "say, done"),
    ];
    cluster.apply(&pods.concat())?;
    wait(&cluster, "pod/important pod/ordinary pod/critical", "condition=Ready")?;
    wait(&cluster, "pod/done", "jsonpath={.status.phase}=Succeeded")?;

    cluster.kill("kubelet-1")?;
    std::fs::write(&config, format!("{BASE_CONFIG}{DISK_PRESSURE_CONFIG}"))?;
    cluster.start()?;
    wait(&cluster, "node/node-1", "condition=DiskPressure")?;
    cluster.apply(&pod("late", "", ""))?;
    wait(&cluster, "pod/important pod/ordinary pod/late", "jsonpath={.status.reason}=Evicted")?;

    let ordinary = get("pod/ordinary")?;
    let message = ordinary["status"]["message"].as_str().unwrap();
    let expected = "The node was low on resource: ephemeral-storage. Threshold quantity: 1Ei, available: ";
    assert!(message.starts_with(expected), "{message}");
    assert_eq!(
        (ordinary["status"]["phase"].as_str(), condition_status(&ordinary, "DisruptionTarget")),
        (Some("Failed"), "True")
    );
    assert_eq!(get("pod/late")?["status"]["message"], "Pod was rejected: The node had condition: [DiskPressure]. ");
    assert_eq!(get("pod/critical")?["status"]["phase"], "Running");
    let log = cluster.log("kubelet-1");
    let evicted: Vec<&str> = log.lines().filter(|line| line.contains("evicting Pod")).collect();
    assert!(
        matches!(evicted[..], [first, second] if first.contains("ordinary") && second.contains("important")),
        "{log}"
    );

    // Only the critical Pod keeps its logs, and its image until it is deleted. The sandbox image always stays.
    poll::until("the logs of stopped Pods are removed", LONG_TIMEOUT, || {
        let remaining = std::fs::read_dir(cluster.state().join("nodes/1/pod-logs"))?.count();
        ensure!(remaining == 1, "{remaining} directories");
        Ok(())
    })?;
    assert_eq!(get("pod/done")?["status"]["containerStatuses"][0]["state"]["terminated"]["reason"], "Completed");
    assert!(get("node/node-1")?["status"]["images"].to_string().contains("trireme.local/echo:1"));
    cluster.kubectl("delete pod critical")?.ok()?;
    wait_for(&cluster, "the unused image is removed", |api| {
        let images = api.get("/api/v1/nodes/node-1")?["status"]["images"].to_string();
        ensure!(!images.contains("trireme.local/echo:1") && images.contains("trireme.local/pause:1"), "{images}");
        Ok(())
    })?;
    let events = cluster.kubectl("events --for=node/node-1 --types=Warning")?.ok()?;
    assert!(events.contains("Attempting to reclaim ephemeral-storage"), "{events}");
    let metrics = cluster.kubectl("get --raw /api/v1/nodes/node-1/proxy/metrics")?.ok()?;
    assert!(metrics.contains("kubelet_evictions{eviction_signal=\"imagefs.available\"} 2"), "{metrics}");
    Ok(())
}
