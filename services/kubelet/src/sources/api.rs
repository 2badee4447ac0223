//! Pods that the API server has bound to this node.

use crate::admission;
use crate::manager::{FromApi, Manager, NodeChanged, StartCount};
use k8s_openapi::api::core::v1::{Node, Pod};
use std::sync::Arc;
use std::time::{Duration, Instant};
use trireme_client::context::untraced;
use trireme_client::{Change, Client, Informer, Tasks};
use trireme_service::actor::Address;

/// A burst of new Pods is admitted against one copy of the Node for this long.
const NODE_MAX_AGE: Duration = Duration::from_secs(1);
const NODE_TIMEOUT: Duration = Duration::from_secs(5);

/// Forwards the node's Pods to the manager, and all of them again whenever the manager has restarted.
pub(crate) async fn follow(
    client: Client,
    node: String,
    tasks: Tasks,
    manager: Address<Manager>,
    mut starts: StartCount,
) {
    let informer = Informer::<Pod>::builder(&client).fields(format!("spec.nodeName={node}")).start(&tasks);
    loop {
        starts.mark_unchanged();
        let forwarder = Forwarder { client: &client, node_name: &node, manager: &manager, node: None };
        tokio::select! {
            () = forwarder.run(&informer) => return,
            changed = starts.changed() => {
                if changed.is_err() { return }
            }
        }
    }
}

struct Forwarder<'a> {
    client: &'a Client,
    node_name: &'a str,
    manager: &'a Address<Manager>,
    /// The Node as the manager has it, and when it was read.
    node: Option<(Arc<Node>, Instant)>,
}

impl Forwarder<'_> {
    async fn run(mut self, informer: &Informer<Pod>) {
        let mut events = informer.subscribe();
        informer.synced().await;
        // The manager needs the whole list before it can tell which containers are orphans.
        let pods = informer.store().list();
        for pod in &pods {
            self.refresh_node_for(pod).await;
        }
        self.send(FromApi::Synced(pods)).await;
        while let Some(event) = events.recv().await {
            let message = match event.change {
                Change::Added(pod) => {
                    self.refresh_node_for(&pod).await;
                    FromApi::Pod { pod, cause: event.cause }
                }
                Change::Updated { new: pod, .. } => FromApi::Pod { pod, cause: event.cause },
                Change::Deleted(pod) => FromApi::Gone { pod, cause: event.cause },
            };
            self.send(message).await;
        }
    }

    /// Sends the manager the Node to admit this Pod against. A rejection is final, so it is never based on a cached
    /// copy.
    async fn refresh_node_for(&mut self, pod: &Pod) {
        let is_usable = |(node, read_at): &(Arc<Node>, Instant)| {
            read_at.elapsed() < NODE_MAX_AGE && !admission::node::needs_current_node(pod, node)
        };
        if !admission::needs_admission(pod) || self.node.as_ref().is_some_and(is_usable) {
            return;
        }
        let node = self.read_node().await.map(Arc::new);
        self.node = node.clone().map(|node| (node, Instant::now()));
        if let Err(error) = self.manager.send(NodeChanged(node)).await {
            tracing::error!(%error, "failed to send the Node to the Pod manager");
        }
    }

    async fn read_node(&self) -> Option<Node> {
        let nodes = self.client.api::<Node>();
        let error = match tokio::time::timeout(NODE_TIMEOUT, untraced(nodes.get(self.node_name))).await {
            Ok(Ok(node)) => return Some(node),
            Ok(Err(error)) => error.to_string(),
            Err(elapsed) => elapsed.to_string(),
        };
        tracing::warn!(error, "failed to get the Node; admitting a Pod without checking labels and taints");
        None
    }

    async fn send(&self, message: FromApi) {
        if let Err(error) = self.manager.send(message).await {
            tracing::error!(%error, "failed to send a Pod to the Pod manager");
        }
    }
}
