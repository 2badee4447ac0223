//! Facts about a Node that several controllers act on.

use k8s_openapi::api::core::v1::Node;

const OUT_OF_SERVICE_TAINT: &str = "node.kubernetes.io/out-of-service";

pub(crate) fn is_ready(node: &Node) -> bool {
    let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
}

/// Whether an operator has declared that the machine is switched off.
pub(crate) fn is_out_of_service(node: &Node) -> bool {
    node.spec.iter().flat_map(|spec| spec.taints.iter().flatten()).any(|taint| taint.key == OUT_OF_SERVICE_TAINT)
}
