//! NodeResourcesFit rejects nodes without enough free resources and prefers the least allocated.
//! NodeResourcesBalancedAllocation prefers nodes whose CPU and memory are used evenly.

use crate::devices::is_delegated;
use crate::framework::{Check, Filter, MAX_SCORE, Prepared, Rejection, SchedulingInput, Score, Scorer};
use crate::hints::ClusterEvent;
use crate::model::{NodeInfo, PodInfo, Resources, taints};

pub(super) const NAME: &str = "NodeResourcesFit";

/// Requires enough free resources, and prefers the least allocated node.
pub(crate) struct Fit;

/// Prefers nodes whose CPU and memory are used evenly.
pub(crate) struct BalancedAllocation;

/// The requests, and the names of those that a DeviceClass provides.
struct FitCheck<'a>(&'a Resources, Vec<&'a str>);

struct LeastAllocated<'a>(&'a Resources);

struct Balanced<'a>(&'a Resources);

impl Filter for Fit {
    fn name(&self) -> &'static str {
        NAME
    }

    fn is_node_local(&self) -> bool {
        true
    }

    fn prepare<'a>(&self, input: SchedulingInput<'a>) -> Prepared<'a> {
        Prepared::Check(Box::new(FitCheck(&input.pod.requests, input.snapshot.devices().extended_resources(input.pod))))
    }

    fn helps(&self, pod: &PodInfo, event: &ClusterEvent) -> bool {
        match event {
            ClusterEvent::PodGone { node, .. } => node.as_ref().is_none_or(|node| fits_empty_node(pod, node)),
            ClusterEvent::PodChanged { old, new } => has_decreased(&pod.requests, &old.requests, &new.requests),
            ClusterEvent::PodItself { old, new } => old.requests != new.requests,
            ClusterEvent::Node { old, new } => {
                may_fit(pod, new)
                    && old.as_ref().is_none_or(|old| {
                        allocatable_grew(&pod.requests, old, new) || is_newly_delegated(pod, old, new)
                    })
            }
            _ => false,
        }
    }
}

/// Whether the Pod would fit on the node if it were empty. If not, deleting other Pods cannot help.
fn fits_empty_node(pod: &PodInfo, node: &NodeInfo) -> bool {
    pod.node_affinity.allows(node)
        && taints::first_untolerated(node.taints(), pod.tolerations()).is_none()
        && may_fit(pod, &NodeInfo::new(node.node.clone()))
}

/// A hint does not know the DeviceClasses, so it assumes that one provides each extended resource.
fn may_fit(pod: &PodInfo, node: &NodeInfo) -> bool {
    let extended = pod.requests.scalars.keys().map(String::as_str).filter(|name| name.contains('/'));
    FitCheck(&pod.requests, extended.collect()).check(node).is_ok()
}

/// Whether a Pod has lowered its request for a resource that another needs.
fn has_decreased(needed: &Resources, old: &Resources, new: &Resources) -> bool {
    (needed.milli_cpu > 0 && old.milli_cpu > new.milli_cpu)
        || (needed.memory > 0 && old.memory > new.memory)
        || (needed.ephemeral_storage > 0 && old.ephemeral_storage > new.ephemeral_storage)
        || needed.scalars.iter().any(|(name, needed)| *needed > 0 && old.scalar(name) > new.scalar(name))
}

/// Whether a node's allocatable has grown for a resource that a Pod needs.
fn allocatable_grew(needed: &Resources, old: &NodeInfo, new: &NodeInfo) -> bool {
    new.allowed_pods > old.allowed_pods || has_decreased(needed, &new.allocatable, &old.allocatable)
}

/// Whether a device plugin has left an extended resource of the Pod to a DeviceClass.
fn is_newly_delegated(pod: &PodInfo, old: &NodeInfo, new: &NodeInfo) -> bool {
    pod.requests.scalars.keys().any(|name| is_delegated(name, new) && !is_delegated(name, old))
}

impl Check for FitCheck<'_> {
    fn check(&self, node: &NodeInfo) -> Result<(), Rejection> {
        let mut reasons = Vec::new();
        let mut preemptible = true;
        if node.pods().len() as i64 + 1 > node.allowed_pods {
            reasons.push("Too many pods".to_owned());
        }
        let (allocatable, used) = (&node.allocatable, node.requested());
        let mut check_resource = |name: &str, requested: i64, allocatable: i64, used: i64| {
            if requested > 0 && requested > allocatable - used {
                reasons.push(format!("Insufficient {name}"));
                preemptible &= requested <= allocatable;
            }
        };
        check_resource("cpu", self.0.milli_cpu, allocatable.milli_cpu, used.milli_cpu);
        check_resource("memory", self.0.memory, allocatable.memory, used.memory);
        check_resource(
            "ephemeral-storage",
            self.0.ephemeral_storage,
            allocatable.ephemeral_storage,
            used.ephemeral_storage,
        );
        for (name, requested) in &self.0.scalars {
            if !(self.1.contains(&name.as_str()) && is_delegated(name, node)) {
                check_resource(name, *requested, allocatable.scalar(name), used.scalar(name));
            }
        }
        if reasons.is_empty() { Ok(()) } else { Err(Rejection { reasons, preemptible }) }
    }
}

impl Score for Fit {
    fn name(&self) -> &'static str {
        NAME
    }

    fn is_node_local(&self) -> bool {
        true
    }

    fn prepare<'a>(&self, input: SchedulingInput<'a>, _: &[&'a NodeInfo]) -> Option<Box<dyn Scorer + 'a>> {
        Some(Box::new(LeastAllocated(&input.pod.scoring_requests)))
    }
}

