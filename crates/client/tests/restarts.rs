//! Work converges after a panic of a controller's dispatcher or of its lease's actor.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use k8s_openapi::api::core::v1::ConfigMap;
use tokio::sync::watch;
use tokio::time::timeout;
use trireme_client::leases::Settings;
use trireme_client::{
    Action, Controller, ControllerHandle, Informer, Object, ObjectKey, ReconcileError, Reconciler, ShardLease, Triggers,
};
use trireme_testkit::poll::{self, TIMEOUT};

use crate::{Fixture, over_both_transports};

over_both_transports!(
    queued_keys_survive_a_restart,
    a_key_in_flight_stays_busy_through_a_restart,
    a_restarted_lease_resumes_in_a_new_epoch,
);

/// Counts the reconciliations that have started. Those of keys named "slow…" hang until the gate is opened.
#[derive(Default)]
pub(crate) struct GatedReconciler {
    started: Mutex<BTreeMap<String, usize>>,
    open: watch::Sender<bool>,
}

impl GatedReconciler {
    pub(crate) fn started(&self, name: &str) -> usize {
        self.started.lock().unwrap().get(name).copied().unwrap_or_default()
    }

    pub(crate) fn open(&self) {
        self.open.send_replace(true);
    }
}

#[async_trait::async_trait]
impl Reconciler for GatedReconciler {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        *self.started.lock().unwrap().entry(key.name.clone()).or_default() += 1;
        if key.name.starts_with("slow") {
            self.open.subscribe().wait_for(|open| *open).await.unwrap();
        }
        if key.name == "fails-once" && self.started(&key.name) == 1 {
            return Err(ReconcileError::other("the first attempt fails"));
        }
        Ok(Action::Done)
    }
}

/// Runs a controller of the fixture's ConfigMaps.
pub(crate) fn start(
    fixture: &Fixture,
    controller: Controller,
    workers: usize,
) -> (ControllerHandle, Arc<GatedReconciler>) {
    let maps = Informer::<ConfigMap>::builder(&fixture.client).start(&fixture.tasks);
    let reconciler = Arc::new(GatedReconciler::default());
    let (handle, running) = controller.watch(&maps, |map| vec![map.key()]).start(workers, reconciler.clone());
    fixture.tasks.spawn("controller", running);
    (handle, reconciler)
}

async fn queued_keys_survive_a_restart(fixture: Fixture) {
    fixture.fake.put("configmaps", "default", "slow", "1");
    let controller = Controller::new("restarted");
    let queue = controller.queue();
    let (handle, reconciler) = start(&fixture, controller, 1);
    poll::until_true("the only worker is busy", || reconciler.started("slow") == 1).await.unwrap();
    // No resync would find these keys, since they have no object.
    let names = ["first", "second", "third"];
    for name in names {
        queue.add(ObjectKey::new("default", name), Triggers::default());
    }
    poll::until_true("the dispatcher has received the keys", || queue.is_empty()).await.unwrap();

    for _ in 0..2 {
        timeout(TIMEOUT, handle.inject_panic()).await.unwrap();
    }
    assert_eq!(names.map(|name| reconciler.started(name)), [0; 3], "the worker is still busy");
    reconciler.open();
    poll::until_true("every key is reconciled", || names.iter().all(|name| reconciler.started(name) > 0))
        .await
        .unwrap();
}

async fn a_key_in_flight_stays_busy_through_a_restart(fixture: Fixture) {
    fixture.fake.put("configmaps", "default", "slow", "1");
    let (handle, reconciler) = start(&fixture, Controller::new("restarted"), 4);
    poll::until_true("the key is in flight", || reconciler.started("slow") == 1).await.unwrap();

    timeout(TIMEOUT, handle.inject_panic()).await.unwrap();
    fixture.fake.put("configmaps", "default", "slow", "2");
    fixture.fake.put("configmaps", "default", "later", "1");
    poll::until_true("a later change is reconciled", || reconciler.started("later") > 0).await.unwrap();
    assert_eq!(reconciler.started("slow"), 1);
    reconciler.open();
    poll::until_true("the key is reconciled again", || reconciler.started("slow") == 2).await.unwrap();
}

async fn a_restarted_lease_resumes_in_a_new_epoch(fixture: Fixture) {
    fixture.fake.put("configmaps", "default", "slow", "1");
    let settings = Settings::sharded("trireme-test", 4, "host").duration(Duration::from_secs(10));
    let lease = ShardLease::start(&fixture.client, settings, &fixture.tasks);
    let (_, reconciler) = start(&fixture, Controller::new("restarted").lease(&lease), 1);
    poll::until_true("the key is in flight", || reconciler.started("slow") > 0).await.unwrap();
    let (before, started) = (lease.entered("default").await, reconciler.started("slow"));

    timeout(TIMEOUT, lease.inject_panic()).await.unwrap();
    timeout(TIMEOUT, before.lost()).await.unwrap();
    let after = timeout(TIMEOUT, lease.entered("default")).await.unwrap();
    assert!(after.epoch() > before.epoch(), "writes that were in flight must be fenced off");
    poll::until_true("the aborted key is reconciled again", || reconciler.started("slow") > started).await.unwrap();
}
