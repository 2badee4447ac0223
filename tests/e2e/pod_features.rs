//! Optional Pod features: each works, or is visibly rejected by a node that lacks it.

use anyhow::ensure;
use serde_json::Value;
use trireme_testkit::{Cluster, poll};

use crate::support::{DEFAULT, LONG_TIMEOUT, condition_status, event_messages, is_ready, wait_for, without_add_ons};

const PODS: &str = "
kind: List
apiVersion: v1
items:
- kind: Pod
  apiVersion: v1
  metadata: {name: image-volume}
  spec:
    volumes: [{name: v, image: {reference: 'trireme.local/echo:1', pullPolicy: Never}}]
    containers: [{name: c, image: 'trireme.local/echo:1', volumeMounts: [{name: v, mountPath: /mounted}]}]
- kind: Pod
  apiVersion: v1
  metadata: {name: user-namespace}
  spec:
    hostUsers: false
    containers: [{name: c, image: 'trireme.local/echo:1'}]
- kind: Pod
  apiVersion: v1
  metadata: {name: restart-all}
  spec:
    restartPolicy: Never
    initContainers: [{name: i, image: 'trireme.local/echo:1', args: [say, done]}]
    containers:
    - {name: a, image: 'trireme.local/echo:1', args: [sleep]}
    - name: b
      image: trireme.local/echo:1
      restartPolicy: Never
      restartPolicyRules: [{action: RestartAllContainers, exitCodes: {operator: In, values: [42]}}]
      readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1}
- kind: Pod
  apiVersion: v1
  metadata: {name: wrong-node}
  spec:
    nodeName: node-1
    nodeSelector: {disk: ssd}
    containers: [{name: c, image: 'trireme.local/echo:1'}]
";

/// Waits until the Pod satisfies the predicate, and returns it.
fn wait_for_pod(cluster: &Cluster, name: &str, predicate: impl Fn(&Value) -> bool) -> anyhow::Result<Value> {
    wait_for(cluster, name, |api| {
        let pod = api.get(&format!("{DEFAULT}/pods/{name}"))?;
        ensure!(predicate(&pod), "{}", pod["status"]);
        Ok(pod)
    })
}

/// The output of an echo tool in the Pod, or `None` if the node has rejected the feature with this message.
fn output_or_rejection(cluster: &Cluster, pod: &str, tool: &str, rejection: &str) -> anyhow::Result<Option<String>> {
    wait_for(cluster, pod, |api| {
        if event_messages(api, pod)?.contains(rejection) {
            return Ok(None);
        }
        cluster.kubectl(&format!("exec {pod} -- /echo {tool}"))?.ok().map(Some)
    })
}

#[test]
fn optional_pod_features_work_or_are_rejected() -> anyhow::Result<()> {
    let cluster = Cluster::up(without_add_ons(""))?;
    poll::until("the default service account", LONG_TIMEOUT, || cluster.apply(PODS))?;

    let rejected = wait_for_pod(&cluster, "wrong-node", |pod| pod["status"]["phase"] == "Failed")?;
    assert_eq!(rejected["status"]["reason"], "NodeAffinity");

    wait_for_pod(&cluster, "restart-all", is_ready)?;
    // The restart may kill this command before it returns.
    cluster.kubectl("exec restart-all -c a -- /echo get 127.0.0.1:8080/exit?code=42")?;
    let restarted = wait_for_pod(&cluster, "restart-all", |pod| {
        is_ready(pod) && pod["status"]["containerStatuses"][0]["restartCount"] == 1
    })?;
    assert_eq!(restarted["status"]["initContainerStatuses"][0]["restartCount"], 1);
    assert_eq!(condition_status(&restarted, "AllContainersRestarting"), "False");

    let too_old = "image volumes need containerd 2.1";
    if let Some(files) = output_or_rejection(&cluster, "image-volume", "ls /mounted", too_old)? {
        ensure!(files.contains("echo"), "{files}");
    }

    let unsupported = "does not support user namespaces";
    let handlers =
        cluster.kubectl("get node node-1 -o jsonpath={.status.runtimeHandlers[0].features.userNamespaces}")?;
    let uid_map = output_or_rejection(&cluster, "user-namespace", "cat /proc/self/uid_map", unsupported)?;
    assert_eq!(uid_map.is_some(), handlers.ok()? == "true");
    if let Some(uid_map) = uid_map {
        let numbers: Vec<&str> = uid_map.split_whitespace().collect();
        ensure!(matches!(numbers[..], ["0", first, "65536"] if first != "0"), "{uid_map}");
    }
    Ok(())
}
