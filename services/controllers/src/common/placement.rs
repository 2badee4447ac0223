//! Matches a Pod's node selector and required node affinity against a node.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Node, NodeSelector, PodSpec};
use trireme_client::placement::node_term;

/// Whether the node matches the node selector and one of the required terms.
pub(crate) fn matches_node(spec: &PodSpec, node: &Node) -> bool {
    let label = |key: &str| node.metadata.labels.as_ref().and_then(|l| l.get(key)).map(String::as_str);
    let selected = spec.node_selector.iter().flatten().all(|(key, value)| label(key) == Some(value));
    let affinity = spec.affinity.as_ref().and_then(|a| a.node_affinity.as_ref());
    let required = affinity.and_then(|a| a.required_during_scheduling_ignored_during_execution.as_ref());
    selected && required.is_none_or(|selector| matches_any_term(selector, node))
}

fn matches_any_term(selector: &NodeSelector, node: &Node) -> bool {
    let name = node.metadata.name.as_deref().unwrap_or_default();
    let empty = BTreeMap::new();
    let labels = node.metadata.labels.as_ref().unwrap_or(&empty);
    selector.node_selector_terms.iter().any(|term| node_term(term).matches(name, labels))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    fn fits(spec: Value) -> bool {
        let mut pod_spec = json!({"containers": []});
        for (name, value) in spec.as_object().into_iter().flatten() {
            pod_spec[name] = value.clone();
        }
        let node = json!({"metadata": {"name": "n1", "labels": {"disk": "ssd", "cpus": "8"}}});
        super::matches_node(&serde_json::from_value(pod_spec).unwrap(), &serde_json::from_value(node).unwrap())
    }

    fn term(terms: Value) -> Value {
        json!({"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}}}})
    }

    #[test]
    fn selectors_and_affinity() {
        assert!(fits(json!({})));
        assert!(fits(json!({"nodeSelector": {"disk": "ssd"}})));
        assert!(!fits(json!({"nodeSelector": {"disk": "hdd"}})));
        assert!(fits(term(json!([{"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["n1"]}]}]))));
        assert!(fits(term(json!([{"matchExpressions": [{"key": "cpus", "operator": "Gt", "values": ["4"]}]}]))));
        assert!(!fits(term(json!([{"matchExpressions": [{"key": "disk", "operator": "NotIn", "values": ["ssd"]}]}]))));
        assert!(!fits(term(json!([{}]))));
        // The scheduler cannot parse it either.
        assert!(!fits(term(json!([{"matchExpressions": [{"key": "gpu", "operator": "NotIn"}]}]))));
        assert!(fits(term(json!([{}, {"matchExpressions": [{"key": "gpu", "operator": "DoesNotExist"}]}]))));
    }
}
