//! Membership changes, and members that lose their data.

use trireme_proto::etcdserverpb as pb;
use trireme_store::backup::Seed;
use trireme_testkit::poll::{self, TIMEOUT};

use crate::cluster::assert_same_data;
use crate::export::export;
use crate::history::Load;
use crate::support::{Client, Cluster, RpcResult};

const NOT_IN_SYNC: &str = "etcdserver: can only promote a learner member which is in sync with leader";

async fn add(client: &Client, url: String, is_learner: bool) -> RpcResult<u64> {
    let request = pb::MemberAddRequest { peer_ur_ls: vec![url], is_learner };
    Ok(client.members().member_add(request).await?.into_inner().member.unwrap().id)
}

async fn promote(client: &Client, id: u64) -> RpcResult<()> {
    client.members().member_promote(pb::MemberPromoteRequest { id }).await.map(drop)
}

async fn remove(client: &Client, id: u64) -> RpcResult<()> {
    client.members().member_remove(pb::MemberRemoveRequest { id }).await.map(drop)
}

async fn list(client: &Client) -> Vec<pb::Member> {
    let request = pb::MemberListRequest { linearizable: true };
    let list = async || client.members().member_list(request).await.ok();
    poll::until_some("the member list", TIMEOUT, list).await.unwrap().into_inner().members
}

async fn member_id(cluster: &Cluster, i: usize) -> u64 {
    cluster.client(i).status().await.unwrap().header.unwrap().member_id
}

/// Repeats a change until it is visible. On a busy machine an election or a slow health check can fail an attempt.
async fn retry_until_listed(client: &Client, attempt: impl AsyncFn(), is_done: impl Fn(&[pb::Member]) -> bool) {
    let step = async || {
        attempt().await;
        is_done(&list(client).await).then_some(())
    };
    poll::until_some("the membership change", TIMEOUT, step).await.unwrap();
}

/// Adds a member at member `i`'s peer URL, and returns its ID.
async fn add_member(cluster: &Cluster, client: &Client, i: usize, learner: bool) -> u64 {
    let url = cluster.peer_url(i);
    let find = |members: &[pb::Member]| members.iter().find(|m| m.peer_ur_ls == [url.clone()]).map(|m| m.id);
    retry_until_listed(client, async || drop(add(client, url.clone(), learner).await), |m| find(m).is_some()).await;
    find(&list(client).await).unwrap()
}

async fn remove_member(client: &Client, id: u64) {
    retry_until_listed(client, async || drop(remove(client, id).await), |m| m.iter().all(|m| m.id != id)).await;
}

async fn wait_until_voter(cluster: &Cluster, i: usize) {
    let voter_status = async || cluster.client(i).status().await.ok().filter(|status| !status.is_learner);
    poll::until_some("the member to become a voter", TIMEOUT, voter_status).await.unwrap();
}

/// An election may cause another error first, but no attempt may succeed.
async fn assert_rejected(attempt: impl AsyncFn() -> RpcResult<()>, expected: &str) {
    poll::until_some(expected, TIMEOUT, async || (error_message(attempt().await) == expected).then_some(()))
        .await
        .unwrap();
}

