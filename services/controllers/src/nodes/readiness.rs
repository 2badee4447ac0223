//! Marks the Pods of an unresponsive node as not ready.

use std::sync::Arc;

use k8s_openapi::api::core::v1::Node;
use serde_json::json;
use trireme_client::{
    Action, Change, Client, Clock, Controller, EventRecorder, EventType, Object, ObjectKey, Patch, PatchParams,
    ReconcileError, Reconciler, Store,
};

use crate::cluster::{Cluster, PODS_BY_NODE};
use crate::common::{conditions, pods};
use crate::slim::Pod;

const NAME: &str = "pod-readiness";

struct Readiness {
    client: Client,
    events: EventRecorder,
    pods: Store<Pod>,
    nodes: Store<Node>,
    clock: Clock,
}

/// Builds the controller and its reconciler.
pub(crate) fn controller(cluster: &Cluster) -> (Controller, Arc<dyn Reconciler>) {
    let (pods, nodes) = (cluster.pods(), cluster.nodes());
    let (pod_store, node_store) = (pods.store(), nodes.store());
    let controller = cluster
        .controller(NAME)
        .watch(&pods, move |pod| if is_stale_ready(pod, &node_store) { vec![pod.key()] } else { Vec::new() })
        .depends_on(&nodes, move |change| match change {
            Change::Added(node) | Change::Updated { new: node, .. } if is_unresponsive(node) => {
                let pods = pod_store.by_index(PODS_BY_NODE, &node.key().name);
                pods.iter().filter(|pod| pods::is_ready(pod)).map(|pod| pod.key()).collect()
            }
            _ => Vec::new(),
        });
    let reconciler = Readiness {
        client: cluster.client.clone(),
        events: cluster.event_recorder("node-controller"),
        pods: pods.store(),
        nodes: nodes.store(),
        clock: cluster.clock.clone(),
    };
    (controller, Arc::new(reconciler))
}

fn is_unresponsive(node: &Node) -> bool {
    conditions::of_node(node, "Ready").is_some_and(|condition| condition.status == "Unknown")
}

/// Whether the Pod is marked ready although its node is unresponsive.
fn is_stale_ready(pod: &Pod, nodes: &Store<Node>) -> bool {
    let node = || nodes.find("", pod.spec.as_ref()?.node_name.as_deref()?);
    pods::is_ready(pod) && node().is_some_and(|node| is_unresponsive(&node))
}

#[async_trait::async_trait]
impl Reconciler for Readiness {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        let Some(pod) = self.pods.get(key).filter(|pod| is_stale_ready(pod, &self.nodes)) else {
            return Ok(Action::Done);
        };
        let patch = Patch::Strategic(json!({
            // Conditional on the cached version.
            "metadata": {"uid": pod.uid(), "resourceVersion": pod.metadata.resource_version},
            "status": {"conditions": [
                {"type": "Ready", "status": "False", "lastTransitionTime": self.clock.now_seconds().to_string()},
            ]},
        }));
        let api = self.client.namespaced::<Pod>(&key.namespace);
        match api.patch_status(&key.name, &PatchParams::default(), &patch).await {
            Ok(_) => self.events.event(&*pod, EventType::Warning, "NodeNotReady", "Node is not ready"),
            Err(error) if error.is_not_found() => {}
            Err(error) => return Err(error.into()),
        }
        Ok(Action::Done)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ready_pod_on_an_unresponsive_node_is_stale() {
        let node = |name: &str, ready: &str| -> Node {
            let conditions = json!([{"type": "Ready", "status": ready}]);
            serde_json::from_value(json!({"metadata": {"name": name}, "status": {"conditions": conditions}})).unwrap()
        };
        let nodes = Store::of(Vec::new(), [node("well", "True"), node("ill", "False"), node("silent", "Unknown")]);
        let pod = |node: Option<&str>, ready: &str| -> Pod {
            let conditions = json!([{"type": "Ready", "status": ready}]);
            let spec = json!({"nodeName": node, "containers": []});
            serde_json::from_value(json!({"spec": spec, "status": {"conditions": conditions}})).unwrap()
        };
        assert!(is_stale_ready(&pod(Some("silent"), "True"), &nodes));
        assert!(!is_stale_ready(&pod(Some("silent"), "False"), &nodes));
        // A node that reports itself not ready still reports its Pods.
        for node in [Some("well"), Some("ill"), Some("gone"), None] {
            assert!(!is_stale_ready(&pod(node, "True"), &nodes), "{node:?}");
        }
    }
}
