//! Informers and controllers whose shards are acquired and lost.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use parking_lot::Mutex;
use serde_json::json;
use tokio::sync::watch;
use tokio::time::timeout;
use trireme_client::leases::{Holdings, Settings};
use trireme_client::{
    Action, Change, Controller, Error, Informer, Object, ObjectKey, PostParams, ReconcileError, Reconciler, ShardLease,
    Store,
};
use trireme_machinery::shard::{PARTS_PER_SHARD, SPLIT_ANNOTATION};
use trireme_testkit::poll::{self, TIMEOUT};

use crate::{Fixture, Transport, over_both_transports};

over_both_transports!(
    caches_only_held_shards,
    a_lost_shard_is_dropped_while_a_watch_opens,
    listing_a_new_shard_does_not_block_the_others,
    acquires_a_shard_while_the_watch_lags_or_expires,
    sees_each_version_once_while_shards_move,
    reconciles_only_held_and_synced_shards,
    losing_a_shard_aborts_only_its_reconciles,
    objects_stay_cached_during_a_handover,
    an_acquired_shard_does_not_wait_for_the_backlog,
    workers_share_a_large_namespace_until_it_shrinks,
);

const SHARDS: u32 = 4;

/// A lease whose holdings the test sets.
struct FakeLease {
    state: watch::Sender<Arc<Holdings>>,
    lease: ShardLease,
    epochs: BTreeMap<u32, i64>,
}

impl FakeLease {
    fn new(shards: &[(u32, i64)]) -> Self {
        let epochs: BTreeMap<u32, i64> = shards.iter().copied().collect();
        let (state, receiver) = watch::channel(Arc::new(Holdings::new(SHARDS, epochs.clone())));
        Self { state, lease: ShardLease::holding(receiver), epochs }
    }

    fn set(&mut self, shard: u32, epoch: Option<i64>) {
        match epoch {
            Some(epoch) => self.epochs.insert(shard, epoch),
            None => self.epochs.remove(&shard),
        };
        self.state.send_replace(Arc::new(Holdings::new(SHARDS, self.epochs.clone())));
    }
}

/// The `n`th namespace of a shard.
fn namespace_in(shard: u32, n: usize) -> String {
    let holdings = Holdings::new(SHARDS, []);
    (0..).map(|n| format!("team-{n}")).filter(|name| holdings.shard_of(name) == shard).nth(n).unwrap()
}

fn names(store: &Store<ConfigMap>) -> BTreeSet<String> {
    store.list().iter().map(|map| map.key().to_string()).collect()
}

fn text(object: &ConfigMap) -> &str {
    object.data.as_ref().map_or("", |data| data["text"].as_str())
}

fn shard_of(object: &ConfigMap) -> u32 {
    Holdings::new(SHARDS, []).shard_of(&object.key().namespace)
}

async fn caches_only_held_shards(fixture: Fixture) {
    for shard in 0..SHARDS {
        fixture.fake.put("configmaps", &namespace_in(shard, 0), "a", "1");
    }
    let mut fake_lease = FakeLease::new(&[]);
    let informer = Informer::<ConfigMap>::builder(&fixture.client).sharded_by(&fake_lease.lease).start(&fixture.tasks);
    let store = informer.store();
    // An informer without shards releases its waiters at once.
    timeout(TIMEOUT, informer.refresh()).await.unwrap();
    timeout(TIMEOUT, informer.reached(fixture.fake.revision())).await.unwrap();
    assert_eq!((fixture.fake.lists(), store.len()), (0, 0), "no request is made");
    fake_lease.set(1, Some(fixture.fake.revision()));
    fake_lease.set(3, Some(fixture.fake.revision()));
    let expected =
        |shards: &[u32]| shards.iter().map(|shard| format!("{}/a", namespace_in(*shard, 0))).collect::<BTreeSet<_>>();
    poll::until_true("both shards", || names(&store) == expected(&[1, 3])).await.unwrap();
    fixture.fake.put("configmaps", &namespace_in(0, 0), "b", "1");
    fixture.fake.put("configmaps", &namespace_in(3, 0), "b", "1");
    timeout(TIMEOUT, informer.reached(fixture.fake.revision())).await.unwrap();
    assert_eq!(store.len(), 3);
    fake_lease.set(3, None);
    poll::until_true("only the remaining shard's objects", || names(&store) == expected(&[1])).await.unwrap();
    timeout(TIMEOUT, informer.refresh()).await.unwrap();
    assert_eq!(names(&store), expected(&[1]));
    fake_lease.set(1, None);
    poll::until_true("an empty store", || store.is_empty()).await.unwrap();
}

