//! Simulated rollouts: the planner's writes are applied and the Pods converge, repeatedly, until nothing changes. The
//! results must match those recorded from Kubernetes.

use std::collections::BTreeSet;
use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet, ReplicaSetStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::{Value, json};
use trireme_client::Object;

use super::plan::{Observed, Plan, Write, plan};
use super::sets::{self, size};

/// A simulated cluster with one Deployment.
struct World {
    deployment: Deployment,
    sets: Vec<Arc<ReplicaSet>>,
    /// Pods of images with this name never become available.
    broken_image: &'static str,
    /// The UIDs of the ReplicaSets that have terminating Pods, which their status does not count as replicas.
    terminating: BTreeSet<String>,
    now: Timestamp,
    events: Vec<String>,
    created: usize,
    /// The most Pods that ever existed, and the fewest that were ever available.
    max_pods: i32,
    min_available: i32,
}

impl World {
    fn new(spec: Value) -> Self {
        let mut object = json!({
            "metadata": {"name": "web", "namespace": "d", "uid": "d", "generation": 1},
            "spec": {
                "replicas": 3,
                "progressDeadlineSeconds": 600,
                "revisionHistoryLimit": 10,
                "strategy": {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": "25%", "maxUnavailable": "25%"}},
                "selector": {"matchLabels": {"app": "web"}},
                "template": {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"name": "c", "image": "img:1"}]}},
            },
        });
        for (name, value) in spec.as_object().into_iter().flatten() {
            object["spec"][name] = value.clone();
        }
        Self {
            deployment: serde_json::from_value(object).unwrap(),
            sets: Vec::new(),
            broken_image: "none",
            terminating: BTreeSet::new(),
            now: "2026-01-01T12:00:00Z".parse().unwrap(),
            events: Vec::new(),
            created: 0,
            max_pods: 0,
            min_available: i32::MAX,
        }
    }

    fn change(&mut self, change: impl FnOnce(&mut Deployment)) {
        change(&mut self.deployment);
        *self.deployment.metadata.generation.get_or_insert_default() += 1;
    }

    fn set_image(&mut self, image: &str) {
        self.change(|d| d.spec.template.spec.as_mut().unwrap().containers[0].image = Some(image.to_owned()));
    }

    fn set_memory(&mut self, limit: &str) {
        let resources = serde_json::from_value(json!({"limits": {"memory": limit}})).unwrap();
        self.change(|d| d.spec.template.spec.as_mut().unwrap().containers[0].resources = Some(resources));
    }

    fn advance(&mut self, seconds: i64) {
        self.now = self.now.checked_add(SignedDuration::from_secs(seconds)).unwrap();
    }

    fn plan(&self) -> Plan {
        let has_pods = |s: &&Arc<ReplicaSet>| s.status.as_ref().is_some_and(|s| s.replicas > 0);
        let running = self.sets.iter().filter(has_pods).map(|s| s.uid().to_owned());
        let running = running.chain(self.terminating.iter().cloned()).collect();
        plan(&Observed { deployment: &self.deployment, sets: &self.sets, running, now: self.now })
    }

    /// Reconciles once. Returns false if nothing changed.
    fn reconcile(&mut self) -> bool {
        let plan = self.plan();
        let has_changes = !plan.writes.is_empty() || plan.status.is_some();
        for write in plan.writes {
            self.apply(write);
        }
        if let Some(updated) = plan.status {
            self.deployment.status = updated.status;
            self.deployment.metadata.annotations = updated.metadata.annotations;
        }
        has_changes
    }

    fn apply(&mut self, write: Write) {
        let event = match write {
            Write::Create { mut set, event } => {
                self.created += 1;
                set.metadata.uid = Some(format!("rs{}", self.created));
                set.metadata.creation_timestamp = Some(Time(self.now));
                set.metadata.generation = Some(1);
                self.sets.push(Arc::from(set));
                event
            }
            Write::Update { mut set, event } => {
                let at = self.sets.iter().position(|s| s.uid() == set.uid()).unwrap();
                *set.metadata.generation.get_or_insert_default() += i64::from(self.sets[at].spec != set.spec);
                self.sets[at] = Arc::from(set);
                event
            }
            Write::Delete(set) => {
                self.sets.retain(|s| s.uid() != set.uid());
                None
            }
        };
        self.events.extend(event);
    }

    /// Simulates the ReplicaSet controller: each set gets its desired Pods, which are available unless their image is
    /// broken.
    fn sync_pods(&mut self) -> bool {
        let mut changed = false;
        let broken_image = self.broken_image;
        for set in &mut self.sets {
            let image = set.spec.template.as_ref().and_then(|t| t.spec.as_ref()?.containers[0].image.clone());
            let desired = size(set);
            let available = if image.as_deref() == Some(broken_image) { 0 } else { desired };
            let status = ReplicaSetStatus {
                replicas: desired,
                ready_replicas: Some(available),
                available_replicas: Some(available),
                terminating_replicas: Some(0),
                observed_generation: set.metadata.generation,
                ..ReplicaSetStatus::default()
            };
            if set.status.as_ref() != Some(&status) {
                changed = true;
                Arc::make_mut(set).status = Some(status);
            }
        }
        changed
    }

    fn observe(&mut self) {
        self.max_pods = self.max_pods.max(self.sets.iter().map(|s| size(s)).sum());
        // Scaling down takes effect immediately; scaling up does not.
        let available =
            |s: &Arc<ReplicaSet>| s.status.as_ref().and_then(|s| s.available_replicas).unwrap_or(0).min(size(s));
        self.min_available = self.min_available.min(self.sets.iter().map(available).sum());
    }

    /// Reconciles until nothing changes.
    fn settle(&mut self) {
        for _ in 0..100 {
            let has_changes = self.reconcile();
            self.observe();
            if !(self.sync_pods() || has_changes) {
                return;
            }
            self.advance(1);
        }
        panic!("the rollout did not converge: {:?}", self.events);
    }

    fn sizes(&self) -> Vec<i32> {
        self.sets.iter().map(|s| size(s)).collect()
    }

    fn condition(&self, kind: &str) -> Option<(String, String)> {
        let conditions = self.deployment.status.as_ref()?.conditions.as_ref()?;
        let found = conditions.iter().find(|c| c.type_.as_deref() == Some(kind))?;
        Some((found.status.clone()?, found.reason.clone()?))
    }

    fn revision(&self) -> &str {
        &self.deployment.metadata.annotations.as_ref().unwrap()[sets::REVISION]
    }

    fn name(&self, set: usize) -> &str {
        self.sets[set].metadata.name.as_deref().unwrap()
    }
}

