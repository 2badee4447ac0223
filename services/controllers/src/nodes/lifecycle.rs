//! Marks nodes without heartbeats as Unknown, and turns their conditions into taints. Runs every
//! `--node-monitor-period`.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Node;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::time::Instant;
use trireme_client::{
    Action, Client, Clock, Controller, Error, EventRecorder, Object, ObjectKey, Patch, PatchParams, ReconcileError,
    Reconciler, Store,
};

use super::health::{self, Heartbeats};
use super::monitor::Monitor;
use super::taints;
use super::zones::EvictionRates;
use super::{record_event, record_status_event};
use crate::cluster::Cluster;
use crate::common::conditions;
use crate::test_clock;

const NAME: &str = "node-lifecycle";
const LEASE_NAMESPACE: &str = "kube-node-lease";
/// The number of instants per period at which nodes are checked.
const CHECKS_PER_PERIOD: u32 = 20;
/// Deprecated labels that mirror their replacements.
const LEGACY_LABELS: [(&str, &str); 2] =
    [("kubernetes.io/os", "beta.kubernetes.io/os"), ("kubernetes.io/arch", "beta.kubernetes.io/arch")];

struct Nodes {
    client: Client,
    events: EventRecorder,
    nodes: Store<Node>,
    leases: Store<Lease>,
    clock: Clock,
    started: Instant,
    period: Duration,
    grace: Duration,
    startup_grace: Duration,
    monitor: Mutex<Monitor>,
}

/// Builds the controller and its reconciler.
pub(crate) fn controller(cluster: &Cluster) -> (Controller, Arc<dyn Reconciler>) {
    let (nodes, leases) = (cluster.nodes(), cluster.node_leases());
    let controller =
        cluster.leader_controller(NAME).skip_span_without_cause().watch(&nodes, |node| vec![node.key()]).reads(&leases);
    let config = &cluster.config;
    let rates = EvictionRates {
        normal: config.node_eviction_rate,
        secondary: config.secondary_node_eviction_rate,
        large_cluster_size: config.large_cluster_size_threshold,
        unhealthy_threshold: config.unhealthy_zone_threshold,
    };
    let reconciler = Nodes {
        client: cluster.client.clone(),
        events: cluster.event_recorder("node-controller"),
        nodes: nodes.store(),
        leases: leases.store(),
        clock: cluster.clock.clone(),
        started: Instant::now(),
        period: config.node_monitor_period,
        grace: config.node_monitor_grace_period,
        startup_grace: config.node_startup_grace_period,
        monitor: Mutex::new(Monitor::new(config.node_monitor_period, rates)),
    };
    (controller, Arc::new(reconciler))
}

#[async_trait::async_trait]
impl Reconciler for Nodes {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        let Some(node) = self.nodes.get(key) else {
            if let Some(node) = self.monitor.lock().forget(&key.name) {
                record_event(
                    &self.events,
                    &node,
                    "RemovingNode",
                    &format!("Removing Node {} from Controller", key.name),
                );
            }
            return Ok(Action::Done);
        };
        let is_beating = |name: &str| self.nodes.find("", name).is_some_and(|node| test_clock::is_beating(&node));
        self.monitor.lock().follow_clock(self.clock.offset(), is_beating);
        let node = if self.is_unresponsive(&node) && self.confirm_unresponsive(&node).await? {
            self.mark_unknown(node).await?
        } else {
            node
        };
        let retry_after = self.sync_labels_and_taints(&node).await?;
        retry_after.inspect(|delay| self.clock.stop_after(*delay));
        let next_check = until_next_check(self.period, self.started.elapsed());
        Ok(Action::RequeueAfter(retry_after.map_or(next_check, |delay| delay.min(next_check))))
    }
}

/// One period, shortened so that the checks of many nodes fall on the same few instants and share their wake-ups.
fn until_next_check(period: Duration, uptime: Duration) -> Duration {
    let step = (period / CHECKS_PER_PERIOD).as_nanos().max(1);
    period.saturating_sub(Duration::from_nanos((uptime.as_nanos() % step) as u64))
}

impl Nodes {
    fn renew_time(&self, name: &str) -> Option<jiff::Timestamp> {
        let lease = self.leases.find(LEASE_NAMESPACE, name)?;
        lease.spec.as_ref()?.renew_time.as_ref().map(|t| t.0)
    }

