//! The controller runtime: mutual exclusion per key, backoff, and read-your-writes.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use serde_json::json;
use trireme_client::{
    Action, Client, Controller, DeleteParams, Informer, Object, ObjectKey, PostParams, ReconcileError, Reconciler,
    Store,
};
use trireme_testkit::poll;

use crate::{Fixture, over_both_transports};

over_both_transports!(
    creates_no_duplicate_children,
    failures_are_retried,
    the_backoff_can_be_set,
    a_panic_is_a_failure,
    requeues_after,
    resyncs_periodically,
    a_lagging_controller_resyncs,
    an_unsynced_informer_does_not_block_after_the_timeout,
);

/// Maintains a number of ConfigMaps per Secret, determined by the length of the Secret's text.
struct ChildReconciler {
    client: Client,
    parents: Store<Secret>,
    children: Store<ConfigMap>,
}

fn desired_children(secret: &Secret) -> usize {
    serde_json::to_value(secret).unwrap()["data"]["text"].as_str().and_then(|t| t.len().checked_sub(1)).unwrap_or(0)
}

#[async_trait::async_trait]
impl Reconciler for ChildReconciler {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        let desired = self.parents.get(key).map_or(0, |p| desired_children(&p));
        let mut existing = self.children.in_namespace(&key.namespace);
        existing.retain(|c| c.metadata.name.as_deref().is_some_and(|n| n.starts_with(&key.name)));
        let api = self.client.namespaced::<ConfigMap>(&key.namespace);
        for _ in existing.len()..desired {
            let name = format!("{}-{}", key.name, rand::random::<u32>());
            let child = serde_json::from_value(json!({"metadata": {"name": name}})).unwrap();
            api.create(&PostParams::default(), &child).await?;
        }
        for child in existing.iter().skip(desired) {
            api.delete(&child.key().name, &DeleteParams::uid(child.uid())).await?;
        }
        Ok(Action::Done)
    }
}

async fn creates_no_duplicate_children(fixture: Fixture) {
    // Secrets in the fake carry plain text; a Secret's data is base64 of any length.
    let parents = Informer::<Secret>::builder(&fixture.client).start(&fixture.tasks);
    let children = Informer::<ConfigMap>::builder(&fixture.client).start(&fixture.tasks);
    let reconciler = Arc::new(ChildReconciler {
        client: fixture.client.clone(),
        parents: parents.store(),
        children: children.store(),
    });
    let controller = Controller::new("children").watch(&parents, |s| vec![s.key()]).watch(&children, |c| {
        let key = c.key();
        vec![ObjectKey::new(key.namespace, key.name.split('-').next().unwrap_or_default())]
    });
    fixture.tasks.spawn("controller", controller.run(4, reconciler.clone()));
    let created = || fixture.fake.list("configmaps", "").0.len();
    let sizes = ["AAAA", "AAAAAAAA", "AAAA", "AAAAAAAAAAAA"];
    for (step, size) in sizes.into_iter().enumerate() {
        // A lagging informer must not cause duplicate writes.
        fixture.fake.pause_events("configmaps");
        let expected = 3 * (step + size.len() - 1);
        for _ in 0..2 {
            for parent in ["p", "q", "r"] {
                fixture.fake.put("secrets", "default", parent, size);
            }
            poll::until_true("the children to be created", || created() == expected).await.unwrap();
        }
        // Its events are queued last, so once its children exist the others have been handled.
        fixture.fake.put("secrets", "default", &format!("z{step}"), "AAAA");
        poll::until_true("the last parent's children", || created() == expected + 3).await.unwrap();
        fixture.fake.resume_events();
        parents.refresh().await;
        children.refresh().await;
    }
    // Each step writes the parents twice, their 3, 7, 3 and 11 children, and one more parent with 3. No surplus child
    // was created.
    let writes = 4 * 2 * 3 + 3 * (3 + 4 + 4 + 8) + 4 * (1 + 3);
    assert_eq!(fixture.fake.writes(), writes);
    // All keys queued so far are reconciled before this one.
    fixture.fake.put("secrets", "default", "end", "AAAA");
    poll::until_true("the final parent's children", || created() == 3 * 11 + 4 * 3 + 3).await.unwrap();
    assert_eq!(fixture.fake.writes(), writes + 1 + 3, "the controller made extra writes");
}

struct FlakyReconciler {
    reconciles: Mutex<BTreeMap<String, usize>>,
    behavior: Behavior,
}

#[derive(Clone, Copy)]
enum Behavior {
    Fails,
    Panics,
    Requeues,
    Succeeds,
}

impl FlakyReconciler {
    fn reconciles(&self, name: &str) -> usize {
        self.reconciles.lock().unwrap().get(name).copied().unwrap_or_default()
    }
}

#[async_trait::async_trait]
impl Reconciler for FlakyReconciler {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        let attempt = {
            let mut reconciles = self.reconciles.lock().unwrap();
            let attempt = reconciles.entry(key.name.clone()).or_default();
            *attempt += 1;
            *attempt
        };
        match self.behavior {
            // "b" takes one attempt more than "a".
            _ if attempt == 5 + usize::from(key.name == "b") => Ok(Action::Done),
            Behavior::Fails => Err(ReconcileError::other("not yet")),
            Behavior::Panics => panic!("not yet"),
            Behavior::Succeeds => Ok(Action::Done),
            Behavior::Requeues => Ok(Action::RequeueAfter(Duration::from_millis(10))),
        }
    }
}