fn cond(status: &str, reason: &str) -> Option<(String, String)> {
    Some((status.to_owned(), reason.to_owned()))
}

#[test]
fn a_new_deployment_creates_one_set() {
    let mut world = World::new(json!({}));
    world.settle();
    assert_eq!(world.sizes(), [3]);
    assert_eq!(world.events, [format!("Scaled up replica set {} from 0 to 3", world.name(0))]);
    let set = &world.sets[0];
    let annotations = set.metadata.annotations.as_ref().unwrap();
    assert_eq!(annotations[sets::DESIRED_REPLICAS], "3");
    assert_eq!(annotations[sets::MAX_REPLICAS], "4");
    assert_eq!(annotations[sets::REVISION], "1");
    let hash = &set.metadata.labels.as_ref().unwrap()[sets::HASH_LABEL];
    assert_eq!(world.name(0), format!("web-{hash}"));
    assert_eq!(&set.spec.selector.match_labels.as_ref().unwrap()[sets::HASH_LABEL], hash);
    assert_eq!(world.condition("Available"), cond("True", "MinimumReplicasAvailable"));
    assert_eq!(world.condition("Progressing"), cond("True", "NewReplicaSetAvailable"));
    let status = world.deployment.status.as_ref().unwrap();
    assert_eq!((status.replicas, status.available_replicas, status.terminating_replicas), (Some(3), Some(3), Some(0)));
}

