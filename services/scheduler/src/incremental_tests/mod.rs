//! Property tests: after any sequence of changes to a long-lived cache, its incremental counts and reused results equal
//! those computed from scratch.

mod from_scratch;
mod random;

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Node;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use trireme_machinery::labels::Selector;

use crate::algorithm::{self, CycleState};
use crate::cache::Cache;
use crate::equivalence::{EquivalenceCache, NodeResults};
use crate::framework::SchedulingInput;
use crate::model::{LabelMap, NodeInfo, PodInfo, SlimPod};
use crate::plugins::Profile;
use crate::snapshot::Snapshot;
use crate::testing::PodBuilder;
use random::{NAMESPACES, NODES, pick};

const SEEDS: u64 = 12;
const STEPS: usize = 150;

/// A cache, and a separate record of the objects that were put into it.
struct Simulation {
    rng: StdRng,
    cache: Cache,
    equivalence: EquivalenceCache,
    /// Pods come from few templates, so that counts and results are reused.
    templates: Vec<PodBuilder>,
    nodes: BTreeMap<String, Arc<Node>>,
    /// Pods with their nodes, by name.
    pods: BTreeMap<String, (Arc<PodInfo>, String)>,
    nominated: BTreeMap<String, (Arc<PodInfo>, String)>,
    namespaces: BTreeMap<String, LabelMap>,
}

impl Simulation {
    fn new(seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut sim = Self {
            templates: (0..6).map(|_| random::template(&mut rng)).collect(),
            rng,
            cache: Cache::default(),
            equivalence: EquivalenceCache::default(),
            nodes: BTreeMap::new(),
            pods: BTreeMap::new(),
            nominated: BTreeMap::new(),
            namespaces: BTreeMap::new(),
        };
        NODES.iter().for_each(|name| sim.set_node(name));
        sim
    }

    fn set_node(&mut self, name: &str) {
        let node = random::node(&mut self.rng, name);
        self.cache.set_node(node.clone());
        self.nodes.insert(name.to_owned(), node);
    }

    /// A Pod as the informer would decode it.
    fn pod(&mut self, name: &str, node: &str) -> Arc<PodInfo> {
        let template = pick(&mut self.rng, &self.templates).with_name(name).on_node(node);
        let is_terminating = !node.is_empty() && self.rng.random_ratio(1, 8);
        let pod = if is_terminating { template.terminating() } else { template };
        serde_json::from_value::<SlimPod>(pod.json()).unwrap().0
    }

    /// Makes a random change. Setting a Pod that exists relabels or moves it.
    fn step(&mut self) {
        let (name, node) = (format!("pod-{}", self.rng.random_range(0..20)), pick(&mut self.rng, &NODES));
        match self.rng.random_range(0..40) {
            0 | 1 => self.set_node(node),
            2 => {
                self.cache.remove_node(node);
                self.nodes.remove(node);
            }
            3 | 4 => {
                let (namespace, labels) = (pick(&mut self.rng, &NAMESPACES), random::namespace_labels(&mut self.rng));
                self.cache.set_namespace(namespace, Some(&labels));
                self.namespaces.insert(namespace.to_owned(), labels);
            }
            5 | 6 => {
                let pod = self.pod(&name, "");
                self.cache.nominate(pod.clone(), node);
                self.nominated.insert(name, (pod, node.to_owned()));
            }
            7 => self.evict_idle(),
            8..20 => self.remove_pod(&name),
            20..26 => {
                let pod = self.pod(&name, "");
                self.cache.assume(pod.clone(), node);
                self.pods.insert(name, (pod, node.to_owned()));
            }
            _ => {
                let pod = self.pod(&name, node);
                self.cache.set_pod(pod.clone());
                self.pods.insert(name, (pod, node.to_owned()));
            }
        }
    }

    fn remove_pod(&mut self, name: &str) {
        self.cache.remove_pod(name);
        self.cache.unnominate(name);
        self.pods.remove(name);
        self.nominated.remove(name);
    }

    fn evict_idle(&mut self) {
        self.cache.evict_idle();
        self.equivalence.evict_idle();
    }

    /// The cluster that a Pod is scheduled on, built from the record in the order of the cache's nodes.
    fn rebuild_for(&self, pod: &PodInfo) -> Snapshot {
        let nominated = self.nominated.iter().filter(|(name, _)| !self.pods.contains_key(*name));
        let nominated = nominated.map(|(_, placed)| placed).filter(|(other, _)| other.priority() >= pod.priority());
        let placed: Vec<_> = self.pods.values().chain(nominated).collect();
        let rebuild = |cached: &Arc<NodeInfo>| {
            let mut node = NodeInfo::new(self.nodes[cached.name()].clone());
            placed
                .iter()
                .filter(|(_, node_name)| node_name == cached.name())
                .for_each(|(pod, _)| node.add_pod(pod.clone()));
            Arc::new(node)
        };
        let nodes: Vec<_> = self.cache.snapshot().nodes().map(rebuild).collect();
        assert_eq!(nodes.len(), self.nodes.len());
        Snapshot::new(nodes, Arc::new(self.namespaces.clone()))
    }

