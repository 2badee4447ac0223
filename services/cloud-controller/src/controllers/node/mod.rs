//! The cloud node controller: initializes a Node from its instance, and keeps its addresses current.

mod plan;

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use k8s_openapi::api::core::v1::Node;
use serde_json::json;
use trireme_client::{
    Action, Api, Change, EventRecorder, EventType, Object as _, ObjectKey, PatchParams, ReconcileError, Reconciler,
    Store,
};

use super::{Cluster, conditional_patch, provider_error};
use crate::objects::NodeExt as _;
use crate::provider::{self, Instance, Instances};

const WORKERS: usize = 2;
/// Upstream's `--node-status-update-frequency`.
const RESYNC_INTERVAL: Duration = Duration::from_secs(5 * 60);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

pub(super) fn spawn(cluster: &Cluster, provider: Arc<dyn Instances>) {
    let reconciler = NodeController {
        api: cluster.client.api(),
        nodes: cluster.nodes.store(),
        events: cluster.event_recorder("cloud-node-controller"),
        provider,
    };
    let controller = cluster
        .controller("cloud-node")
        .watch_changes(&cluster.nodes, |change| match change {
            Change::Added(node) => vec![node.key()],
            Change::Updated { old, new } if plan::needs_sync(old, new) => vec![new.key()],
            _ => Vec::new(),
        })
        .resync(RESYNC_INTERVAL)
        .skip_span_without_cause();
    cluster.tasks.spawn("cloud-node-controller", controller.run(WORKERS, Arc::new(reconciler)));
}

struct NodeController {
    api: Api<Node>,
    nodes: Store<Node>,
    events: EventRecorder,
    provider: Arc<dyn Instances>,
}

#[async_trait::async_trait]
impl Reconciler for NodeController {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        let Some(node) = self.nodes.get(key) else { return Ok(Action::Done) };
        let instance = provider::call("cloud.InstanceMetadata", self.provider.lookup(&node)).await;
        let instance = match instance.context("failed to get instance metadata").map_err(provider_error)? {
            Instance::Running(instance) => instance,
            // The Node cannot run Pods until its instance appears.
            _ if node.has_taint(plan::UNINITIALIZED_TAINT) => {
                tracing::warn!(node = key.name, "cannot initialize a Node that has no running instance");
                return Ok(Action::RequeueAfter(RETRY_INTERVAL));
            }
            _ => return Ok(Action::Done),
        };
        let params = PatchParams::default();
        let mut node = Node::clone(&node);
        if let Some(addresses) = plan::changed_addresses(&node, &instance) {
            let patch = conditional_patch(&node, json!({"status": {"addresses": addresses}}));
            node = self.api.patch_status(&key.name, &params, &patch).await?;
        }
        if let Some(patch) = plan::init_patch(&node, &instance) {
            self.api.patch(&key.name, &params, &conditional_patch(&node, patch)).await?;
            tracing::info!(node = key.name, provider_id = instance.provider_id, "initialized node");
            self.events.event(&node, EventType::Normal, "Synced", "Node synced successfully");
        }
        Ok(Action::Done)
    }
}
