//! Preemption: selects the Pods to evict so that one of higher priority fits.
//!
//! On each node where it could help, all Pods of lower priority are removed. If the Pod then fits, as many as possible
//! are added back, highest priority first. The node whose victims cause the least disruption is chosen.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::Timestamp;
use trireme_machinery::labels::Selector;

use crate::algorithm::CycleState;
use crate::diagnosis::Unschedulable;
use crate::framework::{Filter, Prepared, Rejection, SchedulingInput};
use crate::model::{NodeInfo, PodInfo};
use crate::plugins::Profile;

/// The parts of a PodDisruptionBudget that preemption reads.
#[derive(Debug, Clone)]
pub(crate) struct Budget {
    /// The namespace of the budget and its Pods.
    pub(crate) namespace: String,
    /// Selects the Pods that it covers.
    pub(crate) selector: Selector,
    /// How many of them may be disrupted.
    pub(crate) allowed: i64,
}

/// The result of a preemption attempt.
#[derive(Debug, Clone)]
pub(crate) struct Outcome {
    /// The end of the Pod's `FailedScheduling` message.
    pub(crate) message: String,
    /// The Pods to evict, if that helps.
    pub(crate) victims: Option<Victims>,
}

/// The Pods to evict from one node.
#[derive(Debug, Clone)]
pub(crate) struct Victims {
    /// The node that they are on.
    pub(crate) node: String,
    /// The Pods, highest priority first; never empty.
    pub(crate) pods: Vec<Arc<PodInfo>>,
    /// How many of the evictions violate a disruption budget.
    violations: usize,
}

/// Selects the victims.
pub(crate) fn find(
    profile: &Profile,
    input: SchedulingInput<'_>,
    diagnosis: &Unschedulable,
    budgets: &[Budget],
) -> Outcome {
    let no_victims = |message: String| Outcome { message: format!("preemption: {message}"), victims: None };
    if !input.pod.may_preempt() {
        return no_victims("not eligible due to preemptionPolicy=Never.".to_owned());
    }
    if is_waiting_for_victims(input, diagnosis) {
        return no_victims("not eligible due to a terminating pod on the nominated node.".to_owned());
    }
    let state = match CycleState::new(profile, input) {
        Ok(state) => state,
        Err(rejected) => return no_victims(rejected.to_string()),
    };
    let prepared_again: Vec<_> = profile.filters.iter().filter(|filter| !filter.discounts_evicted_pods()).collect();
    let fits = |node: &NodeInfo, evicted: &[Arc<PodInfo>]| {
        state.check_after_eviction(node, evicted)?;
        if prepared_again.is_empty() { Ok(()) } else { prepare_and_check(prepared_again.iter().copied(), input, node) }
    };
    let mut candidates = Vec::new();
    let mut failures = BTreeMap::new();
    for (name, rejection) in &diagnosis.rejections {
        let Some(node) = input.snapshot.node(name).filter(|_| rejection.preemptible) else { continue };
        match victims_on(fits, input, node, budgets) {
            Ok(victims) => candidates.push(victims),
            Err(rejection) => {
                failures.insert(name.clone(), rejection);
            }
        }
    }
    match candidates.into_iter().min_by_key(Victims::cost) {
        Some(victims) => Outcome {
            message: format!(
                "preemption: found a potential placement for pod on node {}, preempting {} victims",
                victims.node,
                victims.pods.len()
            ),
            victims: Some(victims),
        },
        None => {
            let unschedulable = Unschedulable {
                nodes: diagnosis.nodes,
                rejections: failures,
                absent: Some("Preemption is not helpful for scheduling".to_owned()),
                ..Unschedulable::default()
            };
            no_victims(unschedulable.to_string())
        }
    }
}

