//! NodeUnschedulable: a cordoned node accepts only pods that tolerate it.

use k8s_openapi::api::core::v1::{Taint, Toleration};

use crate::framework::{Check, Filter, Prepared, Rejection, SchedulingInput};
use crate::hints::ClusterEvent;
use crate::model::{NodeInfo, PodInfo, taints};

/// A cordoned node accepts only pods that tolerate it.
pub(crate) struct NodeUnschedulable;

struct CordonCheck;

fn tolerates_cordon(tolerations: &[Toleration]) -> bool {
    let taint = Taint {
        key: "node.kubernetes.io/unschedulable".to_owned(),
        effect: "NoSchedule".to_owned(),
        ..Taint::default()
    };
    taints::tolerated(&taint, tolerations)
}

impl Filter for NodeUnschedulable {
    fn name(&self) -> &'static str {
        "NodeUnschedulable"
    }

    fn is_node_local(&self) -> bool {
        true
    }

    fn prepare<'a>(&self, input: SchedulingInput<'a>) -> Prepared<'a> {
        if tolerates_cordon(input.pod.tolerations()) { Prepared::Skip } else { Prepared::Check(Box::new(CordonCheck)) }
    }

    fn helps(&self, _: &PodInfo, event: &ClusterEvent) -> bool {
        match event {
            ClusterEvent::Node { old, new } => {
                !new.is_unschedulable() && old.as_ref().is_none_or(|old| old.is_unschedulable())
            }
            ClusterEvent::PodItself { old, new } => old.tolerations() != new.tolerations(),
            _ => false,
        }
    }
}

impl Check for CordonCheck {
    fn check(&self, node: &NodeInfo) -> Result<(), Rejection> {
        if node.is_unschedulable() { Err(Rejection::unresolvable("node(s) were unschedulable")) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::plugins::testing::{cluster, run_filter};
    use crate::testing::{node, pod};

    #[test]
    fn cordoned_nodes_require_a_toleration() {
        let snapshot = cluster(vec![node("a").set(&["spec", "unschedulable"], true.into())], vec![]);
        let results = run_filter(&NodeUnschedulable, &pod("p").info(), &snapshot);
        assert_eq!(results, [Err(Rejection::unresolvable("node(s) were unschedulable"))]);
        let tolerant = pod("p").set(&["spec", "tolerations"], json!([{"operator": "Exists"}]));
        assert_eq!(run_filter(&NodeUnschedulable, &tolerant.info(), &snapshot), [Ok(())]);
    }
}
