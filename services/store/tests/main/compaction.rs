//! Compaction of a history that is too long to be freed in one step.
use futures::{StreamExt as _, stream};
use trireme_proto::etcdserverpb::CompactionRequest;
use trireme_testkit::poll::{self, TIMEOUT};

use crate::support::{Client, Cluster};

const REVISIONS: usize = 6500;
const VALUE_BYTES: usize = 100;

/// Overwrites one key many times, and compacts all but its last version.
async fn write_and_compact(client: &Client, physical: bool) {
    let put = async |_| assert!(client.put("key", vec![b'x'; VALUE_BYTES]).await.unwrap() > 0);
    stream::iter(0..REVISIONS).for_each_concurrent(100, put).await;
    assert!(size(client).await > REVISIONS * VALUE_BYTES);
    let revision = client.status().await.unwrap().header.unwrap().revision;
    client.kv().compact(CompactionRequest { revision, physical }).await.unwrap();
}

async fn size(client: &Client) -> usize {
    client.status().await.unwrap().db_size_in_use.try_into().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_member_frees_the_history_without_further_writes() {
    let cluster = Cluster::start(3, &[]).await;
    write_and_compact(&cluster.client(cluster.leader().await), false).await;
    for member in 0..3 {
        let client = cluster.client(member);
        let is_freed = async || (size(&client).await < 100 * VALUE_BYTES).then_some(());
        poll::until_some("the history to be freed", TIMEOUT, is_freed).await.unwrap();
        assert_eq!(client.get("key").await.unwrap().unwrap().version, REVISIONS as i64);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_physical_compaction_returns_once_the_history_is_freed() {
    let cluster = Cluster::start(1, &[]).await;
    let client = cluster.client(0);
    write_and_compact(&client, true).await;
    assert!(size(&client).await < 100 * VALUE_BYTES);
}