impl Scorer for LeastAllocated<'_> {
    fn rate(&self, node: &NodeInfo) -> i64 {
        let used = node.scoring_requested();
        let free_score = |allocatable: i64, used: i64, requested: i64| {
            (allocatable != 0).then(|| {
                if used + requested > allocatable {
                    0
                } else {
                    (allocatable - used - requested) * MAX_SCORE / allocatable
                }
            })
        };
        let scores = [
            free_score(node.allocatable.milli_cpu, used.milli_cpu, self.0.milli_cpu),
            free_score(node.allocatable.memory, used.memory, self.0.memory),
        ];
        match scores {
            [Some(cpu), Some(memory)] => (cpu + memory) / 2,
            [cpu, memory] => cpu.or(memory).unwrap_or_default(),
        }
    }
}

impl Score for BalancedAllocation {
    fn name(&self) -> &'static str {
        "NodeResourcesBalancedAllocation"
    }

    fn is_node_local(&self) -> bool {
        true
    }

    fn prepare<'a>(&self, input: SchedulingInput<'a>, _: &[&'a NodeInfo]) -> Option<Box<dyn Scorer + 'a>> {
        let requested = &input.pod.requests;
        (requested.milli_cpu != 0 || requested.memory != 0).then(|| Box::new(Balanced(requested)) as Box<dyn Scorer>)
    }
}

impl Scorer for Balanced<'_> {
    fn rate(&self, node: &NodeInfo) -> i64 {
        let used = node.requested();
        let with_pod = balance_score(node, used.milli_cpu + self.0.milli_cpu, used.memory + self.0.memory);
        let without_pod = balance_score(node, used.milli_cpu, used.memory);
        MAX_SCORE / 2 + (MAX_SCORE / 2 + with_pod - without_pod) / 2
    }
}

/// How evenly CPU and memory are used; the closer the two fractions, the higher.
fn balance_score(node: &NodeInfo, milli_cpu: i64, memory: i64) -> i64 {
    let fraction =
        |used: i64, allocatable: i64| (allocatable != 0).then(|| (used as f64 / allocatable as f64).min(1.0));
    let deviation = match (fraction(milli_cpu, node.allocatable.milli_cpu), fraction(memory, node.allocatable.memory)) {
        (Some(cpu), Some(memory)) => ((cpu - memory) / 2.0).abs(),
        _ => 0.0,
    };
    ((1.0 - deviation) * MAX_SCORE as f64) as i64
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use trireme_machinery::labels::Selector;

    use super::*;
    use crate::plugins::testing::{cluster, run_filter, run_score};
    use crate::testing::{node, pod};

    #[test]
    fn reports_insufficient_resources_and_preemptibility() {
        let snapshot = cluster(
            vec![
                node("a").allocatable("4", "8Gi"),
                node("b").allocatable("1", "1Gi"),
                node("c").set(&["status", "allocatable", "pods"], json!("1")),
            ],
            vec![pod("x").cpu("3").on_node("a"), pod("y").on_node("c")],
        );
        let results = run_filter(&Fit, &pod("p").cpu("2").memory("2Gi").info(), &snapshot);
        let rejection = |reasons: &[&str], preemptible| {
            Err(Rejection { reasons: reasons.iter().map(|r| (*r).to_owned()).collect(), preemptible })
        };
        assert_eq!(
            results,
            [
                rejection(&["Insufficient cpu"], true),
                rejection(&["Insufficient cpu", "Insufficient memory"], false),
                rejection(&["Too many pods"], true),
            ]
        );
        let gpu = run_filter(&Fit, &pod("p").request("example.com/gpu", "1").info(), &snapshot);
        assert_eq!(gpu[0], rejection(&["Insufficient example.com/gpu"], false));
    }

    #[test]
    fn less_allocated_and_more_balanced_nodes_score_higher() {
        let everything = Selector::everything();
        let snapshot = cluster(vec![node("a"), node("b")], vec![pod("x").cpu("2").memory("4Gi").on_node("a")]);
        assert_eq!(
            run_score(&Fit, &pod("p").cpu("1").memory("2Gi").info(), &snapshot, &everything),
            Some(vec![25, 75])
        );
        // A container without requests is scored as 200 MiB and 100 millicores.
        assert_eq!(run_score(&Fit, &pod("p").info(), &snapshot, &everything), Some(vec![47, 97]));
        let snapshot = cluster(
            vec![node("a"), node("b")],
            vec![pod("x").cpu("3").on_node("a"), pod("y").memory("6Gi").on_node("b")],
        );
        let scores = run_score(&BalancedAllocation, &pod("p").cpu("1").info(), &snapshot, &everything).unwrap();
        assert!(scores[1] > scores[0], "{scores:?}");
        assert_eq!(run_score(&BalancedAllocation, &pod("p").info(), &snapshot, &everything), None);
    }

    #[test]
    fn node_growth_and_pod_deletion_requeue() {
        let pending = pod("p").cpu("2").info();
        let node_with_cpu = |cpu: &str| std::sync::Arc::new(NodeInfo::new(node("a").allocatable(cpu, "1Gi").build()));
        let resized =
            |old: &str, new: &str| ClusterEvent::Node { old: Some(node_with_cpu(old)), new: node_with_cpu(new) };
        assert!(Fit.helps(&pending, &resized("1", "2")));
        assert!(!Fit.helps(&pending, &resized("2", "2")));
        assert!(!Fit.helps(&pending, &resized("1", "1500m")));
        let deleted = |node| ClusterEvent::PodGone { pod: pod("q").on_node("a").info(), node };
        assert!(Fit.helps(&pending, &deleted(None)));
        assert!(Fit.helps(&pending, &deleted(Some(node_with_cpu("2")))));
        assert!(!Fit.helps(&pending, &deleted(Some(node_with_cpu("1")))));
    }
}
