//! NodeName: a Pod with `spec.nodeName` can run only on that node.

use crate::framework::{Check, Filter, Prepared, Rejection, SchedulingInput};
use crate::hints::ClusterEvent;
use crate::model::{NodeInfo, PodInfo};

/// Rejects all nodes but the one that the Pod names.
pub(crate) struct NodeName;

struct RequestedNode<'a>(&'a str);

impl Filter for NodeName {
    fn name(&self) -> &'static str {
        "NodeName"
    }

    fn is_node_local(&self) -> bool {
        true
    }

    fn prepare<'a>(&self, input: SchedulingInput<'a>) -> Prepared<'a> {
        match input.pod.node_name() {
            "" => Prepared::Skip,
            name => Prepared::Check(Box::new(RequestedNode(name))),
        }
    }

    fn helps(&self, pod: &PodInfo, event: &ClusterEvent) -> bool {
        matches!(event, ClusterEvent::Node { old: None, new } if new.name() == pod.node_name())
    }
}

impl Check for RequestedNode<'_> {
    fn check(&self, node: &NodeInfo) -> Result<(), Rejection> {
        if node.name() == self.0 {
            return Ok(());
        }
        Err(Rejection::unresolvable("node(s) didn't match the requested node name"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plugins::testing::{cluster, run_filter};
    use crate::testing::{node, pod};

    #[test]
    fn only_the_named_node_passes() {
        let snapshot = cluster(vec![node("a"), node("b")], vec![]);
        let results = run_filter(&NodeName, &pod("p").on_node("b").info(), &snapshot);
        assert_eq!(results.iter().map(Result::is_ok).collect::<Vec<_>>(), [false, true]);
        assert!(run_filter(&NodeName, &pod("p").info(), &snapshot).iter().all(Result::is_ok));
    }
}
