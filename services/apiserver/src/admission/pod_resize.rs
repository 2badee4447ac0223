//! PodResizeValidator: rejects a resize beyond the node's allocatable resources.

use std::sync::Arc;

use async_trait::async_trait;
use trireme_kinds::Kind;
use trireme_machinery::go::quote;
use trireme_machinery::quantity::Quantity;
use trireme_machinery::status::Status;
use trireme_machinery::{meta, resources};

use super::{Attributes, Operation, Plugin};
use crate::pod::text;
use crate::types::{Objects, Stored};

const OS_LABEL: &str = "kubernetes.io/os";

/// The `PodResizeValidator` admission plugin.
pub(crate) struct PodResizeValidator {
    objects: Arc<dyn Objects>,
    nodes: Arc<Kind>,
}

impl PodResizeValidator {
    /// Reads `nodes` from the cache.
    #[must_use]
    pub(crate) fn new(objects: Arc<dyn Objects>, nodes: Arc<Kind>) -> Self {
        Self { objects, nodes }
    }
}

/// The node of a Pod whose spec is being updated, or `None` if there is nothing to check against a node.
pub(super) fn node_of_updated_pod(
    attributes: &Attributes<'_>,
    objects: &dyn Objects,
    nodes: &Kind,
) -> Result<Option<Arc<Stored>>, Status> {
    let pod = attributes.object();
    let name = text(&pod["spec"], "nodeName");
    if name.is_empty() || attributes.old.is_some_and(|old| meta::generation(old) == meta::generation(pod)) {
        return Ok(None);
    }
    let not_found = || attributes.forbidden(format!("node {} not found", quote(name)));
    objects.reader().get(nodes, "", name).ok_or_else(not_found).map(Some)
}

#[async_trait]
impl Plugin for PodResizeValidator {
    fn name(&self) -> &'static str {
        "PodResizeValidator"
    }

    async fn validate(&self, attributes: &Attributes<'_>) -> Result<(), Status> {
        if !attributes.is_subresource("", "pods", "resize") || attributes.operation != Operation::Update {
            return Ok(());
        }
        let Some(node) = node_of_updated_pod(attributes, &*self.objects, &self.nodes)? else { return Ok(()) };
        if let Some(os) = node.label(OS_LABEL).filter(|os| *os != "linux") {
            let (node, os) = (quote(&node.name), quote(os));
            let reason = format!("pod resize is only supported on linux nodes, node {node} is {os}");
            return Err(attributes.forbidden(reason).with_cause("UnsupportedPlatform", "", ""));
        }
        let allocatable = resources::read(&node.value()["status"]["allocatable"]);
        let requests = resources::of_pod_with_overhead(&attributes.object()["spec"], "requests");
        let shortfall = |name: &str, amount: fn(&Quantity) -> i64| {
            let (requested, available) =
                (requests.get(name)?, allocatable.get(name).cloned().unwrap_or_else(Quantity::zero));
            (*requested > available)
                .then(|| format!("{name}, requested: {}, allocatable: {}", amount(requested), amount(&available)))
        };
        let cpu = shortfall("cpu", Quantity::milli_value);
        let shortfalls: Vec<String> = cpu.into_iter().chain(shortfall("memory", Quantity::value)).collect();
        if shortfalls.is_empty() {
            return Ok(());
        }
        let reason = format!("node didn't have enough allocatable resources: {}", shortfalls.join("; "));
        Err(attributes.forbidden(reason).with_cause("NodeCapacity", "", ""))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use trireme_kinds::Registry;

    use super::*;
    use crate::admission::testing::{FakeStore, Write};

    async fn resize(os: &str, node: &str, cpu: &str, memory: &str) -> Result<(), Status> {
        let metadata = json!({"name": "n", "labels": {OS_LABEL: os}});
        let status = json!({"allocatable": {"cpu": "2", "memory": "1Gi"}});
        let node_object = json!({"apiVersion": "v1", "kind": "Node", "metadata": metadata, "status": status});
        let nodes = Registry::builtin().by_resource("", "v1", "nodes").unwrap();
        let plugin = PodResizeValidator::new(FakeStore::cached(vec![node_object]), nodes);
        let pod = |generation: i64, requests: Value| {
            let container = json!({"name": "c", "resources": {"requests": requests}});
            json!({"metadata": {"name": "p", "generation": generation}, "spec": {"nodeName": node, "containers": [container]}})
        };
        let (old, new) = (pod(1, json!({"cpu": "1"})), pod(2, json!({"cpu": cpu, "memory": memory})));
        Write::update("", "pods", old, new).subresource("resize").validate(&plugin).await
    }

    #[tokio::test]
    async fn resize_must_fit_the_node() {
        resize("linux", "n", "2", "1Gi").await.unwrap();
        resize("linux", "", "9", "9Gi").await.unwrap();
        let rejected = resize("linux", "n", "2500m", "2Gi").await.unwrap_err();
        let reason = "pods \"p\" is forbidden: node didn't have enough allocatable resources: cpu, requested: 2500, allocatable: \
                   2000; memory, requested: 2147483648, allocatable: 1073741824";
        assert_eq!((rejected.code, rejected.message.as_str()), (403, reason));
        assert!(rejected.has_cause("NodeCapacity"));
        assert_eq!(
            resize("linux", "m", "1", "1").await.unwrap_err().message,
            "pods \"p\" is forbidden: node \"m\" not found"
        );
        let rejected = resize("windows", "n", "2", "1Gi").await.unwrap_err();
        let reason = "pods \"p\" is forbidden: pod resize is only supported on linux nodes, node \"n\" is \"windows\"";
        assert_eq!(rejected.message, reason);
        assert!(rejected.has_cause("UnsupportedPlatform"));
    }
}
