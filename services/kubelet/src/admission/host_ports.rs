//! Host ports: two Pods cannot use the same one.

use k8s_openapi::api::core::v1::{ContainerPort, Pod};

/// Whether one of the Pod's host ports is also one of the other's.
pub(super) fn has_conflict(pod: &Pod, other: &Pod) -> bool {
    host_ports(pod).any(|requested| host_ports(other).any(|used| overlap(requested, used)))
}

/// The host ports of regular containers and sidecars. Other init containers are excluded.
fn host_ports(pod: &Pod) -> impl Iterator<Item = &ContainerPort> {
    let containers = pod.spec.iter().flat_map(|spec| {
        let sidecars = spec.init_containers.iter().flatten();
        spec.containers.iter().chain(sidecars.filter(|container| container.restart_policy.as_deref() == Some("Always")))
    });
    let ports = containers.flat_map(|container| container.ports.iter().flatten());
    ports.filter(|port| port.host_port.is_some_and(|number| number > 0))
}

fn overlap(a: &ContainerPort, b: &ContainerPort) -> bool {
    let same_address = address(a).zip(address(b)).is_none_or(|(a, b)| a == b);
    a.host_port == b.host_port && protocol(a) == protocol(b) && same_address
}

/// `None` for all of the node's addresses.
fn address(port: &ContainerPort) -> Option<&str> {
    port.host_ip.as_deref().filter(|address| !matches!(*address, "" | "0.0.0.0"))
}

fn protocol(port: &ContainerPort) -> &str {
    port.protocol.as_deref().unwrap_or("TCP")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn pod(spec: Value) -> Pod {
        serde_json::from_value(json!({"metadata": {}, "spec": spec})).unwrap()
    }

    #[test]
    fn ports_conflict_by_number_protocol_and_address() {
        let pod_with_port = |port: Value| pod(json!({"containers": [{"name": "c", "ports": [port]}]}));
        let used = pod_with_port(json!({"containerPort": 1, "hostPort": 80, "hostIP": "127.0.0.1", "protocol": "TCP"}));
        for (port, conflicts) in [
            (json!({"containerPort": 2, "hostPort": 80}), true),
            (json!({"containerPort": 2, "hostPort": 80, "hostIP": "0.0.0.0"}), true),
            (json!({"containerPort": 2, "hostPort": 80, "hostIP": "127.0.0.1"}), true),
            (json!({"containerPort": 2, "hostPort": 80, "hostIP": "127.0.0.2"}), false),
            (json!({"containerPort": 2, "hostPort": 80, "protocol": "UDP"}), false),
            (json!({"containerPort": 1, "hostPort": 81}), false),
            (json!({"containerPort": 80}), false),
        ] {
            assert_eq!(has_conflict(&pod_with_port(port.clone()), &used), conflicts, "{port}");
        }
    }

    #[test]
    fn init_container_ports_count_only_for_sidecars() {
        let pod_with_policy = |policy: Value| {
            let init = json!({"name": "i", "restartPolicy": policy, "ports": [{"containerPort": 1, "hostPort": 80}]});
            pod(json!({"containers": [], "initContainers": [init]}))
        };
        let sidecar = pod_with_policy(json!("Always"));
        assert!(has_conflict(&sidecar, &sidecar));
        assert!(!has_conflict(&pod_with_policy(Value::Null), &sidecar));
    }
}
