//! A cluster that starts from a snapshot.
use trireme_proto::etcdserverpb as pb;
use trireme_store::backup::Seed;
use trireme_testkit::poll::{self, TIMEOUT};

use crate::cluster::assert_same_data;
use crate::support::Cluster;
use crate::watch::open_watch;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_cluster_has_the_keys_and_leases_but_no_history() {
    let original = Cluster::start(1, &[]).await;
    let client = original.client(0);
    client.leases().lease_grant(pb::LeaseGrantRequest { id: 7, ttl: 600 }).await.unwrap();
    client.kv().put(pb::PutRequest { key: "k/leased".into(), lease: 7, ..Default::default() }).await.unwrap();
    client.put("k/a", "old").await.unwrap();
    let revision = client.put("k/a", "new").await.unwrap();
    let keys = client.list("k/", false).await.unwrap().kvs;
    let snapshot = client.snapshot().await;
    assert_eq!(snapshot.len() % 512, 32, "etcdctl requires it");
    let lost = client.put("k/lost", "x").await.unwrap();

    let seed = Seed::read(&mut snapshot.as_slice(), 1000).unwrap();
    let mut restored = Cluster::new(3, &[]);
    // The third member has no seed, and gets the data from the leader.
    for i in 0..2 {
        seed.write(&restored.data_dir(i)).unwrap();
    }
    restored.restart(&[0, 1, 2]).await;
    assert_same_data(&restored, &[0, 1, 2]).await;
    restored.kill(0);
    restored.restart(&[0]).await;

    let client = restored.client(0);
    let list = client.list("k/", true).await.unwrap();
    assert_eq!((list.header.unwrap().revision, list.kvs), (revision + 1000, keys));
    let mut watch = open_watch(&client, "k/", lost + 1).await;
    assert!(watch.message().await.unwrap().unwrap().created);
    assert_eq!(watch.message().await.unwrap().unwrap().compact_revision, revision + 1000);

    let revoke = async || {
        let _ = client.leases().lease_revoke(pb::LeaseRevokeRequest { id: 7 }).await;
        matches!(client.get("k/leased").await, Ok(None)).then_some(())
    };
    poll::until_some("the lease's key is deleted", TIMEOUT, revoke).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_that_have_all_lost_their_data_start_no_empty_cluster_until_the_marker_is_deleted() {
    let directory = tempfile::tempdir().unwrap();
    let marker = directory.path().join("started");
    let mut cluster = Cluster::start(3, &[&format!("--started-marker={}", marker.display())]).await;
    poll::until_true("the marker exists", || marker.exists()).await.unwrap();
    (0..3).for_each(|member| cluster.kill(member));
    (0..3).for_each(|member| cluster.wipe(member));
    let earlier = cluster.log(0).matches("refusing").count();
    (0..3).for_each(|member| cluster.spawn(member));
    poll::until_true("the refusal", || cluster.log(0).matches("refusing").count() > earlier).await.unwrap();
    assert!((0..3).all(|member| cluster.data_dir(member).join("joining").exists()));
    std::fs::remove_file(&marker).unwrap();
    cluster.wait_ready(0).await;
}
