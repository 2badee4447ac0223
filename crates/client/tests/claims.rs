//! One holder at a time, and none that writes after it lost.

use std::time::Duration;

use k8s_openapi::api::core::v1::ConfigMap;
use serde_json::{Value, json};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use trireme_client::claims::Settings;
use trireme_client::{PostParams, ShardLease, Tasks, context};
use trireme_machinery::shard::{Range, SELECTOR};
use trireme_testkit::poll::{self, TIMEOUT};

use crate::fake::{Ask, revision_of};
use crate::{Door, Stage, connect, over_both_doors};

over_both_doors!(
    one_of_two_holds_and_gives_back,
    a_silent_holder_is_replaced,
    a_silent_holder_has_the_time_it_claimed,
    a_lost_holder_cannot_write,
    shards_are_shared,
    who_has_what_is_told,
    an_election_before_leaves_the_shards_free,
    a_shard_that_stays_after_all_begins_anew,
    what_was_changed_by_hand_is_written_anew,
    a_single_claim_that_was_changed_by_hand_is_taken_again,
    a_dead_worker_is_found_out_whoever_its_lease_names,
);

const CLAIM: &str = "trireme-test-0";
const DURATION: Duration = Duration::from_secs(3);

fn settings() -> Settings {
    Settings::single(CLAIM, "host").duration(DURATION)
}

/// What one Lease went through: its holder and when that holder last gave a sign of life, version by version.
fn history(stage: &Stage, name: &str) -> Vec<(String, jiff::Timestamp)> {
    let (all, _) = stage.fake.since(0, "leases").unwrap();
    all.iter()
        .filter(|one| one.object["metadata"]["name"] == name)
        .map(|one| {
            let spec = &one.object["spec"];
            (spec["holderIdentity"].as_str().unwrap().to_owned(), spec["renewTime"].as_str().unwrap().parse().unwrap())
        })
        .collect()
}

async fn one_of_two_holds_and_gives_back(stage: Stage) {
    let (first_tasks, second_tasks) = (Tasks::new(CancellationToken::new()), Tasks::new(CancellationToken::new()));
    let first = ShardLease::start(&stage.client, settings(), &first_tasks);
    let epoch = first.entered("").await.epoch();
    let second = ShardLease::start(&stage.client, settings(), &second_tasks);
    // Where there are fences the holder gives its signs of life in a Lease of its own.
    let id = first.identity().rsplit_once('_').unwrap().1;
    let alive = if stage.door == Door::Grpc { format!("trireme-worker-{id}") } else { CLAIM.to_owned() };
    poll::holds("the holder renews beyond the claim's duration", || {
        let signs = history(&stage, &alive);
        let last = signs.last().unwrap().1;
        signs.first().is_some_and(|first| last.duration_since(first.1).unsigned_abs() > DURATION * 3 / 2)
    })
    .await
    .unwrap();
    assert_eq!(first.holdings().epoch(0), Some(epoch), "a renewing holder keeps it");
    assert!(second.holdings().epoch(0).is_none());
    first_tasks.shutdown().await;
    timeout(TIMEOUT, second.entered("")).await.unwrap();
    // It was never taken, and what was given back is free at once: nobody's silence was waited for.
    let mut holders: Vec<String> = history(&stage, CLAIM).into_iter().map(|(holder, _)| holder).collect();
    holders.dedup();
    holders.retain(|holder| !holder.is_empty());
    assert_eq!(holders, [first.identity(), second.identity()]);
    second_tasks.shutdown().await;
}

async fn a_silent_holder_is_replaced(stage: Stage) {
    // Looks count together although their answers come unevenly.
    stage.fake.uneven.send_replace(DURATION / 12);
    replaced_after(stage, DURATION).await;
}

async fn a_silent_holder_has_the_time_it_claimed(stage: Stage) {
    replaced_after(stage, DURATION + Duration::from_secs(2)).await;
}

