//! NodeDeclaredFeatureValidator: rejects updates of a running Pod that need a feature which its node has not declared.

use std::sync::Arc;

use async_trait::async_trait;
use serde_json::Value;
use trireme_kinds::Kind;
use trireme_machinery::go::quote;
use trireme_machinery::resources;
use trireme_machinery::status::Status;

use super::pod_resize::node_of_updated_pod;
use super::{Attributes, Operation, Plugin};
use crate::pod::items;
use crate::types::Objects;

/// Whether an update requires the feature.
type RequiresFeature = fn(new: &Value, old: &Value) -> bool;

/// The node features that a Pod update can require, by name. Others belong to feature gates that are off by default.
const FEATURES: [(&str, RequiresFeature); 2] = [
    ("InPlacePodLevelResourcesVerticalScaling", |new, old| !resources_equal(&new["resources"], &old["resources"])),
    ("InPlacePodVerticalScalingInitContainers", |new, old| {
        let mut pairs = items(&new["initContainers"]).zip(items(&old["initContainers"]));
        pairs.any(|(new, old)| {
            old["restartPolicy"] != "Always" && !resources_equal(&new["resources"], &old["resources"])
        })
    }),
];

fn resources_equal(new: &Value, old: &Value) -> bool {
    ["requests", "limits"].iter().all(|key| resources::read(&new[key]) == resources::read(&old[key]))
}

/// The `NodeDeclaredFeatureValidator` admission plugin.
pub(crate) struct NodeDeclaredFeatureValidator {
    objects: Arc<dyn Objects>,
    nodes: Arc<Kind>,
}

impl NodeDeclaredFeatureValidator {
    /// Reads `nodes` from the cache.
    #[must_use]
    pub(crate) fn new(objects: Arc<dyn Objects>, nodes: Arc<Kind>) -> Self {
        Self { objects, nodes }
    }
}

#[async_trait]
impl Plugin for NodeDeclaredFeatureValidator {
    fn name(&self) -> &'static str {
        "NodeDeclaredFeatureValidator"
    }

    async fn validate(&self, attributes: &Attributes<'_>) -> Result<(), Status> {
        let changes_pod = attributes.is_resource("", "pods") || attributes.is_subresource("", "pods", "resize");
        if !changes_pod || attributes.operation != Operation::Update {
            return Ok(());
        }
        let (new, old) = (&attributes.object()["spec"], &attributes.old.unwrap_or(&Value::Null)["spec"]);
        let mut required = FEATURES.iter().filter(|(_, requires)| requires(new, old)).map(|(name, _)| *name).peekable();
        if required.peek().is_none() {
            return Ok(());
        }
        let Some(node) = node_of_updated_pod(attributes, &*self.objects, &self.nodes)? else { return Ok(()) };
        let declared = &node.value()["status"]["declaredFeatures"];
        let missing: Vec<&str> = required.filter(|name| !items(declared).any(|feature| feature == name)).collect();
        if missing.is_empty() {
            return Ok(());
        }
        Err(attributes.forbidden(format!(
            "pod update requires features {} which are not available on node {}",
            missing.join(", "),
            quote(&node.name)
        )))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use trireme_kinds::Registry;

    use super::*;
    use crate::admission::testing::{FakeStore, Write};

    #[tokio::test]
    async fn node_must_declare_required_features() {
        let node = |features: &[&str]| {
            let status = json!({"declaredFeatures": features});
            json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n"}, "status": status})
        };
        let pod = |generation: i64, pod_level: &str, init: &str, policy: Value| {
            let requests = |cpu: &str| json!({"requests": {"cpu": cpu}});
            let container = json!({"name": "i", "resources": requests(init), "restartPolicy": policy});
            let spec = json!({"nodeName": "n", "resources": requests(pod_level), "initContainers": [container]});
            json!({"metadata": {"name": "p", "generation": generation}, "spec": spec})
        };
        let validate = async |features: &[&str], new: Value, old: Value| {
            let nodes = Registry::builtin().by_resource("", "v1", "nodes").unwrap();
            let plugin = NodeDeclaredFeatureValidator::new(FakeStore::cached(vec![node(features)]), nodes);
            let result = Write::update("", "pods", old, new).subresource("resize").validate(&plugin).await;
            result.map_err(|status| status.message)
        };
        let old = || pod(1, "1", "1", Value::Null);
        let [pod_level, init] = FEATURES.map(|(name, _)| name);
        assert_eq!(validate(&[], pod(2, "1000m", "1", Value::Null), old()).await, Ok(()), "no feature is required");
        let rejected = validate(&[], pod(2, "2", "2", Value::Null), old()).await.unwrap_err();
        let reason = format!(
            "pods \"p\" is forbidden: pod update requires features {pod_level}, {init} which are not available on node \"n\""
        );
        assert_eq!(rejected, reason);
        assert_eq!(validate(&[pod_level, init], pod(2, "2", "2", Value::Null), old()).await, Ok(()));
        assert!(validate(&[pod_level], pod(2, "2", "2", Value::Null), old()).await.is_err());
        let sidecar = |generation, cpu| pod(generation, "1", cpu, json!("Always"));
        assert_eq!(validate(&[], sidecar(2, "2"), sidecar(1, "1")).await, Ok(()));
    }
}
