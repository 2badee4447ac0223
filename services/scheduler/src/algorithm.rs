//! Selects a node for a Pod: runs the filter plugins, then the score plugins, and takes the highest score.

use std::collections::BTreeSet;
use std::sync::Arc;

use rand::RngExt as _;

use crate::diagnosis::Unschedulable;
use crate::equivalence::NodeResults;
use crate::framework::{Check, Prepared, Rejection, Reservation, SchedulingInput};
use crate::model::{NodeInfo, PodInfo};
use crate::plugins::Profile;
use crate::snapshot::Snapshot;

/// In a smaller cluster every node is evaluated.
const MIN_FEASIBLE_NODES: usize = 100;

/// Chooses among nodes with equal scores.
pub(crate) trait TieBreak: Send {
    /// A number below `count`.
    fn pick(&mut self, count: usize) -> usize;
}

/// Chooses at random.
#[derive(Debug, Default)]
pub(crate) struct AtRandom;

/// Chooses the first; for tests.
#[derive(Debug, Default)]
pub(crate) struct First;

impl TieBreak for AtRandom {
    fn pick(&mut self, count: usize) -> usize {
        rand::rng().random_range(0..count.max(1))
    }
}

impl TieBreak for First {
    fn pick(&mut self, _: usize) -> usize {
        0
    }
}

/// The nodes that a pod can run on.
#[derive(Debug)]
pub(crate) struct Feasible<'a> {
    /// The nodes; never empty.
    pub(crate) nodes: Vec<&'a NodeInfo>,
    /// How many nodes were evaluated.
    pub(crate) evaluated: usize,
}

/// Runs PreFilter and Filter for one Pod.
#[cfg(test)]
pub(crate) fn filter<'a>(
    profile: &Profile,
    input: SchedulingInput<'a>,
    start: &mut usize,
) -> Result<Feasible<'a>, Box<Unschedulable>> {
    CycleState::new(profile, input)?.filter(&mut NodeResults::default(), start)
}

/// The state that the filter plugins have computed for one attempt to schedule a Pod.
pub(crate) struct CycleState<'a> {
    snapshot: &'a Snapshot,
    checks: Vec<PluginCheck<'a>>,
    /// The only nodes worth checking, and the plugins that narrowed them down.
    node_names: Option<BTreeSet<String>>,
    narrowed_by: Vec<&'static str>,
}

struct PluginCheck<'a> {
    plugin: &'static str,
    is_node_local: bool,
    discounts_evicted_pods: bool,
    check: Box<dyn Check + 'a>,
}

impl<'a> CycleState<'a> {
    /// Runs PreFilter. Fails if a plugin rules out every node.
    pub(crate) fn new(profile: &Profile, input: SchedulingInput<'a>) -> Result<Self, Box<Unschedulable>> {
        let snapshot = input.snapshot;
        let mut state = Self { snapshot, checks: Vec::new(), node_names: None, narrowed_by: Vec::new() };
        for filter in &profile.filters {
            let check = match filter.prepare(input) {
                Prepared::Skip => continue,
                Prepared::Check(check) => check,
                Prepared::Only(names, check) => {
                    state.narrowed_by.push(filter.name());
                    state.node_names = Some(match state.node_names {
                        None => names,
                        Some(previous) => &previous & &names,
                    });
                    check
                }
                Prepared::Refuse(reason) => {
                    let nodes = snapshot.nodes().len();
                    return Err(Box::new(Unschedulable::rejected_in_pre_filter(nodes, reason, filter.name())));
                }
            };
            state.checks.push(PluginCheck {
                plugin: filter.name(),
                is_node_local: filter.is_node_local(),
                discounts_evicted_pods: filter.discounts_evicted_pods(),
                check,
            });
        }
        Ok(state)
    }