    /// Whether the cached heartbeats are older than the grace period.
    fn is_unresponsive(&self, node: &Arc<Node>) -> bool {
        let name = node.key().name;
        let heartbeats = Heartbeats::of(node, self.renew_time(&name));
        let mut monitor = self.monitor.lock();
        let now = monitor.now();
        let since_heartbeat = monitor.observe(node, heartbeats, now);
        drop(monitor);
        let grace = health::grace_period(node, self.grace, self.startup_grace);
        // A test's clock must stop until the node is marked: a late heartbeat or a failed write takes another check. One
        // period after the grace period has ended, that check is certain to be due.
        if !test_clock::is_beating(node) && conditions::of_node(node, "Ready").is_none_or(|it| it.status != "Unknown") {
            self.clock.stop_after(grace.saturating_sub(since_heartbeat.unwrap_or_default()) + self.period);
        }
        let Some(since_heartbeat) = since_heartbeat else {
            record_event(&self.events, node, "RegisteredNode", &format!("Registered Node {name} in Controller"));
            return false;
        };
        since_heartbeat > grace
    }

    /// Reads the Lease from the API server, since the informer may be behind or disconnected.
    async fn confirm_unresponsive(&self, node: &Node) -> Result<bool, Error> {
        let lease = self.client.namespaced::<Lease>(LEASE_NAMESPACE).get_opt(&node.key().name).await;
        let mut monitor = self.monitor.lock();
        if lease.as_ref().is_err_and(Error::is_outcome_unknown) {
            monitor.record_read_failure();
        }
        let renewed = lease?.and_then(|l| l.spec?.renew_time).map(|t| t.0);
        let now = monitor.now();
        Ok(monitor.confirm_unresponsive(node, Heartbeats::of(node, renewed), now))
    }

    async fn mark_unknown(&self, node: Arc<Node>) -> Result<Arc<Node>, Error> {
        let Some(unknown) = health::unknown_conditions(&node, self.clock.now_seconds()) else { return Ok(node) };
        let was_ready = conditions::of_node(&node, "Ready").is_some_and(|c| c.status == "True");
        // The cached Node is incomplete, so patch it, conditionally on this version.
        let patch = Patch::Strategic(json!({
            "metadata": {"uid": node.uid(), "resourceVersion": node.metadata.resource_version},
            "status": {"conditions": unknown},
        }));
        let next = self.client.api::<Node>().patch_status(&node.key().name, &PatchParams::default(), &patch).await?;
        if was_ready {
            record_status_event(&self.events, &next, "NodeNotReady");
        }
        Ok(Arc::new(next))
    }

    /// Updates taints and labels. Returns a requeue delay if a taint is rate-limited.
    async fn sync_labels_and_taints(&self, node: &Node) -> Result<Option<Duration>, Error> {
        let (eviction, retry_after) = {
            let mut monitor = self.monitor.lock();
            let now = monitor.now();
            monitor.decide_eviction(node, || self.nodes.list(), now)
        };
        let mut patch = serde_json::Map::new();
        if let Some(taints) = taints::plan(node, eviction, self.clock.now_seconds()) {
            patch.insert("spec".to_owned(), json!({"taints": taints}));
        }
        let mut metadata = serde_json::Map::new();
        let labels = missing_labels(node);
        if !labels.is_empty() {
            metadata.insert("labels".to_owned(), Value::Object(labels));
        }
        if !patch.is_empty() || !metadata.is_empty() {
            // The whole list of taints is replaced, so the write is conditional on the version.
            metadata.insert("resourceVersion".to_owned(), json!(node.metadata.resource_version));
            patch.insert("metadata".to_owned(), Value::Object(metadata));
            let patch = Patch::Merge(Value::Object(patch));
            self.client.api::<Node>().patch(&node.key().name, &PatchParams::default(), &patch).await?;
        }
        Ok(retry_after)
    }
}

fn missing_labels(node: &Node) -> serde_json::Map<String, Value> {
    let label = |name: &str| node.metadata.labels.as_ref().and_then(|l| l.get(name));
    LEGACY_LABELS
        .iter()
        .filter(|(new, old)| label(new).is_some() && label(new) != label(old))
        .map(|(new, old)| ((*old).to_owned(), json!(label(new))))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checks_coincide_and_are_at_most_a_period_apart() {
        let next_ms =
            |now| now + until_next_check(Duration::from_secs(5), Duration::from_millis(now)).as_millis() as u64;
        assert_eq!([1000, 1003, 1249, 1250].map(next_ms), [6000, 6000, 6000, 6250]);
    }
}
