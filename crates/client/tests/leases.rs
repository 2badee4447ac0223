//! Shard leases: there is one holder at a time, and a former holder cannot write.

use std::time::Duration;

use k8s_openapi::api::core::v1::ConfigMap;
use serde_json::{Value, json};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use trireme_client::leases::Settings;
use trireme_client::{PostParams, ShardLease, Tasks, context};
use trireme_machinery::shard::{Range, SELECTOR};
use trireme_testkit::poll::{self, TIMEOUT};

use crate::fake::{ApiRequest, revision_of};
use crate::{Fixture, Transport, connect, over_both_transports};

over_both_transports!(
    one_worker_holds_the_lease_until_it_releases_it,
    an_expired_holder_is_replaced,
    expiry_honors_the_holders_duration,
    a_former_holder_cannot_write,
    shards_are_shared,
    the_overview_reports_holders,
    an_earlier_election_does_not_block_sharding,
    a_cancelled_handover_starts_a_new_epoch,
    edited_leases_are_rewritten,
    an_edited_single_lease_is_reacquired,
    a_dead_worker_expires_despite_an_edited_holder,
);

const CLAIM: &str = "trireme-test-0";
const DURATION: Duration = Duration::from_secs(3);

fn settings() -> Settings {
    Settings::single(CLAIM, "host").duration(DURATION)
}

/// The holder and renewal time of each version of a Lease.
fn history(fixture: &Fixture, name: &str) -> Vec<(String, jiff::Timestamp)> {
    let (all, _) = fixture.fake.since(0, "leases").unwrap();
    all.iter()
        .filter(|one| one.object["metadata"]["name"] == name)
        .map(|one| {
            let spec = &one.object["spec"];
            (spec["holderIdentity"].as_str().unwrap().to_owned(), spec["renewTime"].as_str().unwrap().parse().unwrap())
        })
        .collect()
}

async fn one_worker_holds_the_lease_until_it_releases_it(fixture: Fixture) {
    let (first_tasks, second_tasks) = (Tasks::new(CancellationToken::new()), Tasks::new(CancellationToken::new()));
    let first = ShardLease::start(&fixture.client, settings(), &first_tasks);
    let epoch = first.entered("").await.epoch();
    let second = ShardLease::start(&fixture.client, settings(), &second_tasks);
    // With fences, the holder renews a worker Lease of its own.
    let id = first.identity().rsplit_once('_').unwrap().1;
    let alive = if fixture.transport == Transport::Grpc { format!("trireme-worker-{id}") } else { CLAIM.to_owned() };
    poll::holds("the holder renews beyond the claim's duration", || {
        let renewals = history(&fixture, &alive);
        let last = renewals.last().unwrap().1;
        renewals.first().is_some_and(|first| last.duration_since(first.1).unsigned_abs() > DURATION * 3 / 2)
    })
    .await
    .unwrap();
    assert_eq!(first.holdings().epoch(0), Some(epoch), "a renewing holder keeps it");
    assert!(second.holdings().epoch(0).is_none());
    first_tasks.shutdown().await;
    timeout(TIMEOUT, second.entered("")).await.unwrap();
    // It was never taken over, and the release took effect without waiting for an expiry.
    let mut holders: Vec<String> = history(&fixture, CLAIM).into_iter().map(|(holder, _)| holder).collect();
    holders.dedup();
    holders.retain(|holder| !holder.is_empty());
    assert_eq!(holders, [first.identity(), second.identity()]);
    second_tasks.shutdown().await;
}

async fn an_expired_holder_is_replaced(fixture: Fixture) {
    // Reads count as continuous although their latency varies.
    fixture.fake.get_delay.send_replace(DURATION / 12);
    replaced_after(fixture, DURATION).await;
}

async fn expiry_honors_the_holders_duration(fixture: Fixture) {
    replaced_after(fixture, DURATION + Duration::from_secs(2)).await;
}

/// A holder with this lease duration stops renewing.
async fn replaced_after(fixture: Fixture, duration: Duration) {
    // The first worker is disconnected permanently.
    let first_client = connect(fixture.transport, &fixture.fake).await;
    let dead = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let first = {
        let client = first_client.clone();
        let _inside = dead.enter();
        ShardLease::start(&client, settings().duration(duration), &fixture.tasks)
    };
    let old = first.entered("").await.epoch();
    dead.shutdown_background();
    let started = Instant::now();
    let second = ShardLease::start(&fixture.client, settings(), &fixture.tasks);
    let new = timeout(TIMEOUT, second.entered("")).await.unwrap().epoch();
    assert!(new > old);
    assert!(started.elapsed() >= duration, "taken over too early: {:?}", started.elapsed());
}

