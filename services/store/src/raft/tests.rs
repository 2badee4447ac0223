//! Runs openraft's storage test suite, and provides a cluster for other unit tests.
use std::sync::Arc;
use std::time::Duration;

use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use prost::Message;
use trireme_proto::etcdserverpb::PutRequest;
use trireme_proto::raft::v1 as pb;
use trireme_service::CancellationToken;
use trireme_service::tasks::Tasks;
use trireme_testkit::poll;

use super::log::Log;
use super::machine::StateMachine;
use super::types::*;
use super::{Node, Settings};

/// Starts a cluster of one member without listeners, and waits until it is ready.
pub(crate) async fn single_member(dir: &std::path::Path) -> Node {
    let settings = Settings {
        data_dir: dir.into(),
        id: 5,
        cluster_id: 9,
        local_member: Member::default(),
        members: [(5, Member::default())].into(),
        is_initial_member: true,
        started_marker: None,
        heartbeat_interval: Duration::from_millis(100),
        election_timeout: Duration::from_secs(1),
        snapshot_entries: 50_000,
        tls: None,
    };
    let node = Node::start(settings, &Tasks::new(CancellationToken::new())).await.unwrap();
    node.initialize().await.unwrap();
    poll::until_true("the cluster is bootstrapped", || !node.view().state.incarnation.is_empty()).await.unwrap();
    node
}

struct Builder;

impl StoreBuilder<TypeConfig, Log, StateMachine, tempfile::TempDir> for Builder {
    async fn build(&self) -> Result<(tempfile::TempDir, Log, StateMachine), StorageError<TypeConfig>> {
        let dir = tempfile::tempdir().unwrap();
        // The suite purges without taking snapshots.
        let (_, durable) = tokio::sync::watch::channel(Some(u64::MAX));
        let log = Log::open(&dir.path().join("wal"), None, &[], durable).unwrap();
        let (machine, _) = StateMachine::open(&dir.path().join("snap"), 1).unwrap();
        Ok((dir, log, machine))
    }
}

#[tokio::test]
async fn passes_the_openraft_storage_suite() {
    Suite::test_all(Builder).await.unwrap();
}

fn entry(index: u64, key: &str) -> Entry {
    let put = PutRequest { key: key.to_owned().into(), value: vec![b'x'; 100].into(), ..Default::default() };
    let command = pb::Command { op: Some(pb::command::Op::Put(put)) }.encode_to_vec().into();
    let proposal = Proposal { traceparent: "".into(), command };
    let log_id = log_id(1, 1, index);
    Entry { log_id, payload: openraft::EntryPayload::Normal(Batch(Arc::new([proposal]))) }
}

#[tokio::test]
async fn the_state_machine_starts_from_its_snapshot() {
    use openraft::RaftSnapshotBuilder;
    use openraft::storage::RaftStateMachine;

    let dir = tempfile::tempdir().unwrap();
    let (mut machine, feed) = StateMachine::open(dir.path(), 1).unwrap();
    let entries = (1..=10).map(|i| Ok((entry(i, &format!("k{i}")), None)));
    machine.apply(futures::stream::iter(entries)).await.unwrap();
    let snapshot = machine.get_snapshot_builder().await.build_snapshot().await.unwrap();
    assert_eq!(snapshot.meta.last_log_id.map(|id| id.index), Some(10));
    let before = feed.views.borrow().state.hash(0).unwrap();

    let (mut reopened, feed) = StateMachine::open(dir.path(), 1).unwrap();
    assert_eq!(feed.views.borrow().state.hash(0).unwrap(), before);
    assert_eq!(reopened.applied_state().await.unwrap().0.map(|id| id.index), Some(10));
    // Another cluster's snapshot is rejected.
    assert!(StateMachine::open(dir.path(), 2).is_err());
}

#[tokio::test]
async fn evicted_entries_are_read_from_the_files() {
    use openraft::RaftLogReader;
    use openraft::storage::{RaftLogStorage, RaftLogStorageExt};

    let dir = tempfile::tempdir().unwrap();
    let (_, durable) = tokio::sync::watch::channel(Some(u64::MAX));
    let open = |snapshot| Log::open(dir.path(), snapshot, &[], durable.clone()).unwrap();
    // Forty entries of 1 MiB fill more than two files.
    let large = |term, index| {
        let proposal = Proposal { traceparent: "".into(), command: vec![(term + index) as u8; 1 << 20].into() };
        let log_id = log_id(term, 1, index);
        Entry { log_id, payload: openraft::EntryPayload::Normal(Batch(Arc::new([proposal]))) }
    };
    let mut log = open(None);
    for first in (0..20).step_by(4) {
        log.blocking_append((first..first + 4).map(|index| large(1, index)).collect::<Vec<_>>()).await.unwrap();
    }
    // A new leader replaces entries from the middle of a frame in an earlier file.
    log.truncate_after(Some(large(1, 13).log_id)).await.unwrap();
    for index in 14..34 {
        log.blocking_append([large(2, index)]).await.unwrap();
    }
    let expected: Vec<_> = (0..34).map(|index| large(if index < 14 { 1 } else { 2 }, index)).collect();
    for mut log in [log, open(None)] {
        let size = log.size_after(5);
        log.evict(30, 0);
        assert_eq!((log.size_after(5), log.last_index()), (size, 33));
        assert!(log.try_get_log_entries(..).await.unwrap() == expected);
        assert!(log.try_get_log_entries(13..=31).await.unwrap() == expected[13..=31]);
        assert!(log.limited_get_log_entries(30, 34).await.unwrap() == expected[30..31]);
    }

    let mut log = open(None);
    log.evict(33, 0);
    log.purge(expected[20].log_id).await.unwrap();
    assert!(log.try_get_log_entries(..).await.unwrap() == expected[21..]);
    assert_eq!(log.last_index(), 33);
    for file in std::fs::read_dir(dir.path()).unwrap() {
        std::fs::write(file.unwrap().path(), vec![0; 20 << 20]).unwrap();
    }
    assert!(log.try_get_log_entries(21..22).await.unwrap_err().to_string().contains("log is damaged"));
}