    /// Calls `compare` with a random Pod's input from the cache, and with the same from scratch.
    fn attempt(
        &mut self,
        compare: impl FnOnce(SchedulingInput<'_>, SchedulingInput<'_>, &mut NodeResults, &mut StdRng),
    ) {
        let pod = self.pod("incoming", "");
        let replicas = if self.rng.random() { Selector::from_map(pod.labels()) } else { Selector::everything() };
        let rebuilt = self.rebuild_for(&pod);
        self.cache.with_snapshot_for(&pod, |snapshot| {
            let input = SchedulingInput { pod: &pod, snapshot, replicas: &replicas };
            let results = self.equivalence.results(input).unwrap();
            compare(input, SchedulingInput { snapshot: &rebuilt, ..input }, results, &mut self.rng);
        });
    }
}

/// Runs `check` after every random change.
fn after_each_change(mut check: impl FnMut(&mut Simulation, &str)) {
    for seed in 0..SEEDS {
        let mut sim = Simulation::new(seed);
        for step in 0..STEPS {
            sim.step();
            check(&mut sim, &format!("seed {seed}, step {step}"));
        }
    }
}

/// The feasible nodes with their total scores, or the message that explains why there are none.
fn outcome(
    profile: &Profile,
    input: SchedulingInput<'_>,
    results: &mut NodeResults,
) -> Result<Vec<(String, i64)>, String> {
    let state = CycleState::new(profile, input).unwrap();
    let feasible = state.filter(results, &mut 0).map_err(|diagnosis| diagnosis.to_string())?.nodes;
    let totals = algorithm::total_scores(results, profile, input, &feasible);
    Ok(feasible.iter().map(|node| node.name().to_owned()).zip(totals).collect())
}

#[test]
fn feasible_nodes_and_scores_equal_those_from_scratch() {
    let (profile, reference) = (Profile::default(), from_scratch::profile());
    let (mut scored, mut unschedulable) = (0, 0);
    after_each_change(|sim, context| {
        sim.attempt(|input, rebuilt, results, _| {
            let found = outcome(&profile, input, results);
            assert_eq!(found, outcome(&reference, rebuilt, &mut NodeResults::default()), "{context}");
            scored += usize::from(found.as_ref().is_ok_and(|nodes| nodes.len() > 1));
            unschedulable += usize::from(found.is_err());
        });
    });
    assert!(scored > 300 && unschedulable > 50, "{scored} scored, {unschedulable} unschedulable");
}

#[test]
fn excluding_victims_equals_removing_them() {
    let (profile, reference) = (Profile::default(), from_scratch::profile());
    let mut helped = 0;
    after_each_change(|sim, context| {
        sim.attempt(|input, rebuilt, _, rng| {
            let state = CycleState::new(&profile, input).unwrap();
            for node in input.snapshot.nodes().filter(|node| !node.pods().is_empty()) {
                let victims: Vec<_> = node.pods().iter().filter(|_| rng.random_ratio(2, 3)).cloned().collect();
                let mut reduced = NodeInfo::clone(node);
                victims.iter().for_each(|victim| drop(reduced.remove_pod(victim.uid())));
                let expected = crate::preemption::prepare_and_check(&reference.filters, rebuilt, &reduced);
                let found = state.check_after_eviction(&reduced, &victims);
                assert_eq!(found, expected, "{context}, node {}", node.name());
                helped += usize::from(found.is_ok() && state.check_after_eviction(node, &[]).is_err());
            }
        });
    });
    assert!(helped > 100, "evictions helped only {helped} times");
}

#[test]
fn indexes_are_empty_after_all_pods_are_removed() {
    let (profile, mut sim) = (Profile::default(), Simulation::new(0));
    for _ in 0..STEPS {
        sim.step();
        sim.attempt(|input, _, results, _| drop(outcome(&profile, input, results)));
    }
    assert!(!sim.cache.snapshot().has_empty_indexes() && !sim.equivalence.is_empty());
    sim.pods.clone().keys().for_each(|name| sim.remove_pod(name));
    sim.evict_idle();
    sim.evict_idle();
    assert!(sim.cache.snapshot().has_empty_indexes() && sim.equivalence.is_empty());
}
