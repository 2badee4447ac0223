//! A Pod that requires isolation which the runtime does not support must be rejected rather than run without it.

use super::node::{Node, wait_until};
use crate::cri::Cri;
use serde_json::{Value, json};

#[tokio::test]
async fn pods_that_cannot_be_confined_are_rejected() {
    let mut node = Node::start().await;
    let cri = Cri::connect(&node.endpoint()).await.unwrap();
    let add_pod = |node: &Node, name: &str, overrides: Value| {
        let mut spec = json!({
            "containers": [{"name": "c", "image": "trireme.local/echo:1", "args": ["sleep", "3600"]}],
            "terminationGracePeriodSeconds": 2,
        });
        spec.as_object_mut().unwrap().extend(overrides.as_object().unwrap().clone());
        node.write_manifest(
            name,
            &json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}),
        );
    };
    // containerd supports these from 2.0 on, depending on its runc and the kernel.
    let runtime = cri.status().await.unwrap();
    let default_handler = runtime.runtime_handlers.iter().find(|handler| handler.name.is_empty());
    let features = default_handler.and_then(|handler| handler.features).unwrap_or_default();
    let (mut messages, mut expected_sandboxes) = (Vec::new(), Vec::new());
    if !features.user_namespaces {
        add_pod(&node, "users", json!({"hostUsers": false}));
        messages.push(
            "Failed to create pod sandbox: can't set `spec.hostUsers: false`, runtime does not support user namespaces",
        );
    }
    if !runtime.features.is_some_and(|features| features.supplemental_groups_policy) {
        add_pod(&node, "groups", json!({"securityContext": {"supplementalGroupsPolicy": "Strict"}}));
        messages.push("SupplementalGroupsPolicy=Strict is not supported in this node");
    }
    if !features.recursive_read_only_mounts {
        let mount = json!({"name": "v", "mountPath": "/v", "readOnly": true, "recursiveReadOnly": "Enabled"});
        let container =
            json!({"name": "c", "image": "trireme.local/echo:1", "args": ["sleep", "3600"], "volumeMounts": [mount]});
        add_pod(&node, "ground", json!({"containers": [container], "volumes": [{"name": "v", "emptyDir": {}}]}));
        messages.push("requested recursive read-only mode, but it is not supported by the runtime");
        expected_sandboxes.push("ground-node");
    }
    add_pod(&node, "sysctl", json!({"securityContext": {"sysctls": [{"name": "net.ipv4.ip_forward", "value": "1"}]}}));
    messages.push("forbidden sysctl: \\\"net.ipv4.ip_forward\\\" not allowlisted");
    expected_sandboxes.push("safe-node");
    add_pod(
        &node,
        "safe",
        json!({"securityContext": {"sysctls": [{"name": "net/ipv4/tcp_syncookies", "value": "1"}]}}),
    );
    node.start_kubelet();

    for message in messages {
        let unescaped = message.replace('\\', "");
        wait_until(&format!("the kubelet logs {message}"), || async {
            let log = std::fs::read_to_string(node.path("kubelet.log")).unwrap_or_default();
            (log.contains(message) || log.contains(&unescaped)).then_some(())
        })
        .await;
    }
    wait_until("the other Pod runs", || async {
        let containers = cri.list_containers(None).await.unwrap();
        containers
            .iter()
            .any(|container| container.labels.get("io.kubernetes.pod.name").is_some_and(|pod| pod == "safe-node"))
            .then_some(())
    })
    .await;
    let sandboxes = cri.list_pod_sandboxes(None).await.unwrap();
    let mut names: Vec<&str> =
        sandboxes.iter().filter_map(|sandbox| Some(sandbox.metadata.as_ref()?.name.as_str())).collect();
    names.sort_unstable();
    assert_eq!(names, expected_sandboxes);
    assert_eq!(cri.list_containers(None).await.unwrap().len(), 1, "only the admissible Pod has a container");
}