async fn a_lost_shard_is_dropped_while_a_watch_opens(fixture: Fixture) {
    if fixture.transport == Transport::Grpc {
        // All watches share a stream that is open.
        return;
    }
    for shard in 0..2 {
        fixture.fake.put("configmaps", &namespace_in(shard, 0), "a", "1");
    }
    let mut fake_lease = FakeLease::new(&[(0, 1), (1, 1)]);
    let informer = Informer::<ConfigMap>::builder(&fixture.client).sharded_by(&fake_lease.lease).start(&fixture.tasks);
    let store = informer.store();
    poll::until_true("both shards, watched", || store.len() == 2 && fixture.fake.watch_opens() == 1).await.unwrap();
    fixture.fake.watches_blocked.send_replace(true);
    fixture.fake.disconnect();
    poll::until_true("the next watch", || fixture.fake.watch_opens() == 2).await.unwrap();
    fake_lease.set(1, None);
    poll::until_true("only the remaining shard's objects", || store.len() == 1).await.unwrap();
    fixture.fake.watches_blocked.send_replace(false);
    fixture.fake.put("configmaps", &namespace_in(0, 0), "b", "1");
    poll::until_true("the watch continues", || store.len() == 2).await.unwrap();
}

async fn listing_a_new_shard_does_not_block_the_others(fixture: Fixture) {
    let (old, new) = (namespace_in(0, 0), namespace_in(1, 0));
    for name in ["stays", "changes", "goes", "comes-and-goes"] {
        fixture.fake.put("configmaps", &new, name, "1");
    }
    let mut fake_lease = FakeLease::new(&[(0, 1)]);
    let informer = Informer::<ConfigMap>::builder(&fixture.client).sharded_by(&fake_lease.lease).start(&fixture.tasks);
    let (store, mut events) = (informer.store(), informer.subscribe());
    informer.synced().await;
    let lists = fixture.fake.lists();
    fixture.fake.block_lists(true);
    fake_lease.set(1, Some(fixture.fake.revision()));
    poll::until_true("the list", || fixture.fake.lists() > lists).await.unwrap();
    // The list response is in flight while these writes happen.
    fixture.fake.put("configmaps", &new, "changes", "2");
    fixture.fake.remove("configmaps", &new, "goes");
    fixture.fake.put("configmaps", &new, "late", "1");
    fixture.fake.put("configmaps", &old, "a", "1");
    poll::until_true("an event of the other shard", || store.find(&old, "a").is_some()).await.unwrap();
    assert_eq!(store.len(), 1);
    fixture.fake.block_lists(false);
    poll::until_true("the new shard's objects", || store.find(&new, "late").is_some()).await.unwrap();
    timeout(TIMEOUT, informer.refresh()).await.unwrap();
    assert!(store.find(&new, "goes").is_none() && store.len() == 5);
    assert_eq!(text(&store.find(&new, "changes").unwrap()), "2");
    let mut received = Vec::new();
    while let Ok(event) = events.try_recv() {
        if event.change.object().key() == ObjectKey::new(&old, "a") {
            received.push(matches!(event.change, Change::Added(_)));
        }
    }
    assert_eq!(received, [true], "the other shard's event is delivered once, although the watch was rewound");
}