// Expected: upstream's `EqualIgnoreHash`, which compares quantities by their amounts.
#[test]
fn another_notation_of_a_quantity_starts_no_rollout() {
    let mut world = World::new(json!({}));
    for (limit, sizes) in [("1Gi", &[3][..]), ("1073741824", &[3]), ("1G", &[0, 3])] {
        world.set_memory(limit);
        world.settle();
        assert_eq!(world.sizes(), sizes, "{limit}");
    }
}

#[test]
fn an_upgrade_keeps_the_set_whose_notation_is_in_use() {
    let mut world = World::new(json!({}));
    for limit in ["1G", "1073741824"] {
        world.set_memory(limit);
        world.settle();
    }

    // An earlier release made a set for each notation.
    let template = Arc::make_mut(&mut world.sets[0]).spec.template.as_mut().unwrap();
    let resources = serde_json::from_value(json!({"limits": {"memory": "1Gi"}})).unwrap();
    template.spec.as_mut().unwrap().containers[0].resources = Some(resources);

    world.settle();
    assert_eq!(world.sizes(), [0, 3]);
}

#[test]
fn a_rolling_update_respects_surge_and_unavailability() {
    let mut world = World::new(json!({"replicas": 10}));
    world.settle();
    (world.max_pods, world.min_available) = (0, i32::MAX);
    world.set_image("img:2");
    world.settle();
    assert_eq!(world.sizes(), [0, 10]);
    // 25 % of 10: a surge of 3, and 2 may be unavailable.
    assert!(world.max_pods <= 13 && world.max_pods > 10, "{}", world.max_pods);
    assert!(world.min_available >= 8, "{}", world.min_available);
    assert_eq!(world.revision(), "2");
    assert_eq!(world.events[1], format!("Scaled up replica set {} from 0 to 3", world.name(1)));
    assert_eq!(world.events[2], format!("Scaled down replica set {} from 10 to 8", world.name(0)));
}

#[test]
fn recreate_terminates_the_old_pods_first() {
    let mut world = World::new(json!({"strategy": {"type": "Recreate"}}));
    world.settle();
    world.max_pods = 0;
    world.set_image("img:2");
    for _ in 0..3 {
        world.reconcile();
        assert_eq!(world.sizes(), [0], "the old ReplicaSet still reports Pods");
    }
    world.terminating.insert(world.sets[0].uid().to_owned());
    world.settle();
    assert_eq!(world.sizes(), [0], "the old Pods are still terminating");
    world.terminating.clear();
    world.settle();
    assert_eq!(world.sizes(), [0, 3]);
    assert_eq!((world.max_pods, world.min_available), (3, 0));
    assert_eq!(world.events[1], format!("Scaled down replica set {} from 3 to 0", world.name(0)));
    assert_eq!(world.events[2], format!("Scaled up replica set {} from 0 to 3", world.name(1)));
}

#[test]
fn a_rollback_reuses_the_old_set_with_a_new_revision() {
    let mut world = World::new(json!({}));
    world.settle();
    world.set_image("img:2");
    world.settle();
    world.set_image("img:1");
    world.settle();
    assert_eq!(world.sizes(), [3, 0]);
    assert_eq!(world.revision(), "3");
    let annotations = world.sets[0].metadata.annotations.as_ref().unwrap();
    assert_eq!(annotations[sets::REVISION], "3");
    assert_eq!(annotations["deployment.kubernetes.io/revision-history"], "1");
}

#[test]
fn a_finished_rollout_is_not_polled_when_pods_become_unavailable() {
    let mut world = World::new(json!({"progressDeadlineSeconds": 10}));
    world.settle();
    world.advance(60);
    let mut status = world.deployment.status.clone().unwrap();
    status.available_replicas = Some(0);
    assert_eq!(world.condition("Progressing"), cond("True", "NewReplicaSetAvailable"));
    assert_eq!(super::conditions::requeue_after(&world.deployment, &status, world.now), None);
}

