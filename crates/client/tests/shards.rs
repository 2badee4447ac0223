//! Informers and controllers within the shards of a claim, which come and go.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use parking_lot::Mutex;
use serde_json::json;
use tokio::sync::watch;
use tokio::time::timeout;
use trireme_client::claims::{Holdings, Settings};
use trireme_client::{
    Action, Change, Controller, Error, Informer, Object, ObjectKey, PostParams, ReconcileError, Reconciler, ShardLease,
    Store,
};
use trireme_testkit::poll::{self, TIMEOUT};

use crate::{Door, Stage, over_both_doors};

over_both_doors!(
    has_the_objects_of_its_shards_alone,
    what_is_lost_goes_while_a_watch_is_opened,
    a_shard_is_listed_while_the_others_go_on,
    a_shard_comes_while_the_watch_is_behind_or_gone,
    sees_each_version_once_while_shards_move,
    works_where_it_holds_and_when_it_sees,
    what_runs_ends_with_its_shard_and_others_go_on,
    work_that_is_given_away_still_sees_its_objects,
);

const SHARDS: u32 = 4;

/// The claim of a test: it holds what it is told.
struct Held {
    state: watch::Sender<Arc<Holdings>>,
    claim: ShardLease,
    now: BTreeMap<u32, i64>,
}

impl Held {
    fn new(shards: &[(u32, i64)]) -> Self {
        let now: BTreeMap<u32, i64> = shards.iter().copied().collect();
        let (state, receiver) = watch::channel(Arc::new(Holdings::new(SHARDS, now.clone())));
        Self { state, claim: ShardLease::holding(receiver), now }
    }

    fn set(&mut self, shard: u32, epoch: Option<i64>) {
        match epoch {
            Some(epoch) => self.now.insert(shard, epoch),
            None => self.now.remove(&shard),
        };
        self.state.send_replace(Arc::new(Holdings::new(SHARDS, self.now.clone())));
    }
}

