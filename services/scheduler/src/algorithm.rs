//! Selects a node for a Pod: runs the filter plugins, then the score plugins, and takes the highest score.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rand::Rng;

use crate::diagnosis::Unschedulable;
use crate::framework::{Check, Prepared, Rejection, Reservation, SchedulingInput};
use crate::model::NodeInfo;
use crate::plugins::Profile;

/// In a smaller cluster every node is evaluated.
const MIN_FEASIBLE_NODES: usize = 100;

/// Chooses among nodes with equal scores.
pub trait TieBreak: Send {
    /// A number below `count`.
    fn pick(&mut self, count: usize) -> usize;
}

/// Chooses at random.
#[derive(Debug, Default)]
pub struct AtRandom;

/// Chooses the first; for tests.
#[derive(Debug, Default)]
pub struct First;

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
pub struct Feasible<'a> {
    /// The nodes; never empty.
    pub nodes: Vec<&'a NodeInfo>,
    /// How many nodes were evaluated.
    pub evaluated: usize,
}

/// Finds the nodes that the Pod can run on. The search begins at `start`, and advances it when only part of a large cluster
/// is evaluated, so that all nodes get a turn.
pub fn filter<'a>(
    profile: &Profile,
    input: SchedulingInput<'a>,
    start: &mut usize,
) -> Result<Feasible<'a>, Box<Unschedulable>> {
    CycleState::new(profile, input)?.filter(start)
}

/// What the filter plugins have computed for one attempt to schedule a Pod.
pub struct CycleState<'a> {
    nodes: &'a [Arc<NodeInfo>],
    checks: Vec<(&'static str, Box<dyn Check + 'a>)>,
    /// The only nodes worth checking, and the plugins that narrowed them down.
    node_names: Option<BTreeSet<String>>,
    narrowing: Vec<&'static str>,
}

impl<'a> CycleState<'a> {
    /// Runs PreFilter. Fails if a plugin rules out every node.
    pub fn new(profile: &Profile, input: SchedulingInput<'a>) -> Result<Self, Box<Unschedulable>> {
        let nodes = input.snapshot.nodes();
        let mut state = Self { nodes, checks: Vec::new(), node_names: None, narrowing: Vec::new() };
        for filter in &profile.filters {
            match filter.prepare(input) {
                Prepared::Skip => {}
                Prepared::Check(check) => state.checks.push((filter.name(), check)),
                Prepared::Only(names, check) => {
                    state.narrowing.push(filter.name());
                    state.node_names = Some(match state.node_names {
                        None => names,
                        Some(before) => &before & &names,
                    });
                    state.checks.push((filter.name(), check));
                }
                Prepared::Refuse(reason) => {
                    return Err(Box::new(Unschedulable::rejected_in_pre_filter(nodes.len(), reason, filter.name())));
                }
            }
        }
        Ok(state)
    }

    /// Runs Filter; see [`filter`].
    pub fn filter(&self, start: &mut usize) -> Result<Feasible<'a>, Box<Unschedulable>> {
        let is_candidate =
            |node: &&Arc<NodeInfo>| self.node_names.as_ref().is_none_or(|names| names.contains(node.name()));
        let candidates: Vec<&Arc<NodeInfo>> = self.nodes.iter().filter(is_candidate).collect();
        let enough = feasible_nodes_to_find(candidates.len());
        let mut feasible = Vec::new();
        let mut rejected: BTreeMap<String, (&'static str, Rejection)> = BTreeMap::new();
        let offset = *start;
        let mut evaluated = 0;
        for i in 0..candidates.len() {
            let node = candidates[(offset + i) % candidates.len()];
            evaluated += 1;
            match self.checks.iter().try_for_each(|(name, check)| check.check(node).map_err(|reason| (*name, reason))) {
                Ok(()) => feasible.push(node.as_ref()),
                Err(rejection) => {
                    rejected.insert(node.name().to_owned(), rejection);
                }
            }
            if feasible.len() >= enough {
                break;
            }
        }
        *start = if candidates.is_empty() { 0 } else { (offset + evaluated) % candidates.len() };
        if feasible.is_empty() {
            return Err(Box::new(Unschedulable::no_feasible_node(self.nodes.len(), rejected, &self.narrowing)));
        }
        Ok(Feasible { nodes: feasible, evaluated })
    }

