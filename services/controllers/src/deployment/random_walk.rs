//! Random rollouts with lagging ReplicaSets and concurrent edits. No step may delete needed Pods, and every rollout
//! must finish.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet, ReplicaSetStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::json;
use trireme_client::Object;

use super::conditions::available;
use super::plan::{Observed, Write, plan};
use super::sets::{DESIRED_REPLICAS, annotated_count, size};

const WALKS: u64 = 80;
const STEPS: usize = 120;

struct World {
    deployment: Deployment,
    sets: Vec<Arc<ReplicaSet>>,
    /// The availability of each Pod, by the UID of its set.
    pods: BTreeMap<String, Vec<bool>>,
    max_unavailable: i32,
    now: Timestamp,
    created: usize,
}

impl World {
    fn new(replicas: i32, max_surge: i32, max_unavailable: i32) -> Self {
        let deployment = json!({
            "metadata": {"name": "web", "namespace": "d", "uid": "d", "generation": 1},
            "spec": {
                "replicas": replicas,
                "strategy": {"rollingUpdate": {"maxSurge": max_surge, "maxUnavailable": max_unavailable}},
                "selector": {"matchLabels": {"app": "web"}},
                "template": {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"name": "c", "image": "1"}]}},
            },
        });
        Self {
            deployment: serde_json::from_value(deployment).unwrap(),
            sets: Vec::new(),
            pods: BTreeMap::new(),
            max_unavailable,
            now: Timestamp::UNIX_EPOCH,
            created: 0,
        }
    }

    fn desired(&self) -> i32 {
        self.deployment.spec.replicas.unwrap()
    }

    fn set_image(&mut self, image: u32) {
        self.deployment.spec.template.spec.as_mut().unwrap().containers[0].image = Some(image.to_string());
    }

    fn sizes(&self) -> Vec<i32> {
        self.sets.iter().map(|set| size(set)).collect()
    }

    /// The Pods that are available and will stay so once every set has reached its size.
    fn available(&self) -> i32 {
        self.sets.iter().map(|set| self.available_in(set).min(size(set))).sum()
    }

    /// Like `available`, but limited to what the statuses report, which is all that the planner can see.
    fn reported_available(&self) -> i32 {
        self.sets.iter().map(|set| self.available_in(set).min(size(set)).min(available(set))).sum()
    }

    fn available_in(&self, set: &ReplicaSet) -> i32 {
        i32::try_from(self.pods[set.uid()].iter().filter(|available| **available).count()).unwrap()
    }

    /// Runs the Deployment controller. A scaled Deployment is first scaled proportionally, regardless of availability.
    fn reconcile(&mut self) {
        self.now = self.now.checked_add(SignedDuration::from_secs(1)).unwrap();
        let (before, desired) = (self.reported_available(), self.desired());
        let was_scaled =
            self.sets.iter().any(|set| size(set) > 0 && annotated_count(set, DESIRED_REPLICAS) != Some(desired));
        let sizes = self.sizes();
        let running: BTreeSet<String> =
            self.pods.iter().filter(|(_, pods)| !pods.is_empty()).map(|(uid, _)| uid.clone()).collect();
        let plan = plan(&Observed { deployment: &self.deployment, sets: &self.sets, running, now: self.now });
        for write in plan.writes {
            self.apply(write);
        }
        if let Some(updated) = plan.status {
            self.deployment = *updated;
        }
        let min_available = desired - self.max_unavailable.min(desired);
        let (after, new_sizes) = (self.available(), self.sizes());
        assert!(
            was_scaled || after >= before.min(min_available),
            "{sizes:?} → {new_sizes:?}: {after} of {before} available, expected {min_available}"
        );
    }

    fn apply(&mut self, write: Write) {
        match write {
            Write::Create { mut set, .. } => {
                self.created += 1;
                let uid = format!("rs{}", self.created);
                self.pods.insert(uid.clone(), Vec::new());
                set.metadata.uid = Some(uid);
                set.metadata.creation_timestamp = Some(Time(self.now));
                set.metadata.generation = Some(1);
                self.sets.push(Arc::from(set));
            }
            Write::Update { mut set, .. } => {
                let at = self.sets.iter().position(|existing| existing.uid() == set.uid()).unwrap();
                *set.metadata.generation.as_mut().unwrap() += i64::from(self.sets[at].spec != set.spec);
                self.sets[at] = Arc::from(set);
            }
            Write::Delete(set) => self.sets.retain(|existing| existing.uid() != set.uid()),
        }
    }

    /// Runs a set's controller: it reports its status, and then creates or deletes Pods, unavailable ones first. It
    /// reports nothing before its first Pods.
    fn sync_replica_set(&mut self, at: usize) {
        let set = Arc::make_mut(&mut self.sets[at]);
        let pods = self.pods.get_mut(set.uid()).unwrap();
        if pods.is_empty() && size(set) > 0 && set.status.as_ref().is_none_or(|status| status.replicas == 0) {
            pods.resize(usize::try_from(size(set)).unwrap(), false);
            return;
        }
        pods.sort_by_key(|available| !available);
        let count =
            |predicate: &dyn Fn(&bool) -> bool| i32::try_from(pods.iter().filter(|p| predicate(p)).count()).unwrap();
        set.status = Some(ReplicaSetStatus {
            replicas: count(&|_| true),
            available_replicas: Some(count(&|available| *available)),
            observed_generation: set.metadata.generation,
            ..ReplicaSetStatus::default()
        });
        pods.resize(usize::try_from(size(set)).unwrap(), false);
    }

    fn start_pod(&mut self, at: usize) {
        if let Some(pod) = self.pods.get_mut(self.sets[at].uid()).unwrap().iter_mut().find(|available| !**available) {
            *pod = true;
        }
    }

    /// Runs all controllers until nothing changes.
    fn converge(&mut self) {
        for _ in 0..100 {
            self.reconcile();
            (0..self.sets.len()).for_each(|at| self.sync_replica_set(at));
            self.pods.values_mut().flatten().for_each(|available| *available = true);
        }
        let sizes: Vec<i32> = self.sizes().into_iter().filter(|size| *size > 0).collect();
        assert_eq!(
            (sizes.iter().sum::<i32>(), sizes.len()),
            (self.desired(), usize::from(self.desired() > 0)),
            "{sizes:?}"
        );
    }
}

#[test]
fn no_reconcile_violates_minimum_availability() {
    for seed in 0..WALKS {
        let mut rng = StdRng::seed_from_u64(seed);
        let surge = rng.random_range(0..5);
        let mut world = World::new(rng.random_range(0..20), surge, rng.random_range(i32::from(surge == 0)..5));
        for _ in 0..STEPS {
            let set = (!world.sets.is_empty()).then(|| rng.random_range(0..world.sets.len()));
            match (rng.random_range(0..40), set) {
                (0, _) => world.deployment.spec.replicas = Some(rng.random_range(0..20)),
                (1, _) => world.set_image(rng.random_range(0..3)),
                (2..14, Some(set)) => world.sync_replica_set(set),
                (14..26, Some(set)) => world.start_pod(set),
                _ => world.reconcile(),
            }
        }
        world.converge();
    }
}