async fn acquires_a_shard_while_the_watch_lags_or_expires(fixture: Fixture) {
    let (old, new) = (namespace_in(0, 0), namespace_in(1, 0));
    let mut fake_lease = FakeLease::new(&[(0, 1)]);
    let informer = Informer::<ConfigMap>::builder(&fixture.client).sharded_by(&fake_lease.lease).start(&fixture.tasks);
    let (store, mut events) = (informer.store(), informer.subscribe());
    informer.synced().await;
    // The watch is blocked. An object in the new shard is created, changed and deleted before the list.
    fixture.fake.pause_events("configmaps");
    for text in ["1", "2"] {
        fixture.fake.put("configmaps", &new, "ghost", text);
    }
    fixture.fake.remove("configmaps", &new, "ghost");
    fixture.fake.put("configmaps", &new, "a", "1");
    fixture.fake.put("configmaps", &old, "a", "1");
    fake_lease.set(1, Some(fixture.fake.revision()));
    poll::until_true("the new shard", || store.find(&new, "a").is_some()).await.unwrap();
    let mut catch_up = pin!(informer.reached(fixture.fake.revision()));
    if fixture.transport == Transport::Grpc {
        assert!(futures::poll!(&mut catch_up).is_pending(), "the old shard's watch is behind");
    }
    fixture.fake.resume_events();
    timeout(TIMEOUT, catch_up).await.unwrap();
    assert!(store.find(&old, "a").is_some() && store.len() == 2);
    while let Ok(event) = events.try_recv() {
        assert_eq!(
            event.change.object().key().name,
            "a",
            "an object deleted before its shard was listed yields no event"
        );
    }
    // The watch's revision is compacted while one shard is acquired and another is reacquired.
    fixture.fake.pause_events("configmaps");
    fixture.fake.remove("configmaps", &old, "a");
    fixture.fake.put("configmaps", &namespace_in(2, 0), "a", "1");
    fixture.fake.compact();
    fake_lease.set(2, Some(fixture.fake.revision()));
    fake_lease.set(1, None);
    fake_lease.set(1, Some(fixture.fake.revision()));
    fixture.fake.disconnect();
    fixture.fake.resume_events();
    let expected: BTreeSet<_> = [1, 2].map(|shard| format!("{}/a", namespace_in(shard, 0))).into();
    poll::until_true("the store matches the server", || names(&store) == expected).await.unwrap();
}

async fn sees_each_version_once_while_shards_move(fixture: Fixture) {
    let mut fake_lease = FakeLease::new(&[]);
    let informer = Informer::<ConfigMap>::builder(&fixture.client).sharded_by(&fake_lease.lease).start(&fixture.tasks);
    let mut events = informer.subscribe();
    let mut replayed: BTreeMap<ObjectKey, i64> = BTreeMap::new();
    for round in 0..400u32 {
        let shard = rand::random_range(0..SHARDS);
        let namespace = namespace_in(shard, rand::random_range(0..2));
        let name = format!("m{}", rand::random_range(0..3));
        match rand::random_range(0..10) {
            0 => fixture.fake.remove("configmaps", &namespace, &name),
            1 if fake_lease.epochs.contains_key(&shard) => fake_lease.set(shard, None),
            1 | 2 => fake_lease.set(shard, Some(fixture.fake.revision())),
            3 if round % 5 == 0 => fixture.fake.disconnect(),
            4 if round % 10 == 0 => fixture.fake.compact(),
            _ => fixture.fake.put("configmaps", &namespace, &name, &round.to_string()),
        }
        if round % 7 == 0 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
    if fake_lease.epochs.is_empty() {
        fake_lease.set(0, Some(fixture.fake.revision()));
    }
    let (objects, _) = fixture.fake.list("configmaps", "");
    let objects = objects.into_iter().map(|(object, _)| serde_json::from_value::<ConfigMap>(object).unwrap());
    let expected: BTreeMap<_, _> = objects
        .filter(|map| fake_lease.epochs.contains_key(&shard_of(map)))
        .map(|map| (map.key(), map.revision()))
        .collect();
    let store = informer.store();
    let cached = || store.list().iter().map(|map| (map.key(), map.revision())).collect::<BTreeMap<_, _>>();
    poll::until_true("the store matches the server", || cached() == expected).await.unwrap();
    while let Ok(event) = events.try_recv() {
        let key = event.change.object().key();
        match event.change {
            Change::Added(new) => assert_eq!(replayed.insert(key, new.revision()), None),
            Change::Updated { old, new } => {
                assert!(new.revision() > old.revision(), "{key} went back in time");
                assert_eq!(replayed.insert(key, new.revision()), Some(old.revision()));
            }
            Change::Deleted(_) => assert!(replayed.remove(&key).is_some(), "{key} was deleted twice"),
        }
    }
    assert_eq!(replayed, expected, "the events match the store");
}

/// Records its reconciliations. For a ConfigMap whose text starts with "wait", it waits for the gate and then creates a
/// Secret named after that text.
struct RecordingReconciler {
    client: trireme_client::Client,
    maps: Store<ConfigMap>,
    reconciles: Mutex<Vec<(ObjectKey, Option<String>)>>,
    /// A waiting reconciliation continues when this equals its ConfigMap's text.
    gate: watch::Sender<String>,
    results: Mutex<Vec<Result<(), Error>>>,
}

impl RecordingReconciler {
    fn new(fixture: &Fixture, maps: &Informer<ConfigMap>) -> Arc<Self> {
        let (reconciles, results) = (Mutex::default(), Mutex::default());
        let gate = watch::Sender::new(String::new());
        Arc::new(Self { client: fixture.client.clone(), maps: maps.store(), reconciles, gate, results })
    }

    fn reconciles(&self, namespace: &str) -> usize {
        self.reconciles.lock().iter().filter(|(key, _)| key.namespace == namespace).count()
    }
}

#[async_trait::async_trait]
impl Reconciler for RecordingReconciler {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        let text = self.maps.get(key).map(|map| text(&map).to_owned());
        self.reconciles.lock().push((key.clone(), text.clone()));
        let Some(text) = text else { return Ok(Action::Done) };
        if text.starts_with("wait") {
            let _ = self.gate.subscribe().wait_for(|gate| *gate == text).await;
            // Its object must still be cached.
            let is_cached = self.maps.get(key).is_some();
            let secret: Secret =
                serde_json::from_value(json!({"metadata": {"name": format!("{text}-{is_cached}")}})).unwrap();
            let created =
                self.client.namespaced::<Secret>(&key.namespace).create(&PostParams::default(), &secret).await;
            self.results.lock().push(created.map(drop));
        }
        Ok(Action::Done)
    }
}

