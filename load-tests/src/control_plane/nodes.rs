//! Simulated nodes: Node objects that are ready and renew their Leases, but have no kubelet and run no Pods.

use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use http::Method;
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::latency::{self, Latencies};
use crate::harness::client::Client;

/// The number of Pods that fit on a node.
pub(super) const MAX_PODS: usize = 110;

const NODES: &str = "/api/v1/nodes";
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
/// The kubelet's default interval between Lease renewals.
const RENEW_INTERVAL: Duration = Duration::from_secs(10);
/// The number of nodes that register concurrently.
const CONCURRENCY: usize = 16;
const ZONES: usize = 3;

/// Creates the Nodes and their Leases.
pub(super) async fn register(client: &Client, count: usize) -> anyhow::Result<()> {
    let register = |number| async move {
        client.send(Method::POST, NODES, node(number).to_string().into()).await?;
        let spec = json!({"holderIdentity": name(number), "leaseDurationSeconds": 40, "renewTime": now()});
        let lease = json!({"metadata": {"name": name(number)}, "spec": spec});
        client.send(Method::POST, LEASES, lease.to_string().into()).await
    };
    stream::iter(0..count).map(register).buffer_unordered(CONCURRENCY).try_collect().await
}

/// Waits until the controllers have removed the taint of every new node, and have assigned its Pod CIDR.
pub(super) async fn wait_until_schedulable(client: &Client) -> anyhow::Result<()> {
    loop {
        let nodes = client.get(NODES).await?;
        let count = |field: &str| nodes.matches(field).count();
        if count(r#""taints":"#) == 0 && count(r#""podCIDR":"#) == count(r#""allocatable":"#) {
            return Ok(());
        }
        sleep(Duration::from_secs(1)).await;
    }
}

/// Renews every node's Lease once per interval, evenly spread. Returns only if a request fails.
pub(super) async fn renew_leases(client: &Client, count: usize, latencies: &Latencies) -> anyhow::Result<()> {
    let renew = |tick: usize| {
        let path = format!("{LEASES}/{}", name(tick % count));
        let patch = format!(r#"{{"spec":{{"renewTime":"{}"}}}}"#, now());
        async move { latencies.time("renew Lease", client.send(Method::PATCH, &path, patch.into())).await }
    };
    latency::repeat(RENEW_INTERVAL / u32::try_from(count)?, renew).await
}

fn name(number: usize) -> String {
    format!("node-{number}")
}

/// The current time, formatted as a `MicroTime`.
fn now() -> String {
    format!("{:.6}", Timestamp::now())
}

fn node(number: usize) -> Value {
    let resources = json!({"cpu": "32", "memory": "128Gi", "pods": MAX_PODS.to_string()});
    let now = format!("{:.0}", Timestamp::now());
    let condition = |kind: &str, status: &str| json!({"type": kind, "status": status, "lastHeartbeatTime": now, "lastTransitionTime": now});
    json!({
        "metadata": {
            "name": name(number),
            "labels": {
                "kubernetes.io/hostname": name(number),
                "topology.kubernetes.io/zone": format!("zone-{}", number % ZONES),
            },
        },
        "status": {
            "capacity": resources,
            "allocatable": resources,
            "conditions": [
                condition("Ready", "True"),
                condition("MemoryPressure", "False"),
                condition("DiskPressure", "False"),
                condition("PIDPressure", "False"),
            ],
        },
    })
}