#[test]
fn a_stuck_update_times_out_and_recovers() {
    let mut world = World::new(json!({"progressDeadlineSeconds": 10}));
    world.broken_image = "img:bad";
    world.settle();
    world.set_image("img:bad");
    world.settle();
    assert_eq!(world.sizes(), [3, 1]);
    let delay = world.plan().requeue_after.unwrap();
    assert!(delay.as_secs() <= 11, "{delay:?}");
    world.advance(12);
    world.settle();
    assert_eq!(world.condition("Progressing"), cond("False", "ProgressDeadlineExceeded"));
    assert_eq!(world.condition("Available"), cond("True", "MinimumReplicasAvailable"));
    assert_eq!(world.plan().requeue_after, None);
    world.set_image("img:2");
    world.settle();
    assert_eq!(world.sizes(), [0, 0, 3]);
    assert_eq!(world.condition("Progressing"), cond("True", "NewReplicaSetAvailable"));
}

#[test]
fn a_paused_deployment_scales_but_does_not_roll() {
    let mut world = World::new(json!({}));
    world.settle();
    world.change(|d| d.spec.paused = Some(true));
    world.settle();
    assert_eq!(world.condition("Progressing"), cond("Unknown", "DeploymentPaused"));
    world.set_image("img:2");
    world.change(|d| d.spec.replicas = Some(5));
    world.settle();
    assert_eq!(world.sizes(), [5]);
    world.change(|d| d.spec.paused = None);
    world.settle();
    assert_eq!(world.sizes(), [0, 5]);
    assert_eq!(world.condition("Progressing"), cond("True", "NewReplicaSetAvailable"));
}

#[test]
fn scaling_in_the_middle_of_a_rollout_is_proportional() {
    let mut world = World::new(json!({
        "replicas": 10,
        "strategy": {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 3, "maxUnavailable": 2}},
    }));
    world.broken_image = "img:bad";
    world.settle();
    world.set_image("img:bad");
    world.settle();
    assert_eq!(world.sizes(), [8, 5]);
    world.change(|d| d.spec.replicas = Some(15));
    world.reconcile();
    // 18 in total: the old set gets its share of the five new replicas, plus the remainder.
    assert_eq!(world.sizes(), [11, 7]);
}

#[test]
fn scaling_down_mid_rollout_keeps_minimum_availability() {
    let mut world = World::new(json!({"replicas": 16}));
    world.settle();
    world.set_image("img:2");
    world.reconcile();
    for (set, size) in world.sets.iter_mut().zip([13, 6]) {
        Arc::make_mut(set).spec.replicas = Some(size);
    }
    world.sync_pods();
    world.change(|d| d.spec.replicas = Some(8));
    world.reconcile();
    assert_eq!(world.sizes(), [7, 3]);
    // Their statuses still count 19 pods. 25 % of 8 may be unavailable.
    world.reconcile();
    assert!(world.sizes().iter().sum::<i32>() >= 6, "{:?}", world.sizes());
    world.settle();
    assert_eq!(world.sizes(), [0, 8]);
}

#[test]
fn an_old_set_without_a_status_does_not_block_the_rollout() {
    let mut world = World::new(json!({"replicas": 1}));
    world.reconcile();
    // Its status has not caught up with its generation.
    Arc::make_mut(&mut world.sets[0]).metadata.generation = Some(2);
    world.set_image("img:2");
    world.reconcile();
    assert_eq!(world.sizes(), [1, 1]);
}

/// In the middle of a stuck rolling update.
fn stuck_rollout() -> World {
    let mut world = World::new(json!({}));
    world.broken_image = "img:bad";
    world.settle();
    world.set_image("img:bad");
    world.settle();
    assert_eq!(world.sizes(), [3, 1]);
    world
}

