//! The Node and the Lease of a simulated machine.

use std::net::Ipv4Addr;

use jiff::Timestamp;
use serde_json::{Value, json};
use trireme_machinery::{go, time};
use trireme_testing::simulation::NODE_LABEL;

/// The namespace of the Leases.
pub const LEASE_NAMESPACE: &str = "kube-node-lease";
/// The addresses of nodes follow this one. The range is reserved for benchmarks, so it leads nowhere.
const NETWORK: Ipv4Addr = Ipv4Addr::new(198, 18, 0, 0);
const VERSION: &str = "v1.37.2";

/// The name of the node with this number.
#[must_use]
pub fn name(number: u32) -> String {
    format!("node-{number}")
}

/// A ready Node, with what every kubelet reports.
#[must_use]
pub fn object(number: u32, now: Timestamp) -> Value {
    let name = name(number);
    let architecture = go::architecture();
    let resources = json!({"cpu": "64", "memory": "256Gi", "ephemeral-storage": "1Ti", "pods": "250"});
    let id = format!("00000000-0000-4000-8000-{number:012x}");
    json!({
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {
            "name": name,
            "labels": {
                "kubernetes.io/hostname": name,
                "kubernetes.io/os": "linux",
                "kubernetes.io/arch": architecture,
                "beta.kubernetes.io/os": "linux",
                "beta.kubernetes.io/arch": architecture,
                NODE_LABEL: "true",
            },
        },
        "status": {
            "capacity": resources,
            "allocatable": resources,
            "conditions": conditions(now),
            "addresses": [
                {"type": "InternalIP", "address": Ipv4Addr::from_bits(NETWORK.to_bits() + number)},
                {"type": "Hostname", "address": name},
            ],
            "daemonEndpoints": {"kubeletEndpoint": {"Port": 10250}},
            "nodeInfo": {
                "architecture": architecture,
                "operatingSystem": "linux",
                "osImage": "Simulated",
                "kernelVersion": "6.12.0",
                "containerRuntimeVersion": "simulated://1.0.0",
                "kubeletVersion": VERSION,
                "kubeProxyVersion": "",
                "machineID": id.replace('-', ""),
                "systemUUID": id,
                "bootID": id,
            },
        },
    })
}

/// Makes a Node say that it runs no containers, in the columns that `kubectl get nodes` prints.
pub(crate) fn mark(node: &mut Value) {
    node["metadata"]["labels"]["node-role.kubernetes.io/simulated"] = json!("");
    node["status"]["nodeInfo"]["osImage"] = json!("Simulated: no container runs");
}

/// The conditions of a healthy node.
pub(crate) fn conditions(now: Timestamp) -> Value {
    let now = time::format(now);
    let all = [
        ("MemoryPressure", "False", "KubeletHasSufficientMemory", "kubelet has sufficient memory available"),
        ("DiskPressure", "False", "KubeletHasNoDiskPressure", "kubelet has no disk pressure"),
        ("PIDPressure", "False", "KubeletHasSufficientPID", "kubelet has sufficient PID available"),
        ("Ready", "True", "KubeletReady", "kubelet is posting ready status"),
    ];
    Value::from_iter(all.map(|(kind, status, reason, message)| {
        json!({
            "type": kind, "status": status, "reason": reason, "message": message,
            "lastHeartbeatTime": now, "lastTransitionTime": now,
        })
    }))
}

/// A node's Lease, renewed at this time.
#[must_use]
pub fn lease(node: &str, now: Timestamp) -> Value {
    json!({
        "apiVersion": "coordination.k8s.io/v1",
        "kind": "Lease",
        "metadata": {"name": node, "namespace": LEASE_NAMESPACE},
        "spec": {"holderIdentity": node, "leaseDurationSeconds": 40, "renewTime": time::format_micro(now)},
    })
}
