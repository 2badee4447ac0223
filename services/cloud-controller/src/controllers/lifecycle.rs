//! The cloud node lifecycle controller: deletes a Node whose instance was removed, and taints one that is shut down.
//!
//! As upstream, it checks only Nodes that are not Ready, so a provider's mistake cannot delete a working Node.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Node, Taint};
use serde_json::json;
use trireme_client::{
    Action, Api, Change, DeleteParams, EventRecorder, EventType, Object as _, ObjectKey, PatchParams, ReconcileError,
    Reconciler, Store,
};

use super::{Cluster, conditional_patch};
use crate::objects::NodeExt as _;
use crate::provider::{self, Instance, Instances};

const WORKERS: usize = 2;
const SHUTDOWN_TAINT: &str = "node.cloudprovider.kubernetes.io/shutdown";

pub(super) fn spawn(cluster: &Cluster, provider: Arc<dyn Instances>, period: Duration) {
    let reconciler = LifecycleController {
        api: cluster.client.api(),
        nodes: cluster.nodes.store(),
        events: cluster.event_recorder("cloud-node-lifecycle-controller"),
        provider,
        period,
    };
    let controller = cluster
        .controller("cloud-node-lifecycle")
        .watch_changes(&cluster.nodes, |change| match change {
            Change::Added(node) => vec![node.key()],
            Change::Updated { old, new } if old.is_ready() != new.is_ready() => vec![new.key()],
            _ => Vec::new(),
        })
        .skip_span_without_cause();
    cluster.tasks.spawn("cloud-node-lifecycle-controller", controller.run(WORKERS, Arc::new(reconciler)));
}

struct LifecycleController {
    api: Api<Node>,
    nodes: Store<Node>,
    events: EventRecorder,
    provider: Arc<dyn Instances>,
    period: Duration,
}

#[async_trait::async_trait]
impl Reconciler for LifecycleController {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        let Some(node) = self.nodes.get(key).filter(|node| !node.is_deleting()) else { return Ok(Action::Done) };
        if node.is_ready() {
            self.set_shutdown_taint(&node, false).await?;
            return Ok(Action::Done);
        }
        match self.provider.lookup(&node).await {
            Ok(Instance::Removed) => self.delete(&node).await?,
            Ok(Instance::Stopped) => self.set_shutdown_taint(&node, true).await?,
            Ok(Instance::Running(_) | Instance::Unmanaged) => {}
            Err(error) => {
                metrics::counter!(provider::ERRORS_METRIC).increment(1);
                tracing::warn!(node = key.name, error = format!("{error:#}"), "failed to check the node's instance");
            }
        }
        Ok(Action::RequeueAfter(self.period))
    }
}

impl LifecycleController {
    async fn delete(&self, node: &Node) -> Result<(), ReconcileError> {
        let name = node.name();
        let message = format!("Deleting node {name} because it does not exist in the cloud provider");
        tracing::info!(node = name, "deleting node because its instance was removed");
        self.events.event(node, EventType::Normal, "DeletingNode", message);
        match self.api.delete(name, &DeleteParams::uid(node.uid())).await {
            Err(error) if !error.is_not_found() => {
                let message = format!("Failed deleting node {name}: {error}");
                self.events.event(node, EventType::Warning, "DeletingNodeFailed", message);
                Err(error.into())
            }
            _ => Ok(()),
        }
    }

    async fn set_shutdown_taint(&self, node: &Node, present: bool) -> Result<(), ReconcileError> {
        if node.has_taint(SHUTDOWN_TAINT) == present {
            return Ok(());
        }
        let mut taints = node.taints_without(SHUTDOWN_TAINT);
        if present {
            taints.push(Taint { key: SHUTDOWN_TAINT.to_owned(), effect: "NoSchedule".to_owned(), ..Taint::default() });
        }
        let patch = conditional_patch(node, json!({"spec": {"taints": taints}}));
        self.api.patch(node.name(), &PatchParams::default(), &patch).await?;
        Ok(())
    }
}