/// A holder of so long a claim goes silent.
async fn replaced_after(stage: Stage, duration: Duration) {
    // The first worker's way to the server is cut for good.
    let first_client = connect(stage.door, &stage.fake).await;
    let dead = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let first = {
        let client = first_client.clone();
        let _inside = dead.enter();
        ShardLease::start(&client, settings().duration(duration), &stage.tasks)
    };
    let old = first.entered("").await.epoch();
    dead.shutdown_background();
    let started = Instant::now();
    let second = ShardLease::start(&stage.client, settings(), &stage.tasks);
    let new = timeout(TIMEOUT, second.entered("")).await.unwrap().epoch();
    assert!(new > old);
    assert!(started.elapsed() >= duration, "taken over too early: {:?}", started.elapsed());
}

async fn a_lost_holder_cannot_write(stage: Stage) {
    let claim = ShardLease::start(&stage.client, settings(), &stage.tasks);
    let hold = claim.entered("").await;
    let fence = hold.fence("test", "default/a");
    let maps = stage.client.namespaced::<ConfigMap>("default");
    let map: ConfigMap = serde_json::from_value(json!({"metadata": {"name": "a"}})).unwrap();
    context::fenced(fence.clone(), maps.create(&PostParams::default(), &map)).await.unwrap();
    if stage.door == Door::Rest {
        // A foreign server does not know fences.
        return;
    }
    // Somebody else writes the record.
    let (leases, _) = stage.fake.list("leases", "kube-system");
    let record = leases.into_iter().map(|(l, _)| l).find(|l| l["metadata"]["name"] == CLAIM).unwrap();
    let mut moved = record.clone();
    moved["spec"]["holderIdentity"] = json!("other_worker");
    let ask = Ask {
        verb: "update".into(),
        resource: "leases".into(),
        namespace: "kube-system".into(),
        name: CLAIM.into(),
        body: moved,
        ..Default::default()
    };
    stage.fake.handle(ask).unwrap();
    let mut other = map.clone();
    other.metadata.name = Some("b".into());
    let refused = context::fenced(fence.clone(), maps.create(&PostParams::default(), &other)).await.unwrap_err();
    assert!(refused.is_claim_lost() && !refused.is_outcome_unknown());
    claim.doubt();
    timeout(TIMEOUT, hold.lost()).await.unwrap();
    // The other has no Lease: it is taken back, in a later epoch.
    let again = timeout(TIMEOUT, claim.entered("")).await.unwrap();
    assert!(again.epoch() > fence.epoch);
}

const SHARDS: u32 = 6;

fn sharded() -> Settings {
    Settings::sharded("trireme-test", SHARDS, "host").duration(DURATION)
}

fn held(claim: &ShardLease) -> Vec<u32> {
    claim.holdings().iter().map(|(shard, _)| shard).collect()
}

async fn shards_are_shared(stage: Stage) {
    let first = ShardLease::start(&stage.client, sharded(), &stage.tasks);
    if stage.door == Door::Rest {
        // A foreign server knows no fences: one leads, over everything.
        timeout(TIMEOUT, first.entered("")).await.unwrap();
        assert_eq!((first.holdings().shards(), held(&first)), (1, vec![0]));
        return;
    }
    poll::holds("the first has all", || held(&first).len() == SHARDS as usize).await.unwrap();
    // What is counted decides: one shard is as much as all others.
    first.weigh((0..SHARDS).map(|shard| (shard, if shard == 2 { 500 } else { 100 })).collect());
    poll::holds("the keys are counted", || first.overview().workers.iter().any(|w| w.keys == 1000)).await.unwrap();
    let busy = first.entered("team-a").await;
    let tasks = Tasks::new(CancellationToken::new());
    // The number of shards was decided by the first.
    let second =
        ShardLease::start(&stage.client, Settings::sharded("trireme-test", 99, "host").duration(DURATION), &tasks);
    poll::holds("they share", || held(&second) == [2]).await.unwrap();
    assert_eq!(second.holdings().shards(), SHARDS);
    drop(busy);
    // What ends in order leaves nothing behind.
    tasks.shutdown().await;
    assert!(held(&second).is_empty());
    poll::holds("the first has all again", || held(&first).len() == SHARDS as usize).await.unwrap();
}

