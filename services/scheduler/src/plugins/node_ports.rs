//! NodePorts: only one Pod per node can use a host port.

use crate::framework::{Check, Filter, Prepared, Rejection, SchedulingInput};
use crate::hints::ClusterEvent;
use crate::model::{HostPort, NodeInfo, PodInfo};

/// Rejects nodes on which one of the Pod's host ports is in use.
pub(crate) struct NodePorts;

struct RequestedPorts<'a>(&'a [HostPort]);

impl Filter for NodePorts {
    fn name(&self) -> &'static str {
        "NodePorts"
    }

    fn is_node_local(&self) -> bool {
        true
    }

    fn prepare<'a>(&self, input: SchedulingInput<'a>) -> Prepared<'a> {
        if input.pod.ports.is_empty() {
            Prepared::Skip
        } else {
            Prepared::Check(Box::new(RequestedPorts(&input.pod.ports)))
        }
    }

    fn helps(&self, pod: &PodInfo, event: &ClusterEvent) -> bool {
        match event {
            ClusterEvent::PodGone { pod: deleted, .. } => {
                deleted.ports.iter().any(|freed| pod.ports.iter().any(|requested| requested.conflicts(freed)))
            }
            other => other.is_new_node(),
        }
    }
}

impl Check for RequestedPorts<'_> {
    fn check(&self, node: &NodeInfo) -> Result<(), Rejection> {
        if node.has_port_conflict(self.0) {
            return Err(Rejection::preemptible("node(s) didn't have free ports for the requested pod ports"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::plugins::testing::{cluster, run_filter};
    use crate::testing::{node, pod};

    #[test]
    fn ports_conflict_only_if_address_protocol_and_number_match() {
        let used = json!({"containerPort": 80, "hostPort": 8080, "hostIP": "10.0.0.1"});
        let snapshot = cluster(vec![node("a")], vec![pod("q").port(used).on_node("a")]);
        for (requested, free) in [
            (json!({"containerPort": 1, "hostPort": 8080}), false),
            (json!({"containerPort": 1, "hostPort": 8080, "hostIP": "10.0.0.2"}), true),
            (json!({"containerPort": 1, "hostPort": 8080, "protocol": "UDP"}), true),
            (json!({"containerPort": 1, "hostPort": 8081}), true),
            (json!({"containerPort": 8080}), true),
        ] {
            let results = run_filter(&NodePorts, &pod("p").port(requested.clone()).info(), &snapshot);
            assert_eq!(results[0].is_ok(), free, "{requested}");
        }
    }
}