/// The `n`th namespace of a shard.
fn place(shard: u32, n: usize) -> String {
    let all = Holdings::new(SHARDS, []);
    (0..).map(|n| format!("team-{n}")).filter(|name| all.shard_of(name) == shard).nth(n).unwrap()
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

async fn has_the_objects_of_its_shards_alone(stage: Stage) {
    for shard in 0..SHARDS {
        stage.fake.put("configmaps", &place(shard, 0), "a", "1");
    }
    let mut held = Held::new(&[]);
    let informer = Informer::<ConfigMap>::builder(&stage.client).within(&held.claim).start(&stage.tasks);
    let store = informer.store();
    // Nobody has to wait for an informer that follows nothing.
    timeout(TIMEOUT, informer.refresh()).await.unwrap();
    timeout(TIMEOUT, informer.reached(stage.fake.revision())).await.unwrap();
    assert_eq!((stage.fake.lists(), store.len()), (0, 0), "nothing is asked for");
    held.set(1, Some(stage.fake.revision()));
    held.set(3, Some(stage.fake.revision()));
    let expected =
        |shards: &[u32]| shards.iter().map(|shard| format!("{}/a", place(*shard, 0))).collect::<BTreeSet<_>>();
    poll::holds("both shards", || names(&store) == expected(&[1, 3])).await.unwrap();
    stage.fake.put("configmaps", &place(0, 0), "b", "1");
    stage.fake.put("configmaps", &place(3, 0), "b", "1");
    timeout(TIMEOUT, informer.reached(stage.fake.revision())).await.unwrap();
    assert_eq!(store.len(), 3);
    held.set(3, None);
    poll::holds("what is left", || names(&store) == expected(&[1])).await.unwrap();
    timeout(TIMEOUT, informer.refresh()).await.unwrap();
    assert_eq!(names(&store), expected(&[1]));
    held.set(1, None);
    poll::holds("nothing", || store.is_empty()).await.unwrap();
}

async fn what_is_lost_goes_while_a_watch_is_opened(stage: Stage) {
    if stage.door == Door::Grpc {
        // All watches share a stream that is open.
        return;
    }
    for shard in 0..2 {
        stage.fake.put("configmaps", &place(shard, 0), "a", "1");
    }
    let mut held = Held::new(&[(0, 1), (1, 1)]);
    let informer = Informer::<ConfigMap>::builder(&stage.client).within(&held.claim).start(&stage.tasks);
    let store = informer.store();
    poll::holds("both shards, watched", || store.len() == 2 && stage.fake.openings() == 1).await.unwrap();
    stage.fake.stuck.send_replace(true);
    stage.fake.cut();
    poll::holds("the next watch", || stage.fake.openings() == 2).await.unwrap();
    held.set(1, None);
    poll::holds("what is left", || store.len() == 1).await.unwrap();
    stage.fake.stuck.send_replace(false);
    stage.fake.put("configmaps", &place(0, 0), "b", "1");
    poll::holds("the watch goes on", || store.len() == 2).await.unwrap();
}

async fn a_shard_is_listed_while_the_others_go_on(stage: Stage) {
    let (old, new) = (place(0, 0), place(1, 0));
    for name in ["stays", "changes", "goes", "comes-and-goes"] {
        stage.fake.put("configmaps", &new, name, "1");
    }
    let mut held = Held::new(&[(0, 1)]);
    let informer = Informer::<ConfigMap>::builder(&stage.client).within(&held.claim).start(&stage.tasks);
    let (store, mut events) = (informer.store(), informer.subscribe());
    informer.synced().await;
    let lists = stage.fake.lists();
    stage.fake.hold_lists(true);
    held.set(1, Some(stage.fake.revision()));
    poll::holds("the list", || stage.fake.lists() > lists).await.unwrap();
    // The list is made and on its way; meanwhile things happen.
    stage.fake.put("configmaps", &new, "changes", "2");
    stage.fake.remove("configmaps", &new, "goes");
    stage.fake.put("configmaps", &new, "late", "1");
    stage.fake.put("configmaps", &old, "a", "1");
    poll::holds("an event of the other shard", || store.find(&old, "a").is_some()).await.unwrap();
    assert_eq!(store.len(), 1);
    stage.fake.hold_lists(false);
    poll::holds("all of it", || store.find(&new, "late").is_some()).await.unwrap();
    timeout(TIMEOUT, informer.refresh()).await.unwrap();
    assert!(store.find(&new, "goes").is_none() && store.len() == 5);
    assert_eq!(text(&store.find(&new, "changes").unwrap()), "2");
    let mut told = Vec::new();
    while let Ok(event) = events.try_recv() {
        if event.change.object().key() == ObjectKey::new(&old, "a") {
            told.push(matches!(event.change, Change::Added(_)));
        }
    }
    assert_eq!(told, [true], "the other shard's event is told once, though the watch went back for the new shard");
}

async fn a_shard_comes_while_the_watch_is_behind_or_gone(stage: Stage) {
    let (old, new) = (place(0, 0), place(1, 0));
    let mut held = Held::new(&[(0, 1)]);
    let informer = Informer::<ConfigMap>::builder(&stage.client).within(&held.claim).start(&stage.tasks);
    let (store, mut events) = (informer.store(), informer.subscribe());
    informer.synced().await;
    // The watch hears nothing. In the new shard an object comes, changes and goes before it is listed.
    stage.fake.hold("configmaps");
    for text in ["1", "2"] {
        stage.fake.put("configmaps", &new, "ghost", text);
    }
    stage.fake.remove("configmaps", &new, "ghost");
    stage.fake.put("configmaps", &new, "a", "1");
    stage.fake.put("configmaps", &old, "a", "1");
    held.set(1, Some(stage.fake.revision()));
    poll::holds("the new shard", || store.find(&new, "a").is_some()).await.unwrap();
    let mut late = pin!(informer.reached(stage.fake.revision()));
    if stage.door == Door::Grpc {
        assert!(futures::poll!(&mut late).is_pending(), "the old one is behind");
    }
    stage.fake.release();
    timeout(TIMEOUT, late).await.unwrap();
    assert!(store.find(&old, "a").is_some() && store.len() == 2);
    while let Ok(event) = events.try_recv() {
        assert_eq!(event.change.object().key().name, "a", "what was gone when the shard was listed is never told of");
    }
    // What the watch would go on from is forgotten, just when another shard comes and one goes and comes back.
    stage.fake.hold("configmaps");
    stage.fake.remove("configmaps", &old, "a");
    stage.fake.put("configmaps", &place(2, 0), "a", "1");
    stage.fake.compact();
    held.set(2, Some(stage.fake.revision()));
    held.set(1, None);
    held.set(1, Some(stage.fake.revision()));
    stage.fake.cut();
    stage.fake.release();
    let expected: BTreeSet<_> = [1, 2].map(|shard| format!("{}/a", place(shard, 0))).into();
    poll::holds("what is there", || names(&store) == expected).await.unwrap();
}

async fn sees_each_version_once_while_shards_move(stage: Stage) {
    let mut held = Held::new(&[]);
    let informer = Informer::<ConfigMap>::builder(&stage.client).within(&held.claim).start(&stage.tasks);
    let mut events = informer.subscribe();
    let mut known: BTreeMap<ObjectKey, i64> = BTreeMap::new();
    for round in 0..400u32 {
        let shard = rand::random_range(0..SHARDS);
        let namespace = place(shard, rand::random_range(0..2));
        let name = format!("m{}", rand::random_range(0..3));
        match rand::random_range(0..10) {
            0 => stage.fake.remove("configmaps", &namespace, &name),
            1 if held.now.contains_key(&shard) => held.set(shard, None),
            1 | 2 => held.set(shard, Some(stage.fake.revision())),
            3 if round % 5 == 0 => stage.fake.cut(),
            4 if round % 10 == 0 => stage.fake.compact(),
            _ => stage.fake.put("configmaps", &namespace, &name, &round.to_string()),
        }
        if round % 7 == 0 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
    if held.now.is_empty() {
        held.set(0, Some(stage.fake.revision()));
    }
    let (all, _) = stage.fake.list("configmaps", "");
    let all = all.into_iter().map(|(object, _)| serde_json::from_value::<ConfigMap>(object).unwrap());
    let expected: BTreeMap<_, _> =
        all.filter(|map| held.now.contains_key(&shard_of(map))).map(|map| (map.key(), map.revision())).collect();
    let store = informer.store();
    let seen = || store.list().iter().map(|map| (map.key(), map.revision())).collect::<BTreeMap<_, _>>();
    poll::holds("what is there in the end", || seen() == expected).await.unwrap();
    while let Ok(event) = events.try_recv() {
        let key = event.change.object().key();
        match event.change {
            Change::Added(new) => assert_eq!(known.insert(key, new.revision()), None),
            Change::Updated { old, new } => {
                assert!(new.revision() > old.revision(), "{key} went back in time");
                assert_eq!(known.insert(key, new.revision()), Some(old.revision()));
            }
            Change::Deleted(_) => assert!(known.remove(&key).is_some(), "{key} was deleted twice"),
        }
    }
    assert_eq!(known, expected, "the events tell the same");
}

/// Notes where it works; copies a ConfigMap's text into a Secret's name when it is told to write.
struct Copies {
    client: trireme_client::Client,
    maps: Store<ConfigMap>,
    rounds: Mutex<Vec<(ObjectKey, Option<String>)>>,
    /// Rounds of maps with this text wait until it changes.
    gate: watch::Sender<String>,
    ends: Mutex<Vec<Result<(), Error>>>,
}

impl Copies {
    fn new(stage: &Stage, maps: &Informer<ConfigMap>) -> Arc<Self> {
        let (rounds, ends) = (Mutex::default(), Mutex::default());
        let gate = watch::Sender::new(String::new());
        Arc::new(Self { client: stage.client.clone(), maps: maps.store(), rounds, gate, ends })
    }

    fn rounds(&self, namespace: &str) -> usize {
        self.rounds.lock().iter().filter(|(key, _)| key.namespace == namespace).count()
    }
}

#[async_trait::async_trait]
impl Reconciler for Copies {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        let text = self.maps.get(key).map(|map| text(&map).to_owned());
        self.rounds.lock().push((key.clone(), text.clone()));
        let Some(text) = text else { return Ok(Action::Done) };
        if text.starts_with("wait") {
            let _ = self.gate.subscribe().wait_for(|gate| *gate == text).await;
            // What it looks at is still there.
            let seen = self.maps.get(key).is_some();
            let copy: Secret = serde_json::from_value(json!({"metadata": {"name": format!("{text}-{seen}")}})).unwrap();
            let made = self.client.namespaced::<Secret>(&key.namespace).create(&PostParams::default(), &copy).await;
            self.ends.lock().push(made.map(drop));
        }
        Ok(Action::Done)
    }
}

fn start(stage: &Stage, claim: &ShardLease, workers: usize) -> Arc<Copies> {
    let maps = Informer::<ConfigMap>::builder(&stage.client).within(claim).start(&stage.tasks);
    let copies = Copies::new(stage, &maps);
    let controller = Controller::new("copies").watch(&maps, |map| vec![map.key()]).claim(claim);
    stage.tasks.spawn("copies", controller.run(workers, copies.clone()));
    copies
}

async fn works_where_it_holds_and_when_it_sees(stage: Stage) {
    let (a, b) = (place(0, 0), place(1, 0));
    stage.fake.put("configmaps", &a, "m", "1");
    stage.fake.put("configmaps", &b, "m", "1");
    let mut held = Held::new(&[(0, 1)]);
    let copies = start(&stage, &held.claim, 2);
    poll::holds("the shard that is held", || copies.rounds(&a) == 1).await.unwrap();
    stage.fake.hold_lists(true);
    let lists = stage.fake.lists();
    held.set(1, Some(stage.fake.revision()));
    poll::holds("the list of the other", || stage.fake.lists() > lists).await.unwrap();
    stage.fake.put("configmaps", &a, "m", "2");
    poll::holds("the first goes on", || copies.rounds(&a) == 2).await.unwrap();
    assert_eq!(copies.rounds(&b), 0, "it works with open eyes only");
    stage.fake.hold_lists(false);
    poll::holds("the other", || copies.rounds(&b) == 1).await.unwrap();
    // Held anew: everything in it is looked at anew, and nothing else is.
    held.set(1, Some(stage.fake.revision() + 1));
    poll::holds("the next term", || copies.rounds(&b) == 2).await.unwrap();
    held.set(1, None);
    stage.fake.put("configmaps", &b, "m", "2");
    stage.fake.put("configmaps", &a, "m", "3");
    poll::holds("the first alone", || copies.rounds(&a) == 3).await.unwrap();
    assert_eq!(copies.rounds(&b), 2);
    assert!(copies.rounds.lock().iter().all(|(_, text)| text.is_some()), "nobody looked at a shard that was gone");
}

async fn what_runs_ends_with_its_shard_and_others_go_on(stage: Stage) {
    let (a, b) = (place(0, 0), place(1, 0));
    stage.fake.put("configmaps", &a, "m", "wait-a");
    stage.fake.put("configmaps", &b, "m", "wait-b");
    let mut held = Held::new(&[(0, 1), (1, 1)]);
    let copies = start(&stage, &held.claim, 2);
    poll::holds("both run", || copies.rounds(&a) + copies.rounds(&b) == 2).await.unwrap();
    held.set(0, None);
    stage.fake.put("configmaps", &b, "other", "1");
    poll::holds("there is room for another", || copies.rounds(&b) == 2).await.unwrap();
    copies.gate.send_replace("wait-a".to_owned());
    copies.gate.send_replace("wait-b".to_owned());
    poll::holds("what goes on is written", || copies.ends.lock().len() == 1).await.unwrap();
    assert_eq!(stage.fake.list("secrets", &a).0.len(), 0);
    // The key that was dropped is worked on again.
    held.set(0, Some(9));
    poll::holds("the next term", || copies.rounds(&a) == 2).await.unwrap();
}

async fn work_that_is_given_away_still_sees_its_objects(stage: Stage) {
    if stage.door == Door::Rest {
        // Nothing is cut there.
        return;
    }
    for shard in 0..SHARDS {
        stage.fake.put("configmaps", &place(shard, 0), "m", "wait");
    }
    // Long enough for what is left to end before it is cut off, on a busy machine too.
    let settings = || Settings::sharded("trireme-test", SHARDS, "host").duration(Duration::from_secs(30));
    let claim = ShardLease::start(&stage.client, settings(), &stage.tasks);
    let copies = start(&stage, &claim, SHARDS as usize);
    poll::holds("all shards are worked in", || copies.rounds.lock().len() == SHARDS as usize).await.unwrap();
    let _other = ShardLease::start(&stage.client, settings(), &stage.tasks);
    let left = || claim.holdings().iter().count() < SHARDS as usize;
    poll::holds("one is given away", left).await.unwrap();
    copies.gate.send_replace("wait".to_owned());
    poll::holds("what ran ends well", || copies.ends.lock().len() == SHARDS as usize).await.unwrap();
    assert!(copies.ends.lock().iter().all(Result::is_ok));
    let (made, _) = stage.fake.list("secrets", "");
    assert!(made.iter().all(|(secret, _)| secret["metadata"]["name"] == "wait-true"), "{made:?}");
}