async fn who_has_what_is_told(stage: Stage) {
    let claim = ShardLease::start(&stage.client, sharded(), &stage.tasks);
    timeout(TIMEOUT, claim.entered("team-a")).await.unwrap();
    let shown = || {
        let overview = serde_json::to_value(claim.overview()).unwrap();
        let shards = overview["shards"].as_array().unwrap().clone();
        let all = shards.len() == claim.holdings().shards() as usize;
        let told = |shard: &serde_json::Value| shard["holder"] == claim.identity() && shard["since"].is_string();
        all && shards.iter().all(told) && overview["workers"][0]["shards"] == shards.len()
    };
    poll::holds("it is told who has what", shown).await.unwrap();
}

async fn an_election_before_leaves_the_shards_free(stage: Stage) {
    let (tasks, foreign) = (Tasks::new(CancellationToken::new()), connect(Door::Rest, &stage.fake).await);
    let before = ShardLease::start(&foreign, sharded(), &tasks);
    timeout(TIMEOUT, before.entered("")).await.unwrap();
    tasks.shutdown().await;
    // Its Lease has the name of the group's, and stays.
    let after = ShardLease::start(&stage.client, sharded(), &stage.tasks);
    let all = if stage.door == Door::Rest { 1 } else { SHARDS };
    poll::holds("all of it is held", || held(&after).len() == all as usize).await.unwrap();
}

async fn a_shard_that_stays_after_all_begins_anew(stage: Stage) {
    if stage.door == Door::Rest {
        // Nothing is cut there, so nothing moves.
        return;
    }
    let first = ShardLease::start(&stage.client, sharded(), &stage.tasks);
    poll::holds("the first has all", || held(&first).len() == SHARDS as usize).await.unwrap();
    let before = first.holdings();
    // In every shard something goes on.
    let mut busy = Vec::new();
    for shard in 0..SHARDS {
        let place = (0..).map(|n| format!("team-{n}")).find(|place| before.shard_of(place) == shard).unwrap();
        busy.push(first.entered(&place).await);
    }
    let tasks = Tasks::new(CancellationToken::new());
    let second = ShardLease::start(&stage.client, sharded(), &tasks);
    poll::holds("one is on its way", || held(&first).len() < SHARDS as usize).await.unwrap();
    let leaving = (0..SHARDS).find(|shard| first.holdings().epoch(*shard).is_none()).unwrap();
    tasks.shutdown().await;
    assert!(held(&second).is_empty());
    poll::holds("the first has all again", || held(&first).len() == SHARDS as usize).await.unwrap();
    // Whoever worked there and did not hear of it would take what it missed for done.
    assert!(first.holdings().epoch(leaving) > before.epoch(leaving));
}

/// Somebody changes a Lease.
fn change(stage: &Stage, lease: &str, change: &Value) {
    let ask = Ask {
        verb: "patch".into(),
        resource: "leases".into(),
        namespace: "kube-system".into(),
        name: lease.into(),
        body: change.clone(),
        ..Default::default()
    };
    stage.fake.handle(ask).unwrap();
}

fn role(value: &str) -> Value {
    json!({"metadata": {"labels": {"trireme.dev/lease": value}}})
}

fn group(value: &str) -> Value {
    json!({"metadata": {"labels": {"trireme.dev/claims": value}}})
}

fn holder(value: &str) -> Value {
    json!({"spec": {"holderIdentity": value}})
}

fn shards(value: &str) -> Value {
    json!({"metadata": {"annotations": {"trireme.dev/shards": value}}})
}

/// The Lease of a worker that claims with fences.
fn worker_lease(claim: &ShardLease) -> String {
    format!("trireme-worker-{}", claim.identity().rsplit_once('_').unwrap().1)
}

/// The worker has so many shards, which are all, and each Lease says so.
fn in_order(stage: &Stage, claim: &ShardLease, shards: u32) -> bool {
    let (leases, _) = stage.fake.list("leases", "kube-system");
    let find = |name: &str, role: &str| {
        let labels = json!({"trireme.dev/claims": "trireme-test", "trireme.dev/lease": role});
        let mut leases = leases.iter().map(|(lease, _)| lease);
        leases.find(|lease| lease["metadata"]["name"] == name && lease["metadata"]["labels"] == labels)
    };
    let is_its = |lease: &&Value| lease["spec"]["holderIdentity"] == claim.identity();
    let holdings = claim.holdings();
    let is_held = |shard: u32| {
        let keys = Range::of(shard, shards).unwrap().to_string();
        find(&format!("trireme-test-{shard}"), "claim").filter(is_its).is_some_and(|record| {
            record["metadata"]["annotations"][SELECTOR] == keys && holdings.epoch(shard) == Some(revision_of(record))
        })
    };
    let text = shards.to_string();
    let number = |lease: &Value| lease["metadata"]["annotations"]["trireme.dev/shards"] == text;
    find("trireme-test", "shards").is_some_and(number)
        && find(&worker_lease(claim), "worker").filter(is_its).is_some()
        && held(claim) == (0..shards).collect::<Vec<_>>()
        && (0..shards).all(is_held)
}