async fn a_former_holder_cannot_write(fixture: Fixture) {
    let claim = ShardLease::start(&fixture.client, settings(), &fixture.tasks);
    let hold = claim.entered("").await;
    let fence = hold.fence("test", "default/a");
    let maps = fixture.client.namespaced::<ConfigMap>("default");
    let map: ConfigMap = serde_json::from_value(json!({"metadata": {"name": "a"}})).unwrap();
    context::fenced(fence.clone(), maps.create(&PostParams::default(), &map)).await.unwrap();
    if fixture.transport == Transport::Rest {
        // A foreign server does not know fences.
        return;
    }
    // Another worker writes the record.
    let (leases, _) = fixture.fake.list("leases", "kube-system");
    let record = leases.into_iter().map(|(l, _)| l).find(|l| l["metadata"]["name"] == CLAIM).unwrap();
    let mut moved = record.clone();
    moved["spec"]["holderIdentity"] = json!("other_worker");
    let request = ApiRequest {
        verb: "update".into(),
        resource: "leases".into(),
        namespace: "kube-system".into(),
        name: CLAIM.into(),
        body: moved,
        ..Default::default()
    };
    fixture.fake.handle(request).unwrap();
    let mut other = map.clone();
    other.metadata.name = Some("b".into());
    let rejected = context::fenced(fence.clone(), maps.create(&PostParams::default(), &other)).await.unwrap_err();
    assert!(rejected.is_claim_lost() && !rejected.is_outcome_unknown());
    claim.report_fenced_write();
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

async fn shards_are_shared(fixture: Fixture) {
    let first = ShardLease::start(&fixture.client, sharded(), &fixture.tasks);
    if fixture.transport == Transport::Rest {
        // A foreign server knows no fences: one leads, over everything.
        timeout(TIMEOUT, first.entered("")).await.unwrap();
        assert_eq!((first.holdings().shards(), held(&first)), (1, vec![0]));
        return;
    }
    poll::holds("the first has all", || held(&first).len() == SHARDS as usize).await.unwrap();
    // Key counts determine the balance: one shard weighs as much as all others.
    first.report_key_counts((0..SHARDS).map(|shard| (shard, if shard == 2 { 500 } else { 100 })).collect());
    poll::holds("the keys are counted", || first.overview().workers.iter().any(|w| w.keys == 1000)).await.unwrap();
    let busy = first.entered("team-a").await;
    let tasks = Tasks::new(CancellationToken::new());
    // The number of shards was decided by the first.
    let second =
        ShardLease::start(&fixture.client, Settings::sharded("trireme-test", 99, "host").duration(DURATION), &tasks);
    poll::holds("they share", || held(&second) == [2]).await.unwrap();
    assert_eq!(second.holdings().shards(), SHARDS);
    drop(busy);
    // A graceful shutdown releases everything.
    tasks.shutdown().await;
    assert!(held(&second).is_empty());
    poll::holds("the first has all again", || held(&first).len() == SHARDS as usize).await.unwrap();
}

async fn the_overview_reports_holders(fixture: Fixture) {
    let claim = ShardLease::start(&fixture.client, sharded(), &fixture.tasks);
    timeout(TIMEOUT, claim.entered("team-a")).await.unwrap();
    let shown = || {
        let overview = serde_json::to_value(claim.overview()).unwrap();
        let shards = overview["shards"].as_array().unwrap().clone();
        let all = shards.len() == claim.holdings().shards() as usize;
        let is_reported = |shard: &serde_json::Value| shard["holder"] == claim.identity() && shard["since"].is_string();
        all && shards.iter().all(is_reported) && overview["workers"][0]["shards"] == shards.len()
    };
    poll::holds("the overview lists the holders", shown).await.unwrap();
}

async fn an_earlier_election_does_not_block_sharding(fixture: Fixture) {
    let (tasks, foreign) = (Tasks::new(CancellationToken::new()), connect(Transport::Rest, &fixture.fake).await);
    let before = ShardLease::start(&foreign, sharded(), &tasks);
    timeout(TIMEOUT, before.entered("")).await.unwrap();
    tasks.shutdown().await;
    // Its Lease has the name of the group's, and stays.
    let after = ShardLease::start(&fixture.client, sharded(), &fixture.tasks);
    let all = if fixture.transport == Transport::Rest { 1 } else { SHARDS };
    poll::holds("all of it is held", || held(&after).len() == all as usize).await.unwrap();
}

async fn a_cancelled_handover_starts_a_new_epoch(fixture: Fixture) {
    if fixture.transport == Transport::Rest {
        // There is only one shard over REST, so nothing moves.
        return;
    }
    let first = ShardLease::start(&fixture.client, sharded(), &fixture.tasks);
    poll::holds("the first has all", || held(&first).len() == SHARDS as usize).await.unwrap();
    let before = first.holdings();
    // Start an operation in every shard.
    let mut busy = Vec::new();
    for shard in 0..SHARDS {
        let namespace_in =
            (0..).map(|n| format!("team-{n}")).find(|namespace_in| before.shard_of(namespace_in) == shard).unwrap();
        busy.push(first.entered(&namespace_in).await);
    }
    let tasks = Tasks::new(CancellationToken::new());
    let second = ShardLease::start(&fixture.client, sharded(), &tasks);
    poll::holds("a handover has started", || held(&first).len() < SHARDS as usize).await.unwrap();
    let leaving = (0..SHARDS).find(|shard| first.holdings().epoch(*shard).is_none()).unwrap();
    tasks.shutdown().await;
    assert!(held(&second).is_empty());
    poll::holds("the first has all again", || held(&first).len() == SHARDS as usize).await.unwrap();
    // Without a new epoch, a controller would never reconcile the keys that it dropped.
    assert!(first.holdings().epoch(leaving) > before.epoch(leaving));
}

/// Patches a Lease, as a user might.
fn change(fixture: &Fixture, lease: &str, change: &Value) {
    let request = ApiRequest {
        verb: "patch".into(),
        resource: "leases".into(),
        namespace: "kube-system".into(),
        name: lease.into(),
        body: change.clone(),
        ..Default::default()
    };
    fixture.fake.handle(request).unwrap();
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

/// The name of the worker Lease of a worker that uses fences.
fn worker_lease(claim: &ShardLease) -> String {
    format!("trireme-worker-{}", claim.identity().rsplit_once('_').unwrap().1)
}

/// Whether the worker holds all `shards` shards, and every Lease agrees.
fn is_consistent(fixture: &Fixture, claim: &ShardLease, shards: u32) -> bool {
    let (leases, _) = fixture.fake.list("leases", "kube-system");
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

async fn edited_leases_are_rewritten(fixture: Fixture) {
    if fixture.transport == Transport::Rest {
        // There is one Lease, and its holder writes it all the time.
        return;
    }
    let claim = ShardLease::start(&fixture.client, sharded(), &fixture.tasks);
    poll::holds("all is held", || is_consistent(&fixture, &claim, SHARDS)).await.unwrap();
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
        // Another shard count changes the key ranges.
        ("trireme-test", shards("4")),
        ("trireme-test", shards("6")),
    ];
    for (lease, changed) in changes {
        change(&fixture, lease, &changed);
        let number = if changed == shards("4") { 4 } else { SHARDS };
        let what = format!("{lease} after {changed}");
        poll::holds(&what, || is_consistent(&fixture, &claim, number)).await.unwrap();
    }
}

async fn an_edited_single_lease_is_reacquired(fixture: Fixture) {
    let claim = ShardLease::start(&fixture.client, settings(), &fixture.tasks);
    for changed in [role("x"), group("x")] {
        let before = timeout(TIMEOUT, claim.entered("")).await.unwrap();
        change(&fixture, CLAIM, &changed);
        if fixture.transport == Transport::Grpc {
            timeout(TIMEOUT, before.lost()).await.unwrap();
            assert!(timeout(TIMEOUT, claim.entered("")).await.unwrap().epoch() > before.epoch());
        }
    }
}

async fn a_dead_worker_expires_despite_an_edited_holder(fixture: Fixture) {
    if fixture.transport == Transport::Rest {
        // Workers have no Leases there.
        return;
    }
    let client = connect(fixture.transport, &fixture.fake).await;
    let process = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let dead = {
        let _inside = process.enter();
        ShardLease::start(&client, sharded(), &fixture.tasks)
    };
    poll::holds("the first has all", || held(&dead).len() == SHARDS as usize).await.unwrap();
    process.shutdown_background();
    change(&fixture, &worker_lease(&dead), &holder("x"));
    let next = ShardLease::start(&fixture.client, sharded(), &fixture.tasks);
    poll::holds("the next has all", || is_consistent(&fixture, &next, SHARDS)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_election_yields_to_fenced_workers() {
    let fixture = Fixture::new(Transport::Rest).await;
    let elected = ShardLease::start(&fixture.client, sharded(), &fixture.tasks);
    let hold = timeout(TIMEOUT, elected.entered("")).await.unwrap();
    let tasks = Tasks::new(CancellationToken::new());
    let fenced = ShardLease::start(&connect(Transport::Grpc, &fixture.fake).await, sharded(), &tasks);
    timeout(TIMEOUT, hold.lost()).await.unwrap();
    poll::holds("the other has all shards", || held(&fenced).len() == SHARDS as usize).await.unwrap();
    assert!(held(&elected).is_empty());
    tasks.shutdown().await;
    timeout(TIMEOUT, elected.entered("")).await.unwrap();
}