/// Whether the victims of an earlier attempt are still terminating.
fn is_waiting_for_victims(input: SchedulingInput<'_>, diagnosis: &Unschedulable) -> bool {
    let name = input.pod.nominated_node();
    let unresolvable = diagnosis.rejections.get(name).is_some_and(|rejection| !rejection.preemptible);
    let Some(node) = input.snapshot.node(name).filter(|_| !unresolvable) else { return false };
    node.pods().iter().any(|pod| pod.priority() < input.pod.priority() && pod.is_preempted())
}

/// Runs these filters from scratch, on a copy of the snapshot that has this node instead.
pub(crate) fn prepare_and_check<'a>(
    filters: impl IntoIterator<Item = &'a Box<dyn Filter>>,
    input: SchedulingInput<'_>,
    node: &NodeInfo,
) -> Result<(), Rejection> {
    let snapshot = &input.snapshot.with_node(node.clone());
    filters.into_iter().try_for_each(|filter| match filter.prepare(SchedulingInput { snapshot, ..input }) {
        Prepared::Skip => Ok(()),
        Prepared::Check(check) | Prepared::Only(_, check) => check.check(node),
        Prepared::Refuse(reason) => Err(Rejection::unresolvable(reason)),
    })
}

fn victims_on(
    fits: impl Fn(&NodeInfo, &[Arc<PodInfo>]) -> Result<(), Rejection>,
    input: SchedulingInput<'_>,
    node: &NodeInfo,
    budgets: &[Budget],
) -> Result<Victims, Rejection> {
    let priority = input.pod.priority();
    // If no Pod in the cluster has a lower priority, those of the node need not be visited.
    let pods = if input.snapshot.lowest_priority() < Some(priority) { node.pods() } else { &[] };
    let mut lower_priority: Vec<Arc<PodInfo>> = pods.iter().filter(|pod| pod.priority() < priority).cloned().collect();
    if lower_priority.is_empty() {
        return Err(Rejection::unresolvable("No preemption victims found for incoming pod"));
    }
    let mut reduced = node.clone();
    for pod in &lower_priority {
        reduced.remove_pod(pod.uid());
    }
    let mut evicted = lower_priority.clone();
    fits(&reduced, &evicted)?;
    lower_priority.sort_by_key(|pod| importance(pod));
    let (protected, unprotected) = partition_by_budget(lower_priority, budgets);
    let mut violations = 0;
    for (pod, is_protected) in
        protected.into_iter().map(|pod| (pod, true)).chain(unprotected.into_iter().map(|pod| (pod, false)))
    {
        reduced.add_pod(pod.clone());
        evicted.retain(|other| !Arc::ptr_eq(other, &pod));
        if fits(&reduced, &evicted).is_err() {
            reduced.remove_pod(pod.uid());
            evicted.push(pod);
            violations += usize::from(is_protected);
        }
    }
    evicted.sort_by_key(|pod| importance(pod));
    Ok(Victims { node: node.name().to_owned(), pods: evicted, violations })
}

/// Sorts by descending priority, then oldest first.
fn importance(pod: &PodInfo) -> (Reverse<i32>, Option<Timestamp>) {
    (Reverse(pod.priority()), pod.start_time())
}

/// Splits Pods into those whose eviction would violate a disruption budget, and the others.
fn partition_by_budget(pods: Vec<Arc<PodInfo>>, budgets: &[Budget]) -> (Vec<Arc<PodInfo>>, Vec<Arc<PodInfo>>) {
    let mut remaining: Vec<i64> = budgets.iter().map(|budget| budget.allowed).collect();
    pods.into_iter().partition(|pod| {
        let mut violates = false;
        for (budget, remaining) in budgets.iter().zip(&mut remaining) {
            let covered = budget.namespace == pod.namespace()
                && !budget.selector.is_empty()
                && budget.selector.matches(pod.labels());
            if covered {
                *remaining -= 1;
                violates |= *remaining < 0;
            }
        }
        violates
    })
}

// === impl Victims ===

