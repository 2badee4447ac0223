//! DefaultTolerationSeconds lets a Pod stay on a not-ready or unreachable node for a while. ExtendedResourceToleration
//! lets a Pod that requests devices run on the nodes reserved for them.

use std::collections::BTreeSet;

use async_trait::async_trait;
use serde_json::{Value, json};
use trireme_machinery::status::Status;
use trireme_machinery::{names, tree};

use super::{Attributes, Operation, Plugin};
use crate::pod::{items, text};

const TAINTS: [&str; 2] = ["node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable"];

/// The `DefaultTolerationSeconds` admission plugin.
pub(crate) struct DefaultTolerationSeconds {
    /// The toleration seconds for not-ready nodes and for unreachable nodes.
    pub(crate) seconds: [i64; 2],
}

#[async_trait]
impl Plugin for DefaultTolerationSeconds {
    fn name(&self) -> &'static str {
        "DefaultTolerationSeconds"
    }

    async fn mutate(&self, attributes: &mut Attributes<'_>) -> Result<(), Status> {
        if !attributes.is_resource("", "pods") || !matches!(attributes.operation, Operation::Create | Operation::Update)
        {
            return Ok(());
        }
        if let Some(spec) = attributes.object.as_deref_mut().and_then(|pod| pod.get_mut("spec")) {
            add_defaults(spec, self.seconds);
        }
        Ok(())
    }
}

fn add_defaults(spec: &mut Value, seconds: [i64; 2]) {
    for (taint, seconds) in TAINTS.into_iter().zip(seconds) {
        let tolerated = items(&spec["tolerations"]).any(|toleration| {
            let (key, effect) = (text(toleration, "key"), text(toleration, "effect"));
            (key == taint || key.is_empty()) && matches!(effect, "NoExecute" | "")
        });
        if !tolerated {
            let toleration =
                json!({"key": taint, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": seconds});
            tree::push(&mut spec["tolerations"], toleration);
        }
    }
}

/// Adds tolerations for the extended resources that a Pod requests.
pub(crate) struct ExtendedResourceToleration;

#[async_trait]
impl Plugin for ExtendedResourceToleration {
    fn name(&self) -> &'static str {
        "ExtendedResourceToleration"
    }

    async fn mutate(&self, attributes: &mut Attributes<'_>) -> Result<(), Status> {
        if !attributes.is_resource("", "pods") || !matches!(attributes.operation, Operation::Create | Operation::Update)
        {
            return Ok(());
        }
        let Some(spec) = attributes.object.as_deref_mut().and_then(|pod| pod.get_mut("spec")) else { return Ok(()) };
        let containers = items(&spec["containers"]).chain(items(&spec["initContainers"]));
        let requested = containers.flat_map(|container| container["resources"]["requests"].as_object()).flatten();
        let devices: BTreeSet<String> =
            requested.map(|(name, _)| name).filter(|name| is_extended(name)).cloned().collect();
        for device in devices {
            let toleration = json!({"key": device, "operator": "Exists", "effect": "NoSchedule"});
            if !items(&spec["tolerations"]).any(|existing| *existing == toleration) {
                tree::push(&mut spec["tolerations"], toleration);
            }
        }
        Ok(())
    }
}

/// Whether a resource is an extended resource, such as `example.com/gpu`.
fn is_extended(resource: &str) -> bool {
    let native = !resource.contains('/') || resource.contains("kubernetes.io/");
    !native
        && !resource.starts_with("requests.")
        && names::is_qualified_name(&format!("requests.{resource}")).is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admission::testing::Write;

    #[test]
    fn adds_missing_tolerations() {
        let mut spec = json!({"tolerations": [{"key": TAINTS[0], "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 5}]});
        add_defaults(&mut spec, [300, 60]);
        add_defaults(&mut spec, [300, 60]);
        let list = spec["tolerations"].as_array().unwrap();
        assert_eq!(list.len(), 2);
        assert_eq!((&list[0]["tolerationSeconds"], &list[1]["tolerationSeconds"]), (&json!(5), &json!(60)));
        let mut tolerates_all = json!({"tolerations": [{"operator": "Exists"}]});
        add_defaults(&mut tolerates_all, [300, 300]);
        assert_eq!(tolerates_all["tolerations"].as_array().unwrap().len(), 1);
    }

    #[tokio::test]
    async fn extended_resources_add_tolerations() {
        let requests = |resource: &str| json!({"name": "c", "resources": {"requests": {resource: "1"}}});
        let containers = json!([
            requests("example.com/b"),
            requests("cpu"),
            requests("kubernetes.io/own"),
            requests("example.com/a")
        ]);
        let toleration = |key: &str| json!({"key": key, "operator": "Exists", "effect": "NoSchedule"});
        let existing = json!([toleration("example.com/b")]);
        let spec =
            json!({"containers": containers, "initContainers": [requests("example.com/c")], "tolerations": existing});
        let write = Write::create("", "pods", json!({"metadata": {"name": "p"}, "spec": spec}));
        let created = write.mutate(&ExtendedResourceToleration).await.unwrap();
        let expected = ["example.com/b", "example.com/a", "example.com/c"].map(toleration);
        assert_eq!(created["spec"]["tolerations"], json!(expected));
    }
}
