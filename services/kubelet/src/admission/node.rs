//! Admission against the Node object: its labels, taints and allocatable resources.
//!
//! The scheduler checks the same, but it never sees a Pod that is created with a `nodeName`.

use super::{insufficient_resource, needs_admission, predicate_failed};
use crate::dra;
use crate::model::rejection::{Reason, Rejection};
use crate::model::view::{self, spec};
use k8s_openapi::api::core::v1::{Node, Pod};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;
use trireme_client::placement::{node_term, tolerates};
use trireme_machinery::quantity::Quantity;
use trireme_machinery::resources::{self, Resources};

/// Checks whether the Pod can run on the Node alongside `others`. Static Pods run regardless of the Node object.
pub(crate) fn check(pod: &Pod, others: &[Arc<Pod>], node: &Node) -> Option<Rejection> {
    if !needs_admission(pod) || view::is_static(pod) {
        return None;
    }
    if let Some(rejection) = check_resources(pod, others, node) {
        return Some(rejection);
    }
    if !matches_affinity(pod, node) {
        return Some(predicate_failed(Reason::NodeAffinity, "node(s) didn't match Pod's node affinity/selector"));
    }
    if !tolerates_taints(pod, node) {
        return Some(predicate_failed(Reason::TaintToleration, "node(s) had taints that the pod didn't tolerate"));
    }
    None
}

/// Whether an outdated Node object could get the Pod rejected.
pub(crate) fn needs_current_node(pod: &Pod, cached: &Node) -> bool {
    !other_requests(pod).is_empty() || check(pod, &[], cached).is_some()
}

fn matches_affinity(pod: &Pod, node: &Node) -> bool {
    let no_labels = BTreeMap::new();
    let labels = node.metadata.labels.as_ref().unwrap_or(&no_labels);
    let name = node.metadata.name.as_deref().unwrap_or_default();
    let affinity = spec(pod).affinity.as_ref().and_then(|affinity| affinity.node_affinity.as_ref());
    let required = affinity.and_then(|affinity| affinity.required_during_scheduling_ignored_during_execution.as_ref());
    let mut selector = spec(pod).node_selector.iter().flatten();
    selector.all(|(key, value)| labels.get(key) == Some(value))
        && required.is_none_or(|required| {
            required.node_selector_terms.iter().any(|term| node_term(term).matches(name, labels))
        })
}

/// Considers only `NoExecute` taints; `NoSchedule` applies only to the scheduler.
fn tolerates_taints(pod: &Pod, node: &Node) -> bool {
    let taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
    let mut evicting = taints.filter(|taint| taint.effect == "NoExecute");
    evicting.all(|taint| spec(pod).tolerations.iter().flatten().any(|toleration| tolerates(toleration, taint)))
}

fn check_resources(pod: &Pod, others: &[Arc<Pod>], node: &Node) -> Option<Rejection> {
    let allocatable = node.status.as_ref()?.allocatable.as_ref()?;
    other_requests(pod).into_iter().find_map(|(name, requested)| {
        let capacity = match allocatable.get(&name) {
            Some(amount) => Quantity::parse(&amount.0).ok()?.value(),
            // An extended resource that the Node does not list is managed by a scheduler extender.
            None if name.contains('/') => return None,
            None => 0,
        };
        let active = others.iter().filter(|other| !view::is_terminal_phase(view::phase(other)));
        let amounts = active.filter_map(|other| other_requests(other).get(&name).map(Quantity::value));
        insufficient_resource(&name, requested.value(), amounts.fold(0, i64::saturating_add), capacity)
    })
}

/// The Pod's requests of ephemeral storage, huge pages and extended resources. CPU and memory are checked against the
/// machine itself, and the scheduler has allocated the resources that a ResourceClaim provides.
fn other_requests(pod: &Pod) -> Resources {
    let mut requests = resources::of_pod_with_overhead(&json!(spec(pod)), "requests");
    requests.retain(|name, _| !matches!(name.as_str(), "cpu" | "memory") && !dra::is_backed_by_claim(pod, name));
    requests
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    fn node(taints: Value) -> Node {
        serde_json::from_value(json!({
            "metadata": {"name": "n1", "labels": {"zone": "a"}},
            "spec": {"taints": taints},
            "status": {"allocatable": {"ephemeral-storage": "1Ki", "example.com/fpga": "2"}},
        }))
        .unwrap()
    }

    fn pod(spec: Value) -> Pod {
        serde_json::from_value(json!({"spec": spec})).unwrap()
    }

    fn reason(spec: Value, taints: Value) -> Option<String> {
        check(&pod(spec), &[], &node(taints)).map(|rejection| rejection.reason.to_string())
    }

    #[test]
    fn the_selector_and_the_required_affinity_must_match() {
        let in_zone = |zone: &str| json!({"matchExpressions": [{"key": "zone", "operator": "In", "values": [zone]}]});
        let affinity = |terms: Value| {
            let required = json!({"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}});
            json!({"affinity": {"nodeAffinity": required}})
        };
        for (spec, expected) in [
            (json!({"nodeSelector": {"zone": "a"}}), None),
            (json!({"nodeSelector": {"zone": "a", "disk": "ssd"}}), Some("NodeAffinity")),
            (affinity(json!([in_zone("b"), in_zone("a")])), None),
            (affinity(json!([in_zone("b")])), Some("NodeAffinity")),
        ] {
            assert_eq!(reason(spec.clone(), Value::Null).as_deref(), expected, "{spec}");
        }
    }

    #[test]
    fn only_no_execute_taints_must_be_tolerated() {
        let taint = |effect: &str| json!([{"key": "k", "effect": effect}]);
        assert_eq!(reason(json!({}), taint("NoSchedule")), None);
        assert_eq!(reason(json!({}), taint("NoExecute")).as_deref(), Some("TaintToleration"));
        assert_eq!(reason(json!({"tolerations": [{"key": "k", "operator": "Exists"}]}), taint("NoExecute")), None);
    }

    #[test]
    fn requests_of_other_pods_count_against_allocatable() {
        let requesting = |name: &str, amount: &str| {
            Arc::new(pod(json!({"containers": [{"name": "c", "resources": {"requests": {name: amount}}}]})))
        };
        let others = [requesting("example.com/fpga", "1")];
        let admit = |name, amount| check(&requesting(name, amount), &others, &node(Value::Null));
        assert_eq!([admit("example.com/fpga", "1"), admit("example.com/unlisted", "9")], [None, None]);
        let Rejection { reason, message } = admit("example.com/fpga", "2").unwrap();
        assert_eq!(reason.to_string(), "OutOfexample.com/fpga");
        assert_eq!(message, "Node didn't have enough resource: example.com/fpga, requested: 2, used: 1, capacity: 2");
        assert_eq!(admit("ephemeral-storage", "2Ki").unwrap().reason.to_string(), "OutOfephemeral-storage");
        assert_eq!(admit("hugepages-2Mi", "2Mi").unwrap().reason.to_string(), "OutOfhugepages-2Mi");
    }

    #[test]
    fn started_pod_is_not_rejected_after_label_change() {
        let mut started = pod(json!({"nodeSelector": {"zone": "b"}}));
        started.status = serde_json::from_value(json!({"startTime": "2026-01-01T00:00:00Z"})).unwrap();
        assert_eq!(check(&started, &[], &node(Value::Null)), None);
    }
}