fn start(fixture: &Fixture, lease: &ShardLease, workers: usize) -> Arc<RecordingReconciler> {
    let maps = Informer::<ConfigMap>::builder(&fixture.client).sharded_by(lease);
    // In a split shard, a worker must also reconcile the objects that it has compressed.
    let maps = maps.compress_by_owner(|_| "owner").start(&fixture.tasks);
    let reconciler = RecordingReconciler::new(fixture, &maps);
    let controller = Controller::new("copies").watch(&maps, |map| vec![map.key()]).lease(lease);
    fixture.tasks.spawn("copies", controller.run(workers, reconciler.clone()));
    reconciler
}

async fn reconciles_only_held_and_synced_shards(fixture: Fixture) {
    let (a, b) = (namespace_in(0, 0), namespace_in(1, 0));
    fixture.fake.put("configmaps", &a, "m", "1");
    fixture.fake.put("configmaps", &b, "m", "1");
    let mut fake_lease = FakeLease::new(&[(0, 1)]);
    let reconciler = start(&fixture, &fake_lease.lease, 2);
    poll::until_true("the shard that is held", || reconciler.reconciles(&a) == 1).await.unwrap();
    fixture.fake.block_lists(true);
    let lists = fixture.fake.lists();
    fake_lease.set(1, Some(fixture.fake.revision()));
    poll::until_true("the second shard's list", || fixture.fake.lists() > lists).await.unwrap();
    fixture.fake.put("configmaps", &a, "m", "2");
    poll::until_true("the first shard is still reconciled", || reconciler.reconciles(&a) == 2).await.unwrap();
    assert_eq!(reconciler.reconciles(&b), 0, "no reconcile before the shard is listed");
    fixture.fake.block_lists(false);
    poll::until_true("the second shard is reconciled", || reconciler.reconciles(&b) == 1).await.unwrap();
    // After reacquiring a shard, all of its keys are reconciled, and no others.
    fake_lease.set(1, Some(fixture.fake.revision() + 1));
    poll::until_true("the next term", || reconciler.reconciles(&b) == 2).await.unwrap();
    fake_lease.set(1, None);
    fixture.fake.put("configmaps", &b, "m", "2");
    fixture.fake.put("configmaps", &a, "m", "3");
    poll::until_true("only the first shard is reconciled", || reconciler.reconciles(&a) == 3).await.unwrap();
    assert_eq!(reconciler.reconciles(&b), 2);
    assert!(reconciler.reconciles.lock().iter().all(|(_, text)| text.is_some()), "no reconcile ran in a lost shard");
}

