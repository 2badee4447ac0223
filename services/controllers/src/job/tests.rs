use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::batch::v1::Job;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};
use trireme_client::Object;

use super::plan::{Plan, plan};
use super::{finished_condition, pod};
use crate::common::pods;
use crate::slim::Pod;

/// A Job and its Pods, with the executor's writes applied in memory.
struct World {
    job: Job,
    pods: Vec<Arc<Pod>>,
    created: usize,
    now: i64,
}

impl World {
    fn new(spec: &Value) -> Self {
        let job =
            serde_json::from_value(json!({"metadata": {"name": "job", "namespace": "ns"}, "spec": spec})).unwrap();
        Self { job, pods: Vec::new(), created: 0, now: 0 }
    }

    /// Reconciles, but crashes after `writes` writes.
    fn reconcile(&mut self, writes: usize) -> Plan {
        let spec = self.job.spec.clone().unwrap();
        let plan = plan(&self.job, &spec, &self.pods, Timestamp::from_second(self.now).unwrap());
        let mut budget = 0..writes;
        if budget.next().is_some() {
            self.job.status = Some(plan.status.clone());
        }
        for (released, _) in plan.remove_finalizers.iter().zip(&mut budget) {
            Arc::make_mut(self.pods.iter_mut().find(|pod| pod.uid() == released.uid()).unwrap()).metadata.finalizers =
                None;
        }
        for (deleted, _) in plan.delete.iter().zip(&mut budget) {
            self.pods.retain(|pod| pod.uid() != deleted.uid());
        }
        for (attempt, _) in plan.create.iter().zip(budget) {
            let mut metadata = attempt.build(&self.job, &spec).metadata;
            self.created += 1;
            metadata.uid = Some(self.created.to_string());
            self.pods.push(Arc::new(Pod { metadata, ..Pod::default() }));
        }
        plan
    }

    /// Makes the first active Pod exit. Returns whether there was one.
    fn exit(&mut self, code: i32) -> bool {
        let Some(pod) = self.pods.iter_mut().find(|pod| pods::is_active(pod)) else { return false };
        let state = json!({"terminated": {"exitCode": code, "finishedAt": Timestamp::from_second(self.now).unwrap()}});
        let status =
            json!({"phase": if code == 0 { "Succeeded" } else { "Failed" }, "containerStatuses": [{"state": state}]});
        Arc::make_mut(pod).status = serde_json::from_value(status).unwrap();
        true
    }
}

#[test]
fn each_pod_is_counted_once_despite_crashes_and_garbage_collection() {
    for seed in 0..60 {
        let mut rng = StdRng::seed_from_u64(seed);
        let (mode, per_index) = [("NonIndexed", None), ("Indexed", None), ("Indexed", Some(99))][seed as usize % 3];
        let mut world = World::new(&json!({"completions": 20, "parallelism": 4, "backoffLimit": 999,
            "completionMode": mode, "backoffLimitPerIndex": per_index}));
        let mut exits = [0, 0];
        while finished_condition(&world.job).is_none() {
            world.now += 10;
            assert!(world.now < 100_000, "seed {seed} does not finish");
            let failure = rng.random_bool(0.3);
            exits[usize::from(failure)] += i32::from(world.exit(failure.into()));
            world.pods.retain(|pod| pod::has_tracking_finalizer(pod) || rng.random_bool(0.5));
            world.reconcile(rng.random_range(0..5));
            assert!(world.pods.iter().filter(|pod| pods::is_active(pod)).count() <= 4);
        }
        let status = world.job.status.unwrap();
        assert_eq!((exits[0], status.succeeded, status.failed.unwrap_or(0)), (20, Some(20), exits[1]), "seed {seed}");
    }
}

#[test]
fn the_backoff_doubles_from_ten_seconds_to_ten_minutes() {
    for spec in [
        json!({"backoffLimit": 99}),
        json!({"backoffLimit": 99, "completions": 1, "completionMode": "Indexed", "backoffLimitPerIndex": 99}),
    ] {
        let mut world = World::new(&spec);
        for seconds in [10, 20, 40, 80, 160, 320, 600, 600] {
            assert_eq!(world.reconcile(9).create.len(), 1);
            world.exit(1);
            let plan = world.reconcile(9);
            assert_eq!((plan.create.len(), plan.requeue.unwrap().as_secs()), (0, seconds));
            world.now += seconds.cast_signed();
        }
    }
}

#[test]
fn suspension_is_not_a_failure_and_resets_the_deadline() {
    let mut world = World::new(&json!({"backoffLimit": 0, "activeDeadlineSeconds": 60}));
    world.reconcile(9);
    world.job.spec.as_mut().unwrap().suspend = Some(true);
    assert_eq!(world.reconcile(9).delete.len(), 1);
    (world.now, world.job.spec.as_mut().unwrap().suspend) = (1000, Some(false));
    let plan = world.reconcile(9);
    assert_eq!((plan.create.len(), plan.status.failed, plan.requeue.unwrap().as_secs()), (1, None, 60));

    world.now += 60;
    world.reconcile(9);
    assert!(finished_condition(&world.job).is_none(), "a Pod was still running");
    assert_eq!(world.reconcile(9).events[0].reason, "DeadlineExceeded");
}