fn error_message<T: std::fmt::Debug>(result: RpcResult<T>) -> String {
    result.unwrap_err().message().to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_member_grows_to_three_under_load_and_is_then_removed() {
    let mut cluster = Cluster::start(1, &["--snapshot-count=20"]).await;
    let first = cluster.client(0);
    let initial_id = member_id(&cluster, 0).await;
    let not_enough = "etcdserver: re-configuration failed due to not enough started members";
    assert_eq!(error_message(remove(&first, initial_id).await), not_enough);
    assert_eq!(error_message(promote(&first, initial_id).await), "etcdserver: can only promote a learner member");
    assert_eq!(error_message(remove(&first, 1).await), "etcdserver: member not found");
    assert_eq!(error_message(add(&first, cluster.peer_url(0), false).await), "etcdserver: Peer URLs already exists");
    assert_eq!(
        error_message(add(&first, "host:2380".into(), false).await),
        "etcdserver: given member URLs are invalid"
    );

    // A voter that has not started yet does not endanger the quorum.
    let load = Load::start(vec![first.clone(), first.clone()]);
    cluster.configure_joiner();
    add_member(&cluster, &first, 1, false).await;
    load.wait_for_progress(50).await;
    cluster.restart(&[1]).await;
    wait_until_voter(&cluster, 1).await;

    // These requests go through the new member, which forwards them.
    let second = cluster.client(1);
    cluster.configure_joiner();
    let learner = add_member(&cluster, &second, 2, true).await;
    assert_rejected(async || promote(&second, learner).await, NOT_IN_SYNC).await;
    cluster.restart(&[2]).await;
    assert!(cluster.client(2).status().await.unwrap().is_learner);
    retry_until_listed(&second, async || drop(promote(&second, learner).await), |m| m.iter().all(|m| !m.is_learner))
        .await;
    load.wait_for_progress(50).await;
    load.stop().await.verify(&cluster.client(2)).await;
    assert_same_data(&cluster, &[0, 1, 2]).await;

    // The initial member is still the leader, so it transfers leadership first.
    remove_member(&second, initial_id).await;
    cluster.wait_for_exit(0).await;
    assert!(cluster.log(0).contains("the member has been permanently removed from the cluster"));
    let exported = export(&cluster.data_dir(0)).unwrap();
    assert!(Seed::read(&mut exported.as_slice(), 1).unwrap().revision() > 2, "a removed member keeps its data");
    cluster.kill(1);
    cluster.kill(2);
    cluster.restart(&[1, 2]).await;
    let mut names: Vec<_> = list(&second).await.into_iter().map(|member| member.name).collect();
    names.sort();
    assert_eq!(names, ["m1", "m2"]);
}

/// It has committed entries of its own by the time that the others reach it, and must not mix theirs in.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_copy_of_the_only_voter_stays_apart_from_the_later_members() {
    let mut cluster = Cluster::start(1, &[]).await;
    cluster.wait_until_published(0).await;
    cluster.copy_data(0);
    for i in 1..3 {
        cluster.configure_joiner();
        add_member(&cluster, &cluster.client(0), i, false).await;
        cluster.restart(&[i]).await;
        wait_until_voter(&cluster, i).await;
    }
    cluster.kill(0);
    cluster.roll_back(0);
    cluster.accept_changed_flags(0);
    let put = async |cluster: &Cluster, i, key: String| {
        poll::until_some("a write", TIMEOUT, async || cluster.client(i).put(&key, "x").await.ok()).await.unwrap()
    };
    put(&cluster, 1, "later/first".to_owned()).await;
    cluster.restart(&[0]).await;
    for n in 0..20 {
        put(&cluster, 0, format!("old/{n}")).await;
        put(&cluster, 1, format!("later/{n}")).await;
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    }
    let count = async |i, prefix| cluster.client(i).list(prefix, true).await.unwrap().count;
    assert_eq!([count(0, "old/").await, count(0, "later/").await], [20, 0]);
    assert_eq!([count(1, "old/").await, count(1, "later/").await], [0, 21]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_member_is_replaced_and_another_changes_its_url() {
    let mut cluster = Cluster::start(3, &[]).await;
    let client = cluster.client(0);
    let (healthy, dead) = (member_id(&cluster, 1).await, member_id(&cluster, 2).await);
    cluster.wait_until_published(2).await;
    cluster.kill(2);
    cluster.wipe(2);
    assert_rejected(async || remove(&client, healthy).await, "etcdserver: unhealthy cluster").await;

    remove_member(&client, dead).await;
    let replacement = add_member(&cluster, &client, 2, false).await;
    cluster.members[2].joins_existing = true;
    cluster.restart(&[2]).await;
    wait_until_voter(&cluster, 2).await;
    assert_eq!(member_id(&cluster, 2).await, replacement);

    cluster.kill(1);
    cluster.change_peer_port(1);
    let request = pb::MemberUpdateRequest { id: healthy, peer_ur_ls: vec![cluster.peer_url(1)] };
    let update = async || drop(client.members().member_update(request.clone()).await);
    retry_until_listed(&client, update, |members| members.iter().any(|m| m.peer_ur_ls == request.peer_ur_ls)).await;
    cluster.restart(&[1]).await;
    poll::until_some("a write", TIMEOUT, async || client.put("a", "1").await.ok()).await.unwrap();
    assert_same_data(&cluster, &[0, 1, 2]).await;
}

/// A write is on members 0 and 1 only. If 1 voted after losing it, it would elect 2 and the write would be lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wiped_member_does_not_vote_until_it_has_caught_up() {
    let mut cluster = Cluster::start(3, &[]).await;
    cluster.wait_until_published(1).await;
    cluster.kill(2);
    poll::until_some("a write", TIMEOUT, async || cluster.client(0).put("a", "1").await.ok()).await.unwrap();
    cluster.kill(0);
    cluster.kill(1);
    cluster.wipe(1);

    cluster.spawn(1);
    cluster.spawn(2);
    poll::until_true("the data loss is detected", || cluster.log(1).contains("has lost its data")).await.unwrap();
    poll::until_some("the member to serve", TIMEOUT, async || cluster.client(2).status().await.ok()).await.unwrap();
    // The member rejects the read only after it has waited several election timeouts for a quorum.
    let read = cluster.client(2).get("a").await;
    assert!(read.is_err(), "a quorum formed without the write: {read:?}");

    cluster.restart(&[0]).await;
    poll::until_true("the wiped member is admitted", || !cluster.data_dir(1).join("joining").exists()).await.unwrap();
    cluster.kill(0);
    let read = poll::until_some("a read", TIMEOUT, async || cluster.client(1).get("a").await.ok()).await.unwrap();
    assert_eq!(read.unwrap().value, "1");
}