async fn what_was_changed_by_hand_is_written_anew(stage: Stage) {
    if stage.door == Door::Rest {
        // There is one Lease, and its holder writes it all the time.
        return;
    }
    let claim = ShardLease::start(&stage.client, sharded(), &stage.tasks);
    poll::holds("all is held", || in_order(&stage, &claim, SHARDS)).await.unwrap();
    let worker = worker_lease(&claim);
    let same_id = format!("x_{}", claim.identity().rsplit_once('_').unwrap().1);
    let changes = [
        ("trireme-test-0", role("x")),
        ("trireme-test-1", role("shards")),
        ("trireme-test-2", role("worker")),
        ("trireme-test-3", group("x")),
        ("trireme-test-4", holder(&same_id)),
        ("trireme-test-5", json!({"metadata": {"annotations": {SELECTOR: "x"}}})),
        ("trireme-test", role("x")),
        ("trireme-test", shards("0")),
        ("trireme-test", shards("x")),
        ("trireme-test", shards("4000000000")),
        (worker.as_str(), role("x")),
        (worker.as_str(), group("x")),
        (worker.as_str(), holder("x")),
        // Other numbers are other keys.
        ("trireme-test", shards("4")),
        ("trireme-test", shards("6")),
    ];
    for (lease, changed) in changes {
        change(&stage, lease, &changed);
        let number = if changed == shards("4") { 4 } else { SHARDS };
        let what = format!("{lease} after {changed}");
        poll::holds(&what, || in_order(&stage, &claim, number)).await.unwrap();
    }
}

async fn a_single_claim_that_was_changed_by_hand_is_taken_again(stage: Stage) {
    let claim = ShardLease::start(&stage.client, settings(), &stage.tasks);
    for changed in [role("x"), group("x")] {
        let before = timeout(TIMEOUT, claim.entered("")).await.unwrap();
        change(&stage, CLAIM, &changed);
        if stage.door == Door::Grpc {
            timeout(TIMEOUT, before.lost()).await.unwrap();
            assert!(timeout(TIMEOUT, claim.entered("")).await.unwrap().epoch() > before.epoch());
        }
    }
}

async fn a_dead_worker_is_found_out_whoever_its_lease_names(stage: Stage) {
    if stage.door == Door::Rest {
        // Workers have no Leases there.
        return;
    }
    let client = connect(stage.door, &stage.fake).await;
    let process = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let dead = {
        let _inside = process.enter();
        ShardLease::start(&client, sharded(), &stage.tasks)
    };
    poll::holds("the first has all", || held(&dead).len() == SHARDS as usize).await.unwrap();
    process.shutdown_background();
    change(&stage, &worker_lease(&dead), &holder("x"));
    let next = ShardLease::start(&stage.client, sharded(), &stage.tasks);
    poll::holds("the next has all", || in_order(&stage, &next, SHARDS)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_election_waits_for_those_that_claim_with_fences() {
    let stage = Stage::new(Door::Rest).await;
    let elected = ShardLease::start(&stage.client, sharded(), &stage.tasks);
    let hold = timeout(TIMEOUT, elected.entered("")).await.unwrap();
    let tasks = Tasks::new(CancellationToken::new());
    let fenced = ShardLease::start(&connect(Door::Grpc, &stage.fake).await, sharded(), &tasks);
    timeout(TIMEOUT, hold.lost()).await.unwrap();
    poll::holds("the other has all shards", || held(&fenced).len() == SHARDS as usize).await.unwrap();
    assert!(held(&elected).is_empty());
    tasks.shutdown().await;
    timeout(TIMEOUT, elected.entered("")).await.unwrap();
}