    /// Finds the nodes that the Pod can run on, with the results of earlier Pods of the same signature. The search begins
    /// at `start`, and advances it when only part of a large cluster is evaluated, so that all nodes get a turn.
    pub(crate) fn filter(
        &self,
        results: &mut NodeResults,
        start: &mut usize,
    ) -> Result<Feasible<'a>, Box<Unschedulable>> {
        match &self.node_names {
            None => self.search(self.snapshot.nodes(), results, start),
            Some(names) => {
                let nodes: Vec<_> = names.iter().filter_map(|name| self.snapshot.node(name)).collect();
                self.search(nodes.iter().copied(), results, start)
            }
        }
    }

    /// Runs the filters on the candidate nodes until enough of them have passed. Fails with the reasons if none has.
    fn search(
        &self,
        candidates: impl ExactSizeIterator<Item = &'a Arc<NodeInfo>> + Clone,
        results: &mut NodeResults,
        start: &mut usize,
    ) -> Result<Feasible<'a>, Box<Unschedulable>> {
        // The result of a check that looks only at the node itself is cached in `results`, for equivalent Pods. Other
        // checks, such as that of Pod affinity, depend on other nodes and always run.
        let (node_local, cluster_wide): (Vec<_>, Vec<_>) = self.checks.iter().partition(|check| check.is_node_local);

        // In a large cluster the search ends early. It starts where the last one ended, so that all nodes get a turn.
        let count = candidates.len();
        let limit = feasible_nodes_to_find(count);
        let offset = *start % count.max(1);

        let mut feasible = Feasible { nodes: Vec::with_capacity(limit), evaluated: 0 };
        for node in candidates.clone().skip(offset).chain(candidates.clone().take(offset)) {
            feasible.evaluated += 1;
            if results.feasible.get_or_compute(node, || passes(&node_local, node)) && passes(&cluster_wide, node) {
                feasible.nodes.push(node);
                if feasible.nodes.len() == limit {
                    break;
                }
            }
        }
        *start = (offset + feasible.evaluated) % count.max(1);

        // The reasons are collected in a second pass, so that a successful search does not pay for them.
        if feasible.nodes.is_empty() { Err(self.diagnose(candidates)) } else { Ok(feasible) }
    }

    /// Collects the first rejection of each node.
    fn diagnose(&self, nodes: impl Iterator<Item = &'a Arc<NodeInfo>>) -> Box<Unschedulable> {
        let rejected = nodes.filter_map(|node| {
            let rejection =
                self.checks.iter().find_map(|entry| Some((entry.plugin, entry.check.check(node).err()?)))?;
            Some((node.name().to_owned(), rejection))
        });
        Box::new(Unschedulable::no_feasible_node(self.snapshot.nodes().len(), rejected.collect(), &self.narrowed_by))
    }

    /// Runs Filter on one node of the snapshot.
    pub(crate) fn check(&self, node: &NodeInfo) -> Result<(), Rejection> {
        if self.node_names.as_ref().is_some_and(|names| !names.contains(node.name())) {
            return Err(Rejection::unresolvable("the Pod names other nodes"));
        }
        self.checks.iter().try_for_each(|entry| entry.check.check(node))
    }

    /// Runs the filters that discount evicted Pods, on a copy of a node from which these Pods were removed.
    pub(crate) fn check_after_eviction(&self, node: &NodeInfo, evicted: &[Arc<PodInfo>]) -> Result<(), Rejection> {
        let mut checks = self.checks.iter().filter(|entry| entry.discounts_evicted_pods);
        checks.try_for_each(|entry| entry.check.check_after_eviction(node, evicted))
    }

    /// See [`Check::error`].
    pub(crate) fn error(&self) -> Option<String> {
        self.checks.iter().find_map(|entry| {
            entry.check.error().map(|error| format!("running {:?} filter plugin: {error}", entry.plugin))
        })
    }

    /// See [`Check::post_filter`].
    pub(crate) fn post_filter(&self) -> Option<Box<dyn Reservation>> {
        self.checks.iter().find_map(|entry| entry.check.post_filter())
    }

    /// The reservations that the plugins need on the chosen node.
    pub(crate) fn reservations(&self, node: &NodeInfo) -> Vec<Box<dyn Reservation>> {
        self.checks.iter().filter_map(|entry| entry.check.reserve(node)).collect()
    }
}

/// Whether a node passes all these checks.
fn passes(checks: &[&PluginCheck<'_>], node: &NodeInfo) -> bool {
    checks.iter().all(|entry| entry.check.passes(node))
}

/// Selects the node with the highest score.
pub(crate) fn score<'a>(
    profile: &Profile,
    input: SchedulingInput<'a>,
    feasible: &[&'a NodeInfo],
    tie_breaker: &mut dyn TieBreak,
) -> &'a NodeInfo {
    let totals = total_scores(&mut NodeResults::default(), profile, input, feasible);
    feasible[select_best(&totals, tie_breaker)]
}

/// The position of the highest total.
pub(crate) fn select_best(totals: &[i64], tie_breaker: &mut dyn TieBreak) -> usize {
    let highest = totals.iter().max();
    let mut tied = (0..totals.len()).filter(|at| totals.get(*at) == highest);
    let count = tied.clone().count();
    tied.nth(tie_breaker.pick(count).min(count.saturating_sub(1))).unwrap_or_default()
}