    /// What the plugins must set aside on the chosen node.
    pub fn reservations(&self, node: &NodeInfo) -> Vec<Box<dyn Reservation>> {
        self.checks.iter().filter_map(|(_, check)| check.reserve(node)).collect()
    }
}

/// Selects the node with the highest score.
pub fn score<'a>(
    profile: &Profile,
    input: SchedulingInput<'a>,
    feasible: &[&'a NodeInfo],
    ties: &mut dyn TieBreak,
) -> &'a NodeInfo {
    let totals = totals(profile, input, feasible);
    let best = totals.iter().copied().max().unwrap_or_default();
    let equal: Vec<&NodeInfo> =
        feasible.iter().zip(&totals).filter(|(_, total)| **total == best).map(|(node, _)| *node).collect();
    equal[ties.pick(equal.len()).min(equal.len() - 1)]
}

/// The weighted sums of the scores.
pub fn totals<'a>(profile: &Profile, input: SchedulingInput<'a>, feasible: &[&'a NodeInfo]) -> Vec<i64> {
    let mut totals = vec![0; feasible.len()];
    if feasible.len() < 2 {
        return totals;
    }
    for (weight, plugin) in &profile.scores {
        let Some(rate) = plugin.prepare(input, feasible) else { continue };
        let mut scores: Vec<i64> = feasible.iter().map(|node| rate.rate(node)).collect();
        rate.normalize(feasible, &mut scores);
        totals.iter_mut().zip(&scores).for_each(|(total, score)| *total += weight * score);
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

    fn place(nodes: Vec<NodeBuilder>, pods: Vec<PodBuilder>, wanted: PodBuilder) -> Result<String, String> {
        let mut cache = crate::cache::Cache::default();
        nodes.into_iter().for_each(|node| cache.set_node(node.build()));
        pods.into_iter().for_each(|pod| cache.set_pod(pod.info()));
        let (snapshot, wanted, replicas) = (cache.snapshot(), wanted.info(), Selector::everything());
        let input = SchedulingInput { pod: &wanted, snapshot: &snapshot, replicas: &replicas };
        let profile = Profile::default();
        match filter(&profile, input, &mut 0) {
            Ok(feasible) => Ok(score(&profile, input, &feasible.nodes, &mut First).name().to_owned()),
            Err(unschedulable) => Err(unschedulable.to_string()),
        }
    }

    #[test]
    fn selects_the_least_allocated_node() {
        let placed = place(vec![node("a"), node("b")], vec![pod("x").cpu("2").on("a")], pod("p").cpu("1"));
        assert_eq!(placed.as_deref(), Ok("b"));
    }

    #[test]
    fn soft_taints_outweigh_free_resources() {
        let nodes = vec![node("a"), node("b").taint("k", "PreferNoSchedule")];
        let placed = place(nodes, vec![pod("x").cpu("1").on("a")], pod("p").cpu("1"));
        assert_eq!(placed.as_deref(), Ok("a"));
    }

    #[test]
    fn the_message_counts_nodes_per_reason() {
        let nodes = vec![node("a").taint("k", "NoSchedule"), node("b"), node("c")];
        let full = vec![pod("x").cpu("4").on("b"), pod("y").cpu("4").on("c")];
        assert_eq!(
            place(nodes, full, pod("p").cpu("1")).unwrap_err(),
            "0/3 nodes are available: 1 node(s) had untolerated taint(s), 2 Insufficient cpu."
        );
        assert_eq!(place(vec![], vec![], pod("p")).unwrap_err(), "no nodes available to schedule pods");
    }

    #[test]
    fn large_clusters_are_searched_in_parts() {
        assert_eq!(feasible_nodes_to_find(99), 99);
        assert_eq!(feasible_nodes_to_find(100), 100);
        assert_eq!(feasible_nodes_to_find(1000), 420);
        assert_eq!(feasible_nodes_to_find(10_000), 500);
        assert_eq!(feasible_nodes_to_find(0), 1);
    }
}