async fn check_retries(fixture: Fixture, behavior: Behavior) {
    fixture.fake.put("configmaps", "default", "a", "1");
    let maps = Informer::<ConfigMap>::builder(&fixture.client).start(&fixture.tasks);
    let flaky = Arc::new(FlakyReconciler { reconciles: Mutex::default(), behavior });
    let controller = Controller::new("flaky").watch(&maps, |m| vec![m.key()]);
    fixture.tasks.spawn("controller", controller.run(2, flaky.clone()));
    poll::until_true("five attempts", || flaky.reconciles("a") == 5).await.unwrap();
    // "b" starts after "a" is done and retries once more, which outlasts any further retry of "a".
    fixture.fake.put("configmaps", "default", "b", "1");
    poll::until_true("six attempts", || flaky.reconciles("b") == 6).await.unwrap();
    assert_eq!(flaky.reconciles("a"), 5);
}

async fn failures_are_retried(fixture: Fixture) {
    check_retries(fixture, Behavior::Fails).await;
}

async fn the_backoff_can_be_set(fixture: Fixture) {
    fixture.fake.put("configmaps", "default", "a", "1");
    let maps = Informer::<ConfigMap>::builder(&fixture.client).start(&fixture.tasks);
    let flaky = Arc::new(FlakyReconciler { reconciles: Mutex::default(), behavior: Behavior::Fails });
    let delays = Duration::from_millis(100)..=Duration::from_millis(200);
    let controller = Controller::new("flaky").watch(&maps, |m| vec![m.key()]).backoff(delays);
    let started = tokio::time::Instant::now();
    fixture.tasks.spawn("controller", controller.run(1, flaky.clone()));
    poll::until_true("five attempts", || flaky.reconciles("a") == 5).await.unwrap();
    assert!(started.elapsed() >= Duration::from_millis(100 + 3 * 200));
}

async fn a_panic_is_a_failure(fixture: Fixture) {
    check_retries(fixture, Behavior::Panics).await;
}

async fn requeues_after(fixture: Fixture) {
    check_retries(fixture, Behavior::Requeues).await;
}

async fn resyncs_periodically(fixture: Fixture) {
    fixture.fake.put("configmaps", "default", "a", "1");
    let maps = Informer::<ConfigMap>::builder(&fixture.client).start(&fixture.tasks);
    let flaky = Arc::new(FlakyReconciler { reconciles: Mutex::default(), behavior: Behavior::Succeeds });
    let controller = Controller::new("flaky").watch(&maps, |m| vec![m.key()]).resync(Duration::from_millis(10));
    fixture.tasks.spawn("controller", controller.run(2, flaky.clone()));
    poll::until_true("periodic resyncs", || flaky.reconciles("a") > 3).await.unwrap();
}

async fn a_lagging_controller_resyncs(fixture: Fixture) {
    fixture.fake.put("secrets", "default", "parent", "AAAA");
    let parents = Informer::<Secret>::builder(&fixture.client).start(&fixture.tasks);
    let children = Informer::<ConfigMap>::builder(&fixture.client).start(&fixture.tasks);
    let flaky = Arc::new(FlakyReconciler { reconciles: Mutex::default(), behavior: Behavior::Succeeds });
    let (open, gate) = std::sync::mpsc::channel::<()>();
    let gate = Mutex::new(gate);
    let controller = Controller::new("flaky").watch(&parents, |p| vec![p.key()]).watch(&children, move |child| {
        if child.key().name == "gate" {
            // Blocks until the gate is opened, which is permanent.
            let _ = tokio::task::block_in_place(|| gate.lock().unwrap().recv());
        }
        let is_child = child.key().name == "child";
        is_child.then(|| ObjectKey::new("default", "parent")).into_iter().collect()
    });
    fixture.tasks.spawn("controller", controller.run(2, flaky.clone()));
    poll::until_true("the first reconcile", || flaky.reconciles("parent") == 1).await.unwrap();
    // The child is created and deleted, and coalescing leaves no event for it.
    fixture.fake.put("configmaps", "default", "gate", "0");
    fixture.fake.put("configmaps", "default", "child", "1");
    fixture.fake.remove("configmaps", "default", "child");
    for _ in 0..5000 {
        fixture.fake.put("configmaps", "default", "gate", "1");
    }
    children.refresh().await;
    drop(open);
    poll::until_true("a resync after the coalesced events", || flaky.reconciles("parent") > 1).await.unwrap();
}

async fn an_unsynced_informer_does_not_block_after_the_timeout(fixture: Fixture) {
    fixture.fake.put("configmaps", "default", "a", "1");
    fixture.fake.put("secrets", "default", "late", "AAAA");
    let maps = Informer::<ConfigMap>::builder(&fixture.client).start(&fixture.tasks);
    maps.synced().await;
    fixture.fake.block_lists(true);
    let secrets = Informer::<Secret>::builder(&fixture.client).start(&fixture.tasks);
    let flaky = Arc::new(FlakyReconciler { reconciles: Mutex::default(), behavior: Behavior::Succeeds });
    let controller = Controller::new("flaky")
        .watch(&maps, |map| vec![map.key()])
        .watch(&secrets, |secret| vec![secret.key()])
        .sync_timeout(Duration::from_millis(50));
    fixture.tasks.spawn("controller", controller.run(2, flaky.clone()));
    poll::until_true("a reconcile from the synced informer", || flaky.reconciles("a") > 0).await.unwrap();
    assert_eq!(flaky.reconciles("late"), 0);
    fixture.fake.block_lists(false);
    poll::until_true("a reconcile from the late informer", || flaky.reconciles("late") > 0).await.unwrap();
}