async fn losing_a_shard_aborts_only_its_reconciles(fixture: Fixture) {
    let (a, b) = (namespace_in(0, 0), namespace_in(1, 0));
    fixture.fake.put("configmaps", &a, "m", "wait-a");
    fixture.fake.put("configmaps", &b, "m", "wait-b");
    let mut fake_lease = FakeLease::new(&[(0, 1), (1, 1)]);
    let reconciler = start(&fixture, &fake_lease.lease, 2);
    poll::until_true("both reconciles are running", || reconciler.reconciles(&a) + reconciler.reconciles(&b) == 2)
        .await
        .unwrap();
    fake_lease.set(0, None);
    fixture.fake.put("configmaps", &b, "other", "1");
    poll::until_true("the aborted reconcile frees its worker", || reconciler.reconciles(&b) == 2).await.unwrap();
    reconciler.gate.send_replace("wait-a".to_owned());
    reconciler.gate.send_replace("wait-b".to_owned());
    poll::until_true("the remaining shard's write", || reconciler.results.lock().len() == 1).await.unwrap();
    assert_eq!(fixture.fake.list("secrets", &a).0.len(), 0);
    // The dropped key is reconciled again.
    fake_lease.set(0, Some(9));
    poll::until_true("the next term", || reconciler.reconciles(&a) == 2).await.unwrap();
}

async fn objects_stay_cached_during_a_handover(fixture: Fixture) {
    if fixture.transport == Transport::Rest {
        // There is only one shard over REST.
        return;
    }
    for shard in 0..SHARDS {
        fixture.fake.put("configmaps", &namespace_in(shard, 0), "m", "wait");
    }
    // Long enough for running work to finish before the handover times out, even on a busy machine.
    let settings = || Settings::sharded("trireme-test", SHARDS, "host").duration(Duration::from_secs(30));
    let lease = ShardLease::start(&fixture.client, settings(), &fixture.tasks);
    let reconciler = start(&fixture, &lease, SHARDS as usize);
    poll::until_true("every shard has a running reconcile", || reconciler.reconciles.lock().len() == SHARDS as usize)
        .await
        .unwrap();
    let _other = ShardLease::start(&fixture.client, settings(), &fixture.tasks);
    let is_handing_over = || lease.holdings().iter().count() < SHARDS as usize;
    poll::until_true("a handover has started", is_handing_over).await.unwrap();
    reconciler.gate.send_replace("wait".to_owned());
    poll::until_true("running reconciles finish", || reconciler.results.lock().len() == SHARDS as usize).await.unwrap();
    assert!(reconciler.results.lock().iter().all(Result::is_ok));
    let (created, _) = fixture.fake.list("secrets", "");
    assert!(created.iter().all(|(secret, _)| secret["metadata"]["name"] == "wait-true"), "{created:?}");
}

async fn an_acquired_shard_does_not_wait_for_the_backlog(fixture: Fixture) {
    let (old, new) = (namespace_in(0, 0), namespace_in(1, 0));
    fixture.fake.put("configmaps", &old, "a", "wait");
    (0..20).for_each(|n| fixture.fake.put("configmaps", &old, &format!("backlog-{n}"), "1"));
    fixture.fake.put("configmaps", &new, "m", "1");
    let mut fake_lease = FakeLease::new(&[(0, 1)]);
    let maps = Informer::<ConfigMap>::builder(&fixture.client).sharded_by(&fake_lease.lease).start(&fixture.tasks);
    let reconciler = RecordingReconciler::new(&fixture, &maps);
    let name = if fixture.transport == Transport::Rest { "backlog-rest" } else { "backlog-grpc" };
    let controller = Controller::new(name).lease(&fake_lease.lease).watch(&maps, |map| vec![map.key()]);
    crate::init_telemetry();
    fixture.tasks.spawn(name, controller.run(1, reconciler.clone()));
    poll::until_true("the only worker is busy", || reconciler.reconciles(&old) == 1).await.unwrap();
    fake_lease.set(1, Some(fixture.fake.revision()));
    let queued = format!("workqueue_depth{{name=\"{name}\"}} 21\n");
    poll::until_true("its key is queued", || trireme_telemetry::metrics_text().contains(&queued)).await.unwrap();
    reconciler.gate.send_replace("wait".to_owned());
    poll::until_true("all keys", || reconciler.reconciles.lock().len() >= 22).await.unwrap();
    assert_eq!(reconciler.reconciles.lock()[1].0, ObjectKey::new(new, "m"));
}

