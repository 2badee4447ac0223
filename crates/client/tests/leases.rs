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
    a_dead_worker_expires_despite_an_edited_lease,
);

const LEASE_NAME: &str = "trireme-test-0";
const DURATION: Duration = Duration::from_secs(3);

fn settings() -> Settings {
    Settings::single(LEASE_NAME, "host").duration(DURATION)
}

/// The holder and renewal time of each version of a Lease.
fn history(fixture: &Fixture, name: &str) -> Vec<(String, jiff::Timestamp)> {
    let (events, _) = fixture.fake.events_since(0, "leases").unwrap();
    events
        .iter()
        .filter(|event| event.object["metadata"]["name"] == name)
        .map(|event| {
            let spec = &event.object["spec"];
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
    let heartbeat_lease =
        if fixture.transport == Transport::Grpc { format!("trireme-worker-{id}") } else { LEASE_NAME.to_owned() };
    poll::until_true("the holder renews beyond the lease duration", || {
        let renewals = history(&fixture, &heartbeat_lease);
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
    let mut holders: Vec<String> = history(&fixture, LEASE_NAME).into_iter().map(|(holder, _)| holder).collect();
    holders.dedup();
    holders.retain(|holder| !holder.is_empty());
    assert_eq!(holders, [first.identity(), second.identity()]);
    second_tasks.shutdown().await;
}

async fn an_expired_holder_is_replaced(fixture: Fixture) {
    // Reads count as continuous although their latency varies.
    fixture.fake.get_delay.send_replace(DURATION / 12);
    check_takeover_after(fixture, DURATION).await;
}

async fn expiry_honors_the_holders_duration(fixture: Fixture) {
    check_takeover_after(fixture, DURATION + Duration::from_secs(2)).await;
}

/// A holder with this lease duration stops renewing.
async fn check_takeover_after(fixture: Fixture, duration: Duration) {
    // The first worker is disconnected permanently.
    let first_client = connect(fixture.transport, &fixture.fake).await;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let first = {
        let client = first_client.clone();
        let _entered = runtime.enter();
        ShardLease::start(&client, settings().duration(duration), &fixture.tasks)
    };
    let old = first.entered("").await.epoch();
    runtime.shutdown_background();
    let started = Instant::now();
    let second = ShardLease::start(&fixture.client, settings(), &fixture.tasks);
    let new = timeout(TIMEOUT, second.entered("")).await.unwrap().epoch();
    assert!(new > old);
    assert!(started.elapsed() >= duration, "taken over too early: {:?}", started.elapsed());
}

async fn a_former_holder_cannot_write(fixture: Fixture) {
    let shard_lease = ShardLease::start(&fixture.client, settings(), &fixture.tasks);
    let guard = shard_lease.entered("").await;
    let fence = guard.fence("test", "default/a");
    let maps = fixture.client.namespaced::<ConfigMap>("default");
    let map: ConfigMap = serde_json::from_value(json!({"metadata": {"name": "a"}})).unwrap();
    context::fenced(fence.clone(), maps.create(&PostParams::default(), &map)).await.unwrap();
    if fixture.transport == Transport::Rest {
        // Other API servers do not support fences.
        return;
    }
    // Another worker writes the record.
    let (leases, _) = fixture.fake.list("leases", "kube-system");
    let record = leases.into_iter().map(|(l, _)| l).find(|l| l["metadata"]["name"] == LEASE_NAME).unwrap();
    let mut moved = record.clone();
    moved["spec"]["holderIdentity"] = json!("other_worker");
    let request = ApiRequest {
        verb: "update".into(),
        resource: "leases".into(),
        namespace: "kube-system".into(),
        name: LEASE_NAME.into(),
        body: moved,
        ..Default::default()
    };
    fixture.fake.handle(request).unwrap();
    let mut other = map.clone();
    other.metadata.name = Some("b".into());
    let rejected = context::fenced(fence.clone(), maps.create(&PostParams::default(), &other)).await.unwrap_err();
    assert!(rejected.is_lease_lost() && !rejected.is_outcome_unknown());
    shard_lease.report_fenced_write();
    timeout(TIMEOUT, guard.lost()).await.unwrap();
    // The other worker has no Lease, so the shard is reacquired in a later epoch.
    let reacquired = timeout(TIMEOUT, shard_lease.entered("")).await.unwrap();
    assert!(reacquired.epoch() > fence.epoch);
}

const SHARDS: u32 = 6;

fn sharded_settings() -> Settings {
    Settings::sharded("trireme-test", SHARDS, "host").duration(DURATION)
}

fn held_shards(shard_lease: &ShardLease) -> Vec<u32> {
    shard_lease.holdings().iter().map(|(shard, _)| shard).collect()
}

async fn shards_are_shared(fixture: Fixture) {
    let first = ShardLease::start(&fixture.client, sharded_settings(), &fixture.tasks);
    if fixture.transport == Transport::Rest {
        // Other API servers do not support fences, so one leader holds everything.
        timeout(TIMEOUT, first.entered("")).await.unwrap();
        assert_eq!((first.holdings().shards(), held_shards(&first)), (1, vec![0]));
        return;
    }
    poll::until_true("the first worker holds all shards", || held_shards(&first).len() == SHARDS as usize)
        .await
        .unwrap();
    // Key counts determine the balance: one shard weighs as much as all others.
    first.report_key_counts((0..SHARDS).map(|shard| (shard, if shard == 2 { 500 } else { 100 })).collect());
    poll::until_true("the keys are counted", || first.overview().workers.iter().any(|w| w.keys == 1000)).await.unwrap();
    let guard = first.entered("team-a").await;
    let tasks = Tasks::new(CancellationToken::new());
    // The first worker fixed the number of shards.
    let second =
        ShardLease::start(&fixture.client, Settings::sharded("trireme-test", 99, "host").duration(DURATION), &tasks);
    poll::until_true("the second worker holds a shard", || held_shards(&second) == [2]).await.unwrap();
    assert_eq!(second.holdings().shards(), SHARDS);
    drop(guard);
    // A graceful shutdown releases everything.
    tasks.shutdown().await;
    assert!(held_shards(&second).is_empty());
    poll::until_true("the first worker holds all shards again", || held_shards(&first).len() == SHARDS as usize)
        .await
        .unwrap();
}

async fn the_overview_reports_holders(fixture: Fixture) {
    let shard_lease = ShardLease::start(&fixture.client, sharded_settings(), &fixture.tasks);
    timeout(TIMEOUT, shard_lease.entered("team-a")).await.unwrap();
    let is_reported_fully = || {
        let overview = serde_json::to_value(shard_lease.overview()).unwrap();
        let shards = overview["shards"].as_array().unwrap().clone();
        let is_complete = shards.len() == shard_lease.holdings().shards() as usize;
        let is_reported =
            |shard: &serde_json::Value| shard["holder"] == shard_lease.identity() && shard["since"].is_string();
        is_complete && shards.iter().all(is_reported) && overview["workers"][0]["shards"] == shards.len()
    };
    poll::until_true("the overview lists the holders", is_reported_fully).await.unwrap();
}

async fn an_earlier_election_does_not_block_sharding(fixture: Fixture) {
    let (tasks, rest_client) = (Tasks::new(CancellationToken::new()), connect(Transport::Rest, &fixture.fake).await);
    let before = ShardLease::start(&rest_client, sharded_settings(), &tasks);
    timeout(TIMEOUT, before.entered("")).await.unwrap();
    tasks.shutdown().await;
    // The election's Lease has the group's name, and is left behind.
    let after = ShardLease::start(&fixture.client, sharded_settings(), &fixture.tasks);
    let expected = if fixture.transport == Transport::Rest { 1 } else { SHARDS };
    poll::until_true("all shards are held", || held_shards(&after).len() == expected as usize).await.unwrap();
}

async fn a_cancelled_handover_starts_a_new_epoch(fixture: Fixture) {
    if fixture.transport == Transport::Rest {
        // There is only one shard over REST, so nothing moves.
        return;
    }
    let first = ShardLease::start(&fixture.client, sharded_settings(), &fixture.tasks);
    poll::until_true("the first worker holds all shards", || held_shards(&first).len() == SHARDS as usize)
        .await
        .unwrap();
    let before = first.holdings();
    // Start an operation in every shard.
    let mut guards = Vec::new();
    for shard in 0..SHARDS {
        let namespace =
            (0..).map(|n| format!("team-{n}")).find(|namespace| before.shard_of(namespace) == shard).unwrap();
        guards.push(first.entered(&namespace).await);
    }
    let tasks = Tasks::new(CancellationToken::new());
    let second = ShardLease::start(&fixture.client, sharded_settings(), &tasks);
    poll::until_true("a handover has started", || held_shards(&first).len() < SHARDS as usize).await.unwrap();
    let draining = (0..SHARDS).find(|shard| first.holdings().epoch(*shard).is_none()).unwrap();
    tasks.shutdown().await;
    assert!(held_shards(&second).is_empty());
    poll::until_true("the first worker holds all shards again", || held_shards(&first).len() == SHARDS as usize)
        .await
        .unwrap();
    // Without a new epoch, a controller would never reconcile the keys that it dropped.
    assert!(first.holdings().epoch(draining) > before.epoch(draining));
}

/// Patches a Lease, as a user might.
fn patch_lease(fixture: &Fixture, lease: &str, patch: &Value) {
    let request = ApiRequest {
        verb: "patch".into(),
        resource: "leases".into(),
        namespace: "kube-system".into(),
        name: lease.into(),
        body: patch.clone(),
        ..Default::default()
    };
    fixture.fake.handle(request).unwrap();
}

fn role_patch(value: &str) -> Value {
    json!({"metadata": {"labels": {"trireme.dev/lease": value}}})
}

fn group_patch(value: &str) -> Value {
    json!({"metadata": {"labels": {"trireme.dev/claims": value}}})
}

fn holder_patch(value: &str) -> Value {
    json!({"spec": {"holderIdentity": value}})
}

fn shard_count_patch(value: &str) -> Value {
    json!({"metadata": {"annotations": {"trireme.dev/shards": value}}})
}

/// The name of the worker Lease of a worker that uses fences.
fn worker_lease(shard_lease: &ShardLease) -> String {
    format!("trireme-worker-{}", shard_lease.identity().rsplit_once('_').unwrap().1)
}

/// Whether the worker holds all `shards` shards, and every Lease agrees.
fn is_consistent(fixture: &Fixture, shard_lease: &ShardLease, shards: u32) -> bool {
    let (leases, _) = fixture.fake.list("leases", "kube-system");
    let find = |name: &str, role: &str| {
        let labels = json!({"trireme.dev/claims": "trireme-test", "trireme.dev/lease": role});
        let mut leases = leases.iter().map(|(lease, _)| lease);
        leases.find(|lease| lease["metadata"]["name"] == name && lease["metadata"]["labels"] == labels)
    };
    let has_holder = |lease: &&Value| lease["spec"]["holderIdentity"] == shard_lease.identity();
    let holdings = shard_lease.holdings();
    let is_held = |shard: u32| {
        let keys = Range::for_shard(shard, shards).unwrap().to_string();
        find(&format!("trireme-test-{shard}"), "claim").filter(has_holder).is_some_and(|record| {
            record["metadata"]["annotations"][SELECTOR] == keys && holdings.epoch(shard) == Some(revision_of(record))
        })
    };
    let text = shards.to_string();
    let has_shard_count = |lease: &Value| lease["metadata"]["annotations"]["trireme.dev/shards"] == text;
    find("trireme-test", "shards").is_some_and(has_shard_count)
        && find(&worker_lease(shard_lease), "worker").filter(has_holder).is_some()
        && held_shards(shard_lease) == (0..shards).collect::<Vec<_>>()
        && (0..shards).all(is_held)
        && find(&format!("trireme-test-{shards}"), "claim").is_none()
}

async fn edited_leases_are_rewritten(fixture: Fixture) {
    if fixture.transport == Transport::Rest {
        // There is only one Lease, which its holder rewrites at every renewal.
        return;
    }
    let shard_lease = ShardLease::start(&fixture.client, sharded_settings(), &fixture.tasks);
    poll::until_true("all shards are held", || is_consistent(&fixture, &shard_lease, SHARDS)).await.unwrap();
    let worker = worker_lease(&shard_lease);
    let same_id = format!("x_{}", shard_lease.identity().rsplit_once('_').unwrap().1);
    let patches = [
        ("trireme-test-0", role_patch("x")),
        ("trireme-test-1", role_patch("shards")),
        ("trireme-test-2", role_patch("worker")),
        ("trireme-test-3", group_patch("x")),
        ("trireme-test-4", holder_patch(&same_id)),
        ("trireme-test-5", json!({"metadata": {"annotations": {SELECTOR: "x"}}})),
        ("trireme-test", role_patch("x")),
        ("trireme-test", shard_count_patch("0")),
        ("trireme-test", shard_count_patch("x")),
        ("trireme-test", shard_count_patch("4000000000")),
        (worker.as_str(), role_patch("x")),
        (worker.as_str(), group_patch("x")),
        (worker.as_str(), holder_patch("x")),
        // Another shard count changes the key ranges.
        ("trireme-test", shard_count_patch("4")),
        ("trireme-test", shard_count_patch("6")),
    ];
    for (lease, patch) in patches {
        patch_lease(&fixture, lease, &patch);
        let shard_count = if patch == shard_count_patch("4") { 4 } else { SHARDS };
        let description = format!("{lease} after {patch}");
        poll::until_true(&description, || is_consistent(&fixture, &shard_lease, shard_count)).await.unwrap();
    }
}

async fn an_edited_single_lease_is_reacquired(fixture: Fixture) {
    let shard_lease = ShardLease::start(&fixture.client, settings(), &fixture.tasks);
    for patch in [role_patch("x"), group_patch("x")] {
        let before = timeout(TIMEOUT, shard_lease.entered("")).await.unwrap();
        patch_lease(&fixture, LEASE_NAME, &patch);
        if fixture.transport == Transport::Grpc {
            timeout(TIMEOUT, before.lost()).await.unwrap();
            assert!(timeout(TIMEOUT, shard_lease.entered("")).await.unwrap().epoch() > before.epoch());
        }
    }
}

async fn a_dead_worker_expires_despite_an_edited_lease(fixture: Fixture) {
    if fixture.transport == Transport::Rest {
        // Workers have no Leases of their own over REST.
        return;
    }
    let client = connect(fixture.transport, &fixture.fake).await;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let dead = {
        let _entered = runtime.enter();
        ShardLease::start(&client, sharded_settings(), &fixture.tasks)
    };
    poll::until_true("the first worker holds all shards", || held_shards(&dead).len() == SHARDS as usize)
        .await
        .unwrap();
    runtime.shutdown_background();
    patch_lease(&fixture, &worker_lease(&dead), &holder_patch("x"));
    patch_lease(&fixture, &worker_lease(&dead), &group_patch("x"));
    let next = ShardLease::start(&fixture.client, sharded_settings(), &fixture.tasks);
    poll::until_true("the next worker holds all shards", || is_consistent(&fixture, &next, SHARDS)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_election_yields_to_fenced_workers() {
    let fixture = Fixture::new(Transport::Rest).await;
    let elected = ShardLease::start(&fixture.client, sharded_settings(), &fixture.tasks);
    let guard = timeout(TIMEOUT, elected.entered("")).await.unwrap();
    let tasks = Tasks::new(CancellationToken::new());
    let fenced = ShardLease::start(&connect(Transport::Grpc, &fixture.fake).await, sharded_settings(), &tasks);
    timeout(TIMEOUT, guard.lost()).await.unwrap();
    poll::until_true("the fenced worker holds all shards", || held_shards(&fenced).len() == SHARDS as usize)
        .await
        .unwrap();
    assert!(held_shards(&elected).is_empty());
    tasks.shutdown().await;
    timeout(TIMEOUT, elected.entered("")).await.unwrap();
}

/// The number of renewals of workers' Leases so far.
fn renewals(fixture: &Fixture) -> usize {
    let (events, _) = fixture.fake.events_since(0, "leases").unwrap();
    events.iter().filter(|event| event.object["metadata"]["labels"]["trireme.dev/lease"] == "worker").count()
}

#[tokio::test]
async fn a_steady_group_is_watched_and_listed_only_if_the_watch_stalls() {
    let fixture = Fixture::new(Transport::Grpc).await;
    let holder = ShardLease::start(&fixture.client, settings(), &fixture.tasks);
    let epoch = holder.entered("").await.epoch();
    let standby = ShardLease::start(&fixture.client, settings(), &fixture.tasks);
    let mut quiet_since = (fixture.fake.lists(), renewals(&fixture));
    poll::until_true("three renewals pass without a list", || {
        let now = (fixture.fake.lists(), renewals(&fixture));
        if now.0 != quiet_since.0 {
            quiet_since = now;
        }
        now.1 >= quiet_since.1 + 3
    })
    .await
    .unwrap();

    fixture.fake.pause_events("leases");
    let paused_at = renewals(&fixture);
    poll::until_true("the holder renews for longer than the lease duration", || renewals(&fixture) > paused_at + 7)
        .await
        .unwrap();
    assert_eq!(holder.holdings().epoch(0), Some(epoch));
    assert_eq!(standby.holdings().epoch(0), None);
}
