//! PodTopologyLabels: a Pod that is bound to a node carries the node's zone and region.

use std::sync::Arc;

use async_trait::async_trait;
use trireme_kinds::Kind;
use trireme_machinery::meta;
use trireme_machinery::status::Status;

use super::{Attributes, Operation, Plugin};
use crate::types::Objects;

const LABELS: [&str; 2] = ["topology.kubernetes.io/zone", "topology.kubernetes.io/region"];

/// The `PodTopologyLabels` admission plugin.
pub(crate) struct PodTopologyLabels {
    objects: Arc<dyn Objects>,
    nodes: Arc<Kind>,
}

impl PodTopologyLabels {
    /// Reads `nodes` from the cache.
    #[must_use]
    pub(crate) fn new(objects: Arc<dyn Objects>, nodes: Arc<Kind>) -> Self {
        Self { objects, nodes }
    }
}

#[async_trait]
impl Plugin for PodTopologyLabels {
    fn name(&self) -> &'static str {
        "PodTopologyLabels"
    }

    async fn mutate(&self, attributes: &mut Attributes<'_>) -> Result<(), Status> {
        if attributes.operation != Operation::Create {
            return Ok(());
        }
        let object = attributes.object();
        let binding = attributes.is_subresource("", "pods", "binding");
        let node = if binding && object["target"]["kind"] == "Node" {
            &object["target"]["name"]
        } else if attributes.is_resource("", "pods") {
            &object["spec"]["nodeName"]
        } else {
            return Ok(());
        };
        let node = node.as_str().and_then(|name| self.objects.reader().get(&self.nodes, "", name));
        let Some(node) = node else { return Ok(()) };
        let Some(object) = attributes.object.as_deref_mut() else { return Ok(()) };
        for label in LABELS {
            if let Some(value) = node.label(label) {
                meta::set_label(object, label, value);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use trireme_kinds::Registry;

    use super::*;
    use crate::admission::testing::{FakeStore, Write};

    /// Upstream's plugin skips the legacy `bindings` resource.
    #[tokio::test]
    async fn pods_and_their_binding_subresource_get_the_zone() {
        let metadata = json!({"name": "n", "labels": {"topology.kubernetes.io/zone": "z", "other": "o"}});
        let objects = FakeStore::cached(vec![json!({"apiVersion": "v1", "kind": "Node", "metadata": metadata})]);
        let plugin = PodTopologyLabels::new(objects, Registry::builtin().by_resource("", "v1", "nodes").unwrap());
        let (binding, zone) =
            (json!({"target": {"kind": "Node", "name": "n"}}), json!({"topology.kubernetes.io/zone": "z"}));
        for (write, labels) in [
            (Write::create("", "pods", json!({"spec": {"nodeName": "n"}})), zone.clone()),
            (Write::create("", "pods", binding.clone()).subresource("binding"), zone),
            (Write::create("", "bindings", binding), json!(null)),
        ] {
            assert_eq!(write.mutate(&plugin).await.unwrap()["metadata"]["labels"], labels);
        }
    }
}