impl Victims {
    /// The cost of these evictions, compared in order: violated budgets, the highest priority, the sum of priorities,
    /// the number of victims, and how long they have run.
    fn cost(&self) -> (usize, i32, i64, usize, Reverse<Option<Timestamp>>) {
        let highest = self.pods.first().map_or(i32::MIN, |pod| pod.priority());
        let sum = self.pods.iter().map(|pod| i64::from(pod.priority()) - i64::from(i32::MIN)).sum();
        let oldest = self.pods.iter().filter(|pod| pod.priority() == highest).filter_map(|pod| pod.start_time()).min();
        (self.violations, highest, sum, self.pods.len(), Reverse(oldest))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::algorithm;
    use crate::testing::{NodeBuilder, PodBuilder, node, pod};

    fn preempt(
        nodes: Vec<NodeBuilder>,
        pods: Vec<PodBuilder>,
        preemptor: PodBuilder,
        budgets: &[Budget],
    ) -> (String, Vec<String>) {
        let mut cache = crate::cache::Cache::default();
        nodes.into_iter().for_each(|node| cache.set_node(node.build()));
        pods.into_iter().for_each(|pod| cache.set_pod(pod.info()));
        let (snapshot, preemptor, replicas) = (cache.snapshot(), preemptor.info(), Selector::everything());
        let input = SchedulingInput { pod: &preemptor, snapshot: &snapshot, replicas: &replicas };
        let profile = Profile::default();
        let mut unschedulable = algorithm::filter(&profile, input, &mut 0).unwrap_err();
        let outcome = find(&profile, input, &unschedulable, budgets);
        unschedulable.preemption = outcome.message;
        let victims = outcome.victims.map_or(Vec::new(), |v| v.pods.iter().map(|pod| pod.name().to_owned()).collect());
        (unschedulable.to_string(), victims)
    }

    /// Allows two Pods in the cluster. It counts them while it prepares, and knows nothing of evictions.
    struct PodQuota;

    struct PodCount(usize);

    impl Filter for PodQuota {
        fn name(&self) -> &'static str {
            "PodQuota"
        }

        fn prepare<'a>(&self, input: SchedulingInput<'a>) -> Prepared<'a> {
            Prepared::Check(Box::new(PodCount(input.snapshot.nodes().map(|node| node.pods().len()).sum())))
        }

        fn helps(&self, _: &PodInfo, _: &crate::hints::ClusterEvent) -> bool {
            true
        }
    }

    impl crate::framework::Check for PodCount {
        fn check(&self, _: &NodeInfo) -> Result<(), Rejection> {
            if self.0 < 2 { Ok(()) } else { Err(Rejection::preemptible("too many Pods")) }
        }
    }

    #[test]
    fn a_plugin_that_counts_pods_is_prepared_again_without_the_victims() {
        let mut cache = crate::cache::Cache::default();
        cache.set_node(node("n1").build());
        cache.set_pod(pod("low").priority(1).on_node("n1").info());
        cache.set_pod(pod("high").priority(2).on_node("n1").info());
        let (snapshot, preemptor, replicas) = (cache.snapshot(), pod("p").priority(9).info(), Selector::everything());
        let input = SchedulingInput { pod: &preemptor, snapshot: &snapshot, replicas: &replicas };
        let mut profile = Profile::default();
        assert!(profile.filters.iter().all(|filter| filter.discounts_evicted_pods()), "a built-in plugin is slow");
        profile.filters.push(Box::new(PodQuota));
        let unschedulable = algorithm::filter(&profile, input, &mut 0).unwrap_err();
        let victims = find(&profile, input, &unschedulable, &[]).victims.unwrap();
        assert_eq!(victims.pods.iter().map(|pod| pod.name()).collect::<Vec<_>>(), ["low"]);
    }

    #[test]
    fn no_victims_without_lower_priority_pods() {
        let (message, victims) =
            preempt(vec![node("n1")], vec![pod("v").cpu("3").on_node("n1")], pod("p").cpu("3"), &[]);
        assert_eq!(
            message,
            "0/1 nodes are available: 1 Insufficient cpu. preemption: 0/1 nodes are available: 1 No preemption victims found \
             for incoming pod."
        );
        assert!(victims.is_empty());
    }

    #[test]
    fn unresolvable_rejections_are_not_preempted() {
        let selected = pod("p").priority(1000).set(&["spec", "nodeSelector"], json!({"disk": "ssd"}));
        let (message, _) = preempt(vec![node("n1")], vec![pod("v").priority(100).on_node("n1")], selected, &[]);
        assert_eq!(
            message,
            "0/1 nodes are available: 1 node(s) didn't match Pod's node affinity/selector. preemption: 0/1 nodes are \
             available: 1 Preemption is not helpful for scheduling."
        );
        let (message, _) = preempt(
            vec![node("n1"), node("n2").taint("k", "NoSchedule")],
            vec![],
            pod("p").cpu("9").memory("9Gi"),
            &[],
        );
        assert_eq!(
            message,
            "0/2 nodes are available: 1 Insufficient cpu, 1 Insufficient memory, 1 node(s) had untolerated taint(s). \
             preemption: 0/2 nodes are available: 2 Preemption is not helpful for scheduling."
        );
    }

    #[test]
    fn selects_the_fewest_and_lowest_priority_victims() {
        let running = vec![
            pod("a").cpu("2").priority(100).on_node("n1"),
            pod("b").cpu("2").priority(500).on_node("n1"),
            pod("c").cpu("4").priority(500).on_node("n2"),
        ];
        let (message, victims) = preempt(vec![node("n1"), node("n2")], running, pod("p").cpu("2").priority(1000), &[]);
        assert_eq!(victims, ["a"]);
        assert_eq!(
            message,
            "0/2 nodes are available: 2 Insufficient cpu. preemption: found a potential placement for pod on node n1, \
             preempting 1 victims"
        );
    }

    #[test]
    fn respects_disruption_budgets_if_possible() {
        let running = || {
            vec![
                pod("a").label("app", "db").cpu("4").priority(100).on_node("n1"),
                pod("b").cpu("4").priority(500).on_node("n2"),
            ]
        };
        let budget =
            Budget { namespace: "default".to_owned(), selector: Selector::parse("app=db").unwrap(), allowed: 0 };
        let preemptor = || pod("p").cpu("2").priority(1000);
        let nodes = || vec![node("n1"), node("n2")];
        assert_eq!(preempt(nodes(), running(), preemptor(), &[]).1, ["a"]);
        assert_eq!(preempt(nodes(), running(), preemptor(), std::slice::from_ref(&budget)).1, ["b"]);
    }

    #[test]
    fn no_preemption_with_terminating_victims_or_policy_never() {
        let terminating = pod("v")
            .cpu("3")
            .priority(1)
            .on_node("n1")
            .set(&["metadata", "deletionTimestamp"], "2026-01-01T00:00:00Z".into())
            .set(
                &["status", "conditions"],
                json!([{"type": "DisruptionTarget", "status": "True", "reason": "PreemptionByScheduler"}]),
            );
        let preemptor = pod("p").cpu("3").priority(1000).set(&["status", "nominatedNodeName"], "n1".into());
        let (message, victims) = preempt(vec![node("n1")], vec![terminating], preemptor, &[]);
        assert!(victims.is_empty());
        assert_eq!(
            message,
            "0/1 nodes are available: 1 Insufficient cpu. preemption: not eligible due to a terminating pod on the nominated node."
        );
        let non_preempting = pod("p").cpu("3").priority(1000).set(&["spec", "preemptionPolicy"], "Never".into());
        let (message, _) = preempt(vec![node("n1")], vec![pod("v").cpu("3").on_node("n1")], non_preempting, &[]);
        assert_eq!(
            message,
            "0/1 nodes are available: 1 Insufficient cpu. preemption: not eligible due to preemptionPolicy=Never."
        );
    }
}