#[test]
fn stale_size_annotations_do_not_block_the_rollout() {
    let mut orphaned = World::new(json!({}));
    orphaned.settle();
    // Created by a Deployment of five, and scaled manually after that was deleted.
    sets::record_size(Arc::make_mut(&mut orphaned.sets[0]), 5, 7);
    let mut recreated = stuck_rollout();
    recreated.change(|d| {
        d.spec.replicas = Some(5);
        d.spec.strategy = serde_json::from_value(json!({"type": "Recreate"})).unwrap();
    });
    for (case, mut world, sizes) in [("orphaned", orphaned, vec![0, 3]), ("recreated", recreated, vec![0, 0, 5])] {
        world.settle();
        world.set_image("img:3");
        world.settle();
        assert_eq!(world.sizes(), sizes, "{case}");
    }
}

#[test]
fn a_rollover_scales_all_old_sets_down() {
    let mut world = World::new(json!({"replicas": 4}));
    world.broken_image = "img:bad";
    world.settle();
    world.set_image("img:bad");
    world.settle();
    world.set_image("img:3");
    world.settle();
    assert_eq!(world.sizes(), [0, 0, 4]);
    assert_eq!(world.revision(), "3");
}

#[test]
fn old_sets_beyond_the_history_are_deleted() {
    let mut world = World::new(json!({"revisionHistoryLimit": 1}));
    world.settle();
    for image in ["img:2", "img:3", "img:4"] {
        world.set_image(image);
        world.settle();
    }
    assert_eq!(world.sizes(), [0, 3]);
    assert_eq!(world.revision(), "4");
}

#[test]
fn scaling_to_zero_and_back() {
    let mut world = World::new(json!({}));
    world.settle();
    world.change(|d| d.spec.replicas = Some(0));
    world.settle();
    assert_eq!(world.sizes(), [0]);
    world.change(|d| d.spec.replicas = Some(2));
    world.settle();
    assert_eq!(world.sizes(), [2]);
    assert_eq!(world.revision(), "1");
}

#[test]
fn annotations_are_copied_to_the_set_with_exceptions() {
    let mut world = World::new(json!({}));
    let annotations =
        json!({"kubernetes.io/change-cause": "why", "kubectl.kubernetes.io/last-applied-configuration": "{}"});
    world.deployment.metadata.annotations = serde_json::from_value(annotations).unwrap();
    world.settle();
    let annotations = world.sets[0].metadata.annotations.as_ref().unwrap();
    assert_eq!(annotations["kubernetes.io/change-cause"], "why");
    assert!(!annotations.contains_key("kubectl.kubernetes.io/last-applied-configuration"));
}

#[test]
fn replica_failure_is_copied_to_the_deployment() {
    let mut world = World::new(json!({}));
    world.reconcile();
    let set = Arc::make_mut(&mut world.sets[0]);
    let failure = json!({"type": "ReplicaFailure", "status": "True", "reason": "FailedCreate", "message": "quota"});
    set.status = Some(serde_json::from_value(json!({"replicas": 0, "conditions": [failure]})).unwrap());
    world.reconcile();
    assert_eq!(world.condition("ReplicaFailure"), cond("True", "FailedCreate"));
    world.settle();
    assert_eq!(world.condition("ReplicaFailure"), None);
}

#[test]
fn a_terminating_deployment_only_updates_its_status() {
    let mut world = World::new(json!({}));
    world.settle();
    world.set_image("img:2");
    world.deployment.metadata.deletion_timestamp = Some(Time(world.now));
    world.broken_image = "img:1";
    world.settle();
    assert_eq!((world.sizes(), world.events.len()), (vec![3], 1));
    let status = world.deployment.status.as_ref().unwrap();
    assert_eq!((status.observed_generation, status.replicas), (Some(2), Some(3)));
    assert_eq!((status.updated_replicas.unwrap_or(0), status.available_replicas.unwrap_or(0)), (0, 0));
    assert_eq!(world.condition("Available"), cond("False", "MinimumReplicasUnavailable"));
}