async fn workers_share_a_large_namespace_until_it_shrinks(fixture: Fixture) {
    const KEYS: usize = 60;
    if fixture.transport == Transport::Rest {
        // There is only one shard over REST.
        return;
    }
    let namespace = namespace_in(2, 0);
    let write_all =
        |text: &str| (0..KEYS).for_each(|n| fixture.fake.put("configmaps", &namespace, &format!("m-{n}"), text));
    write_all("whole");
    let settings =
        || Settings::sharded("trireme-test", SHARDS, "host").duration(Duration::from_secs(3)).split_threshold(50);
    let leases = [(); 2].map(|()| ShardLease::start(&fixture.client, settings(), &fixture.tasks));
    let workers = leases.each_ref().map(|lease| start(&fixture, lease, 4));
    let by_namespace = leases.each_ref().map(|lease| {
        let maps = Informer::<ConfigMap>::builder(&fixture.client).sharded_by(lease);
        let maps = maps.compress_by_owner(|_| "owner").start(&fixture.tasks);
        let reconciler = RecordingReconciler::new(&fixture, &maps);
        let controller =
            Controller::new("undivided").watch(&maps, |map| vec![map.key()]).lease(lease).shard_by_namespace();
        fixture.tasks.spawn("undivided", controller.run(4, reconciler.clone()));
        reconciler
    });
    let reconciled = |workers: &[Arc<RecordingReconciler>; 2], text: &str| {
        workers.each_ref().map(|worker| {
            let reconciles = worker.reconciles.lock();
            reconciles
                .iter()
                .filter(|(_, seen)| seen.as_deref() == Some(text))
                .map(|(key, _)| key.clone())
                .collect::<BTreeSet<_>>()
        })
    };
    let owned = |lease: &ShardLease| {
        let keys = (0..KEYS).map(|n| ObjectKey::new(&namespace, format!("m-{n}")));
        keys.filter(|key| lease.enter_key(key).is_some()).collect::<BTreeSet<_>>()
    };
    let resize = |keys: u64| leases.iter().for_each(|lease| lease.set_shard_sizes(BTreeMap::from([(2, keys)])));

    resize(KEYS as u64);
    let is_even = |lease: &ShardLease| {
        let holders = lease.splits().into_iter().flat_map(|split| split.holders).flatten();
        holders.filter(|holder| **holder == *lease.identity()).count() == PARTS_PER_SHARD as usize / 2
    };
    poll::until_true("each worker has half of the parts", || leases.iter().all(is_even)).await.unwrap();
    write_all("split");
    poll::until_true("each worker reconciles its own keys", || {
        let (owned, reconciled) = (leases.each_ref().map(owned), reconciled(&workers, "split"));
        owned[0].len() + owned[1].len() == KEYS
            && (0..2).all(|at| !owned[at].is_empty() && owned[at].is_subset(&reconciled[at]))
    })
    .await
    .unwrap();
    let has_all = || reconciled(&by_namespace, "split").iter().any(|keys| keys.len() == KEYS);
    poll::until_true("one worker has all keys of a by-namespace controller", has_all).await.unwrap();
    let guard = leases.iter().find_map(|lease| lease.enter(&namespace)).unwrap();
    assert_eq!(guard.fence("undivided", &format!("{namespace}/m-0")).key, namespace);
    drop(guard);

    resize(0);
    poll::until_true("one worker has all keys", || leases.iter().any(|lease| owned(lease).len() == KEYS))
        .await
        .unwrap();
    write_all("merged");
    poll::until_true("that worker reconciles all keys", || {
        reconciled(&workers, "merged").iter().any(|keys| keys.len() == KEYS)
    })
    .await
    .unwrap();
    let (stored, _) = fixture.fake.list("leases", "");
    assert!(stored.iter().all(|(lease, _)| lease["metadata"]["annotations"][SPLIT_ANNOTATION].is_null()), "{stored:?}");
}
