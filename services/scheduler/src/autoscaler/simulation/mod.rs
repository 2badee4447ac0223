//! Runs the scheduler and the planners of pools on random clusters, until nothing is created or evicted any more.
//!
//! The workload controllers, the kubelets and the Eviction API are models. Each cluster must settle twice, before and after
//! users scale it, with no Pending Pod that would fit, no empty node, and no Pod that was stopped without an eviction.
//!
//! `TRIREME_SEED=N` runs one cluster, and prints what happens in it.

mod control_plane;
mod scenario;
mod world;

use std::ops::Range;

use jiff::SignedDuration;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use trireme_node_pools::backoff::{Backoffs, Scaling};
use trireme_node_pools::{NodePool, is_draining, is_node_bound};

use self::scenario::Surprise;
use self::world::World;
use super::planner::Planner;
use super::view::{name, needs_node};
use crate::model::workload_uid;

const TICK: SignedDuration = SignedDuration::from_secs(5);
/// Longer than `idleSeconds`, the deadline of a drain, and each wait before a pool gives up moving a workload.
const SETTLED: SignedDuration = SignedDuration::from_mins(75);
const LONGEST_STEP: SignedDuration = SignedDuration::from_mins(15);
const MAX_TICKS: usize = 600;

struct Simulation {
    world: World,
    planner: Planner,
    rng: StdRng,
}

impl Simulation {
    /// Runs the components in random order, and lets some of them lag. Time passes faster while nothing happens.
    fn settle(&mut self) {
        let mut quiet = SignedDuration::ZERO;
        for _ in 0..MAX_TICKS {
            let changes = self.world.changes;
            let mut components = [0, 1, 2, 3, 4];
            components.shuffle(&mut self.rng);
            for component in components {
                match component {
                    _ if quiet.is_zero() && self.rng.random_ratio(1, 5) => {}
                    0 => self.world.run_controllers(),
                    1 => self.world.run_kubelets(),
                    2 => self.world.run_scheduler(&mut self.rng),
                    3 => self.world.run_autoscaler(&mut self.planner),
                    _ => self.world.run_cloud_controller(),
                }
            }
            let step = if self.world.changes == changes { quiet.clamp(TICK, LONGEST_STEP) } else { TICK };
            quiet = if self.world.changes == changes { quiet + step } else { SignedDuration::ZERO };
            if quiet - step > SETTLED {
                return;
            }
            self.world.now += step;
        }
        panic!("the cluster does not settle");
    }

    /// Tries each pending Pod on the existing nodes, and on a real new node of each pool that may grow.
    fn check_that_no_pending_pod_fits(&mut self) {
        let world = &self.world;
        let has_room =
            |pool: &NodePool| world.nodes.values().filter(|node| pool.owns(node)).count() < pool.spec.max_size;
        for pod in world.pods.values().filter(|pod| pod.info.node_name().is_empty() && !pod.info.is_node_bound()) {
            assert!(!world.fits(&pod.info), "{} fits on an existing node", pod.info.name());
            for pool in world.pools.iter().filter(|pool| has_room(pool) && needs_node(&pod.info)) {
                if Backoffs::of(pool).find(Scaling::Up, workload_uid(&pod.object.metadata), world.now).is_some() {
                    continue;
                }
                for zone in &pool.spec.zones {
                    let grown = world.with_new_node(pool, zone, &mut self.rng);
                    assert!(!grown.fits(&pod.info), "{} fits in zone {zone} of {}", pod.info.name(), pool.name());
                }
            }
        }
    }

    fn check_that_no_node_is_wasted(&self) {
        let world = &self.world;
        for pool in world.pools.iter().filter(|pool| pool.size() > pool.spec.min_size) {
            for node in world.nodes.values().filter(|node| pool.owns(node) && !is_draining(node)) {
                let is_used = world.pods_on(name(node)).any(|pod| !is_node_bound(&pod.object.metadata));
                assert!(is_used || world.pinned().contains(name(node)), "the empty node {} stays", name(node));
            }
        }
    }
}

/// Returns how many nodes were created, Pods were evicted, and clusters ended with a pool that is backing off.
fn run(seed: u64, surprise: Option<Surprise>) -> [usize; 3] {
    let mut rng = StdRng::seed_from_u64(seed);
    let world = scenario::generate(&mut rng, surprise);
    let mut simulation = Simulation { world, planner: Planner::default(), rng };
    for round in 0..2 {
        if round > 0 {
            scenario::change(&mut simulation.rng, &mut simulation.world);
        }
        simulation.settle();
        simulation.check_that_no_pending_pod_fits();
        simulation.check_that_no_node_is_wasted();
    }
    let world = &simulation.world;
    let backoffs = Vec::from_iter(world.pools.iter().map(AsRef::as_ref).map(Backoffs::of));
    let mut active = backoffs.iter().flat_map(|backoffs| backoffs.active(world.now));
    let failed_to_grow = active.clone().find(|entry| entry.scaling == Scaling::Up);
    assert!(surprise.is_some() || failed_to_grow.is_none(), "a node was added in vain: {failed_to_grow:?}");
    [world.created_nodes, world.evicted.len(), usize::from(active.next().is_some())]
}

fn run_all(seeds: Range<u64>, surprise: impl Fn(u64) -> Option<Surprise>) -> [usize; 3] {
    let only = std::env::var("TRIREME_SEED").ok().map(|seed| seed.parse::<u64>().unwrap());
    let mut totals = [0; 3];
    let mut failed = Vec::new();
    for seed in seeds.filter(|seed| only.is_none_or(|only| only == *seed)) {
        let surprise = surprise(seed);
        match std::panic::catch_unwind(|| run(seed, surprise)) {
            Ok(counts) => totals.iter_mut().zip(counts).for_each(|(total, count)| *total += count),
            Err(_) => failed.push(seed),
        }
    }
    println!("nodes created, Pods evicted, clusters backing off: {totals:?}");
    assert!(failed.is_empty(), "these seeds fail: {failed:?}");
    totals
}

#[test]
fn random_workloads_settle() {
    let [created, evicted, _] = run_all(0..1000, |_| None);
    assert!(created > 1000 && evicted > 1000, "the pools have too little to do");
}

#[test]
fn pools_settle_when_their_predictions_are_wrong() {
    let [.., backing_off] = run_all(1000..1200, |seed| Some(Surprise::ALL[seed as usize % Surprise::ALL.len()]));
    assert!(backing_off > 20, "too few predictions are wrong");
}
