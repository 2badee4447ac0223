//! Members whose data directory is rolled back to an earlier copy.
use std::time::Duration;

use trireme_testkit::poll::{self, TIMEOUT};

use crate::cluster::assert_same_data;
use crate::support::Cluster;

/// Writes through a member, which has the write when this returns. An election may fail an attempt.
async fn put(cluster: &Cluster, i: usize, key: &str) {
    poll::until_some("a write", TIMEOUT, async || cluster.client(i).put(key, "x").await.ok()).await.unwrap();
}

/// Starts a cluster, and waits until its members write nothing more by themselves.
async fn start_idle(count: usize) -> Cluster {
    let cluster = Cluster::start(count, &[]).await;
    for i in 0..count {
        cluster.wait_until_published(i).await;
    }
    cluster
}

async fn assert_catches_up(cluster: &mut Cluster, i: usize, key: &str) {
    cluster.kill(i);
    cluster.roll_back(i);
    cluster.restart(&[i]).await;
    assert_eq!(cluster.client(i).list(key, true).await.unwrap().count, 1);
    assert_same_data(cluster, &Vec::from_iter(0..cluster.members.len())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_catches_up_from_the_log_or_from_a_snapshot() {
    let mut cluster = start_idle(3).await;
    let follower = (cluster.leader().await + 1) % 3;
    cluster.copy_data(follower);
    put(&cluster, follower, "forgotten").await;
    assert_catches_up(&mut cluster, follower, "forgotten").await;

    let follower = (cluster.leader().await + 1) % 3;
    cluster.copy_data(follower);
    let client = cluster.client(follower);
    let purge = async || {
        let revision = client.put("large", vec![b'x'; 1 << 20]).await.ok()?;
        client.compact(revision).await.ok()?;
        (0..3).all(|i| !cluster.first_wal_file(i).exists()).then_some(())
    };
    poll::until_some("every log is purged", TIMEOUT, purge).await.unwrap();
    assert_catches_up(&mut cluster, follower, "large").await;
    assert!(cluster.log(follower).contains("installed a snapshot"));
}

/// The leader has no successor, so it is elected again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_follower_of_two_members_catches_up() {
    let mut cluster = start_idle(2).await;
    let follower = 1 - cluster.leader().await;
    cluster.copy_data(follower);
    put(&cluster, follower, "forgotten").await;
    assert_catches_up(&mut cluster, follower, "forgotten").await;
}

/// The others still follow the term of the copy. If the leader resumed it, its next entry would get the ID of the
/// forgotten one, and they would acknowledge it without storing it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_former_leader_catches_up_and_overwrites_nothing() {
    let mut cluster = start_idle(3).await;
    let leader = cluster.leader().await;
    cluster.copy_data(leader);
    put(&cluster, leader, "k/forgotten").await;
    assert_same_data(&cluster, &[0, 1, 2]).await;
    for i in 0..3 {
        cluster.kill(i);
    }
    cluster.roll_back(leader);
    cluster.restart(&[leader, (leader + 1) % 3, (leader + 2) % 3]).await;
    put(&cluster, leader, "k/later").await;
    assert_eq!(cluster.client(leader).list("k/", true).await.unwrap().count, 2);
    assert_same_data(&cluster, &[0, 1, 2]).await;
}

/// After the rollback only the leader has the write, so the other two must not form a quorum.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_has_heard_from_the_leader_elects_no_one_without_the_forgotten_write() {
    let mut cluster = start_idle(3).await;
    let leader = cluster.leader().await;
    let [reverted, lagging] = [(leader + 1) % 3, (leader + 2) % 3];
    cluster.kill(lagging);
    cluster.copy_data(reverted);
    put(&cluster, reverted, "forgotten").await;
    cluster.kill(reverted);
    cluster.roll_back(reverted);
    cluster.spawn(reverted);
    let is_detected = || cluster.log(leader).contains("lost data that it had acknowledged");
    poll::until_true("the leader reaches the member", is_detected).await.unwrap();
    cluster.kill(leader);

    cluster.spawn(lagging);
    let client = cluster.client(lagging);
    poll::until_some("the member to serve", TIMEOUT, async || client.status().await.ok()).await.unwrap();
    // The read waits for several election timeouts.
    let read = tokio::time::timeout(Duration::from_secs(4), client.get("forgotten")).await;
    assert!(!matches!(read, Ok(Ok(_))), "a quorum formed without the write: {read:?}");

    cluster.restart(&[leader]).await;
    assert_same_data(&cluster, &[0, 1, 2]).await;
    assert_eq!(client.list("forgotten", true).await.unwrap().count, 1);
}
