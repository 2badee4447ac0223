//! The simulated kubelet's Nodes and Leases. This module sends their requests itself, so that it can time each one.

use std::{cell::Cell, convert::Infallible, time::Duration};

use futures::{StreamExt as _, TryStreamExt as _, future::try_join_all, stream};
use http::Method;
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};
use tokio::time::sleep;
use trireme_simulator::node as simulated;

use super::{
    latency::{self, Latencies},
    workload,
};
use crate::harness::client::{Client, Connector};

/// The number of Pods that fit on a node.
pub(super) const MAX_PODS: usize = 110;
/// The number of Pod CIDRs in the cluster's range.
pub(super) const POD_CIDRS: usize = 1 << 15;

const NODES: &str = "/api/v1/nodes";
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
/// The kubelet's default interval between Lease renewals.
const RENEW_INTERVAL: Duration = Duration::from_secs(10);
/// The number of nodes that register concurrently.
const CONCURRENCY: usize = 16;
/// Few enough that a connection's limit of concurrent streams does not delay renewals.
const NODES_PER_CONNECTION: usize = 1000;
const ZONES: usize = 3;

/// The nodes of one cluster.
pub(super) struct Nodes {
    states: Vec<Cell<State>>,
    connections: Vec<Client>,
}

#[derive(Clone, Copy)]
enum State {
    Unregistered,
    Idle,
    Renewing,
}

impl Nodes {
    pub(super) async fn connect(connector: &Connector, count: usize) -> anyhow::Result<Self> {
        let connections = try_join_all((0..count.div_ceil(NODES_PER_CONNECTION)).map(|_| connector.connect())).await?;
        Ok(Self { states: vec![Cell::new(State::Unregistered); count], connections })
    }

    /// Creates the Nodes and their Leases.
    pub(super) async fn register(&self, client: &Client) -> anyhow::Result<()> {
        let register = |number: usize| async move {
            client.send(Method::POST, NODES, node(number)?.to_string().into()).await?;
            let lease = simulated::lease(&name(number), Timestamp::now());
            client.send(Method::POST, LEASES, lease.to_string().into()).await?;
            self.states[number].set(State::Idle);
            anyhow::Ok(())
        };
        stream::iter(0..self.states.len()).map(register).buffer_unordered(CONCURRENCY).try_collect().await
    }

    /// Renews every registered node's Lease once per interval, evenly spread. Like a kubelet, a node has at most one
    /// renewal in flight.
    pub(super) async fn renew_leases(&self, latencies: &Latencies) -> Infallible {
        let renew = |tick: usize| async move {
            let number = tick % self.states.len();
            let (state, client) = (&self.states[number], &self.connections[number % self.connections.len()]);
            match state.get() {
                State::Unregistered => {}
                State::Renewing => latencies.failures.borrow_mut().missed_renewals += 1,
                State::Idle => {
                    state.set(State::Renewing);
                    let path = format!("{LEASES}/{}", name(number));
                    let patch = format!(r#"{{"spec":{{"renewTime":"{}"}}}}"#, now());
                    let result = latencies.time("renew Lease", client.send(Method::PATCH, &path, patch.into())).await;
                    state.set(State::Idle);
                    if let Err(error) = result {
                        let mut failures = latencies.failures.borrow_mut();
                        failures.missed_renewals += 1;
                        failures.last_error = Some(error);
                    }
                }
            }
        };
        latency::repeat(RENEW_INTERVAL.div_f64(self.states.len() as f64), renew).await
    }
}

/// Waits until the controllers have removed the taint of every new node that is ready, and have assigned its Pod CIDR.
pub(super) async fn wait_until_schedulable(client: &Client, has_pod_cidrs: bool) -> anyhow::Result<()> {
    let is_waiting = |node: &Value| {
        let has_taints = node["spec"]["taints"].get(0).is_some();
        (is_ready(node) && (has_taints || (has_pod_cidrs && node["spec"]["podCIDR"].is_null()))).then_some(())
    };
    while !workload::list(client, NODES, is_waiting).await?.is_empty() {
        sleep(Duration::from_secs(1)).await;
    }
    Ok(())
}

/// The number of nodes that the controllers have marked as unresponsive. They stay so, since none reports its status.
pub(super) async fn count_not_ready(client: &Client) -> anyhow::Result<usize> {
    Ok(workload::list(client, NODES, |node| (!is_ready(node)).then_some(())).await?.len())
}

fn is_ready(node: &Value) -> bool {
    let mut conditions = node["status"]["conditions"].as_array().into_iter().flatten();
    conditions.any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
}

fn name(number: usize) -> String {
    format!("node-{number}")
}

/// The current time, formatted as a `MicroTime`.
fn now() -> String {
    format!("{:.6}", Timestamp::now())
}

/// The simulated kubelet's Node, in a zone.
fn node(number: usize) -> anyhow::Result<Value> {
    let mut node = simulated::object(number.try_into()?, Timestamp::now());
    node["metadata"]["labels"]["topology.kubernetes.io/zone"] = json!(format!("zone-{}", number % ZONES));
    for field in ["capacity", "allocatable"] {
        node["status"][field] = json!({"cpu": "32", "memory": "128Gi", "pods": MAX_PODS.to_string()});
    }
    Ok(node)
}
