//! Decides which fields of a Node are set from its instance.

use k8s_openapi::api::core::v1::{Node, NodeAddress};
use serde_json::{Map, Value, json};

use crate::objects::{NodeExt as _, annotation, label};
use crate::provider::InstanceMetadata;

/// A kubelet with `--cloud-provider=external` registers with this taint.
pub(super) const UNINITIALIZED_TAINT: &str = "node.cloudprovider.kubernetes.io/uninitialized";
/// The annotation that holds such a kubelet's `--node-ip`.
const PROVIDED_NODE_IP: &str = "alpha.kubernetes.io/provided-node-ip";

pub(super) fn needs_sync(old: &Node, new: &Node) -> bool {
    old.spec != new.spec
        || old.addresses() != new.addresses()
        || annotation(old, PROVIDED_NODE_IP) != annotation(new, PROVIDED_NODE_IP)
}

/// The merge patch that initializes a Node, unless it is initialized.
///
/// Unlike upstream, this includes untainted Nodes that registered before the cluster had a provider, and it keeps
/// labels that the Node already has, because Pods and volumes may select them.
pub(super) fn init_patch(node: &Node, instance: &InstanceMetadata) -> Option<Value> {
    if node.provider_id().is_some() && !node.has_taint(UNINITIALIZED_TAINT) {
        return None;
    }
    let labels = [
        ("node.kubernetes.io/instance-type", &instance.instance_type),
        ("topology.kubernetes.io/region", &instance.region),
        ("topology.kubernetes.io/zone", &instance.zone),
    ];
    let missing = labels.into_iter().filter(|(key, _)| label(node, key).is_none());
    let labels: Map<String, Value> = missing.map(|(key, value)| (key.to_owned(), json!(value))).collect();
    Some(json!({
        "metadata": {"labels": labels},
        "spec": {
            "providerID": node.provider_id().unwrap_or(&instance.provider_id),
            "taints": node.taints_without(UNINITIALIZED_TAINT),
        },
    }))
}

/// The Node's desired addresses, if they differ from the current ones. The kubelet reports them unless it delegates
/// that to the provider, and its `--node-ip` takes precedence.
pub(super) fn changed_addresses(node: &Node, instance: &InstanceMetadata) -> Option<Vec<NodeAddress>> {
    let address = instance.address.to_string();
    let is_delegated = match annotation(node, PROVIDED_NODE_IP) {
        Some(provided) => provided == address,
        None => node.has_taint(UNINITIALIZED_TAINT),
    };
    let internal = NodeAddress { type_: "InternalIP".to_owned(), address };
    let others = node.addresses().iter().filter(|address| address.type_ != "InternalIP").cloned();
    let desired: Vec<NodeAddress> = [internal].into_iter().chain(others).collect();
    (is_delegated && desired != node.addresses()).then_some(desired)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::from_json;

    fn instance() -> InstanceMetadata {
        InstanceMetadata {
            provider_id: "cloud://a".to_owned(),
            instance_type: "small".to_owned(),
            region: "north".to_owned(),
            zone: "north-a".to_owned(),
            address: [10, 0, 0, 1].into(),
        }
    }

    fn taint(key: &str) -> Value {
        json!({"key": key, "effect": "NoSchedule"})
    }

    #[test]
    fn a_new_node_gets_its_identity_and_loses_only_the_cloud_taint() {
        let node = from_json(&json!({"spec": {"taints": [taint(UNINITIALIZED_TAINT), taint("gpu")]}}));
        let expected = json!({
            "metadata": {"labels": {
                "node.kubernetes.io/instance-type": "small",
                "topology.kubernetes.io/region": "north",
                "topology.kubernetes.io/zone": "north-a",
            }},
            "spec": {"providerID": "cloud://a", "taints": [taint("gpu")]},
        });
        assert_eq!(init_patch(&node, &instance()), Some(expected));
    }

    #[test]
    fn an_existing_node_is_adopted_once_and_keeps_its_zone() {
        let node = from_json(&json!({"metadata": {"labels": {"topology.kubernetes.io/zone": "rack-7"}}}));
        let patch = init_patch(&node, &instance()).unwrap();
        assert_eq!(patch["spec"]["providerID"], "cloud://a");
        assert!(patch["metadata"]["labels"].get("topology.kubernetes.io/zone").is_none());
        assert_eq!(init_patch(&from_json(&json!({"spec": {"providerID": "cloud://a"}})), &instance()), None);
    }

    #[test]
    fn addresses_are_set_only_if_the_kubelet_delegates_them() {
        let hostname = json!({"type": "Hostname", "address": "a"});
        let desired = |annotations: Value, current: &str| {
            let status = json!({"addresses": [{"type": "InternalIP", "address": current}, hostname]});
            let node = from_json(&json!({"metadata": {"annotations": annotations}, "status": status}));
            json!(changed_addresses(&node, &instance()))
        };
        let updated = json!([{"type": "InternalIP", "address": "10.0.0.1"}, hostname]);
        assert_eq!(desired(json!({PROVIDED_NODE_IP: "10.0.0.1"}), "10.0.0.2"), updated);
        assert_eq!(desired(json!({PROVIDED_NODE_IP: "10.0.0.1"}), "10.0.0.1"), Value::Null);
        assert_eq!(desired(json!({PROVIDED_NODE_IP: "10.0.0.2"}), "10.0.0.2"), Value::Null);
        assert_eq!(desired(json!({}), "10.0.0.2"), Value::Null);
    }
}
