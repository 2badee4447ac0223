//! Checks that a run's placements meet the constraints of its workload.

use std::collections::HashSet;

use anyhow::ensure;

use super::workload::{self, MAX_SKEW, PODS_PER_NODE, Workload, ZONES};

/// A bound Pod and its node, by their numbers.
#[derive(Debug, Clone, Copy)]
pub(super) struct Placement {
    pub(super) pod: usize,
    pub(super) node: usize,
}

pub(super) fn validate_placements(
    workload: Workload,
    nodes: usize,
    pods: usize,
    bound: &[Placement],
) -> anyhow::Result<()> {
    ensure!(bound.len() == pods, "{} of {pods} Pods are bound", bound.len());
    let (mut per_node, mut per_zone, mut groups_on_nodes) = (vec![0; nodes], [0; ZONES], HashSet::new());
    for &Placement { pod, node } in bound {
        ensure!(node < nodes, "Pod {pod} is on the unknown node {node}");
        per_node[node] += 1;
        per_zone[workload::zone(node)] += 1;
        ensure!(per_node[node] <= PODS_PER_NODE, "node {node} is overcommitted");
        let is_first_of_group = groups_on_nodes.insert((workload.group(pod, nodes), node));
        ensure!(
            is_first_of_group || workload != Workload::AntiAffinity,
            "Pod {pod} violates its anti-affinity on node {node}"
        );
    }
    per_zone.sort_unstable();
    let skew: usize = per_zone[ZONES - 1] - per_zone[0];
    ensure!(skew <= MAX_SKEW || workload != Workload::Spread, "the zones have {per_zone:?} Pods");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Verifies Pods 0, 1, … on these of ten nodes.
    fn is_valid(workload: Workload, nodes: &[usize]) -> bool {
        let bound: Vec<_> = nodes.iter().enumerate().map(|(pod, node)| Placement { pod, node: *node }).collect();
        validate_placements(workload, 10, nodes.len(), &bound).is_ok()
    }

    #[test]
    fn violations_are_detected() {
        assert!(validate_placements(Workload::Basic, 10, 1, &[]).is_err());
        assert!(is_valid(Workload::Basic, &[0; 40]) && !is_valid(Workload::Basic, &[0; 41]));
        assert!(is_valid(Workload::Spread, &[0; 5]) && !is_valid(Workload::Spread, &[0, 3, 6, 9, 0, 3]));
        assert!(is_valid(Workload::AntiAffinity, &[0, 1, 2, 3, 0]) && !is_valid(Workload::AntiAffinity, &[0, 1, 0]));
    }
}