/// The weighted sums of the scores, with the results of earlier Pods of the same signature.
pub(crate) fn total_scores<'a>(
    results: &mut NodeResults,
    profile: &Profile,
    input: SchedulingInput<'a>,
    feasible: &[&'a NodeInfo],
) -> Vec<i64> {
    let mut totals = vec![0; feasible.len()];
    if feasible.len() < 2 {
        return totals; // There is nothing to choose from.
    }

    let mut scores = Vec::with_capacity(feasible.len());
    for (position, (weight, plugin)) in profile.scores.iter().enumerate() {
        // A plugin that has no preference for this Pod is skipped.
        let Some(scorer) = plugin.prepare(input, feasible) else { continue };

        // Only a score that depends on nothing but its node can be cached.
        if plugin.is_node_local() {
            let cached = results.scores(position);
            scores.extend(feasible.iter().map(|node| cached.get_or_compute(node, || scorer.rate(node))));
        } else {
            scores.extend(feasible.iter().map(|node| scorer.rate(node)));
        }

        // Each plugin brings its scores to a common scale, so that only the weights set the plugins apart.
        scorer.normalize(feasible, &mut scores);
        for (total, score) in totals.iter_mut().zip(scores.drain(..)) {
            *total += weight * score;
        }
    }
    totals
}

/// How many feasible nodes end the search: all of a small cluster, a percentage of a large one.
fn feasible_nodes_to_find(count: usize) -> usize {
    if count < MIN_FEASIBLE_NODES {
        return count.max(1);
    }
    let percent = 50usize.saturating_sub(count / 125).max(5);
    (count * percent / 100).max(MIN_FEASIBLE_NODES)
}

#[cfg(test)]
mod tests {
    use trireme_machinery::labels::Selector;

    use super::*;
    use crate::testing::{NodeBuilder, PodBuilder, node, pod};

    fn schedule(nodes: Vec<NodeBuilder>, pods: Vec<PodBuilder>, incoming: PodBuilder) -> Result<String, String> {
        let mut cache = crate::cache::Cache::default();
        nodes.into_iter().for_each(|node| cache.set_node(node.build()));
        pods.into_iter().for_each(|pod| cache.set_pod(pod.info()));
        let (snapshot, incoming, replicas) = (cache.snapshot(), incoming.info(), Selector::everything());
        let input = SchedulingInput { pod: &incoming, snapshot: &snapshot, replicas: &replicas };
        let profile = Profile::default();
        match filter(&profile, input, &mut 0) {
            Ok(feasible) => Ok(score(&profile, input, &feasible.nodes, &mut First).name().to_owned()),
            Err(unschedulable) => Err(unschedulable.to_string()),
        }
    }

    #[test]
    fn selects_the_least_allocated_node() {
        let placed = schedule(vec![node("a"), node("b")], vec![pod("x").cpu("2").on_node("a")], pod("p").cpu("1"));
        assert_eq!(placed.as_deref(), Ok("b"));
    }

    #[test]
    fn soft_taints_outweigh_free_resources() {
        let nodes = vec![node("a"), node("b").taint("k", "PreferNoSchedule")];
        let placed = schedule(nodes, vec![pod("x").cpu("1").on_node("a")], pod("p").cpu("1"));
        assert_eq!(placed.as_deref(), Ok("a"));
    }

    #[test]
    fn the_message_counts_nodes_per_reason() {
        let nodes = vec![node("a").taint("k", "NoSchedule"), node("b"), node("c")];
        let full = vec![pod("x").cpu("4").on_node("b"), pod("y").cpu("4").on_node("c")];
        assert_eq!(
            schedule(nodes, full, pod("p").cpu("1")).unwrap_err(),
            "0/3 nodes are available: 1 node(s) had untolerated taint(s), 2 Insufficient cpu."
        );
        assert_eq!(schedule(vec![], vec![], pod("p")).unwrap_err(), "no nodes available to schedule pods");
    }

    #[test]
    fn only_part_of_a_large_cluster_is_searched() {
        assert_eq!(feasible_nodes_to_find(99), 99);
        assert_eq!(feasible_nodes_to_find(100), 100);
        assert_eq!(feasible_nodes_to_find(1000), 420);
        assert_eq!(feasible_nodes_to_find(10_000), 500);
        assert_eq!(feasible_nodes_to_find(0), 1);
    }
}
