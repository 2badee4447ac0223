use tokio_util::sync::CancellationToken;

use super::acquire::Pool;
use super::*;
use crate::leases::ShardLease;
use crate::leases::balance::{Assignment, Shard};
use crate::leases::record::{Heartbeat, KeyCounts, Layout, RecordUpdate};

const DURATION: Duration = Duration::from_secs(10);

/// Records with one worker, whose shard writes fail.
struct FailingRecords;

impl RecordStore for FailingRecords {
    async fn list(&self) -> Result<GroupSnapshot, Error> {
        let workers = BTreeMap::from([("w_1".into(), Heartbeat { revision: 1, ..Heartbeat::default() })]);
        Ok(GroupSnapshot { shards: Some(2), workers, ..GroupSnapshot::default() })
    }

    async fn set_shard_count(&self, _: u32) -> Result<(), Error> {
        Ok(())
    }

    async fn renew(&self, _: &Arc<str>, _: i64, _: &Arc<KeyCounts>) -> Result<i64, Error> {
        Ok(1)
    }

    async fn delete_worker(&self, _: &Arc<str>, _: i64) -> Result<(), Error> {
        Ok(())
    }

    async fn assign(&self, _: &RecordUpdate) -> Result<i64, Error> {
        Err(Error::disconnected("injected failure"))
    }

    async fn delete(&self, _: LeaseId, _: i64) -> Result<(), Error> {
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn a_stuck_free_shard_is_logged() {
    let (settings, identity) = (Settings::sharded("test", 2, "").duration(DURATION), Arc::<str>::from("w_1"));
    let (_lease, shared) = ShardLease::new(&settings, identity.clone(), 2, &CancellationToken::new());
    let mut manager = LeaseManager::new(FailingRecords, &settings, identity, shared);
    let started = Instant::now();
    while started.elapsed() < DURATION * 2 {
        manager.sync_once().await;
        let logged = if started.elapsed() > DURATION { vec![0, 1] } else { vec![] };
        assert_eq!(
            manager.stuck_leases.iter().map(|id| id.shard).collect::<Vec<u32>>(),
            logged,
            "after {:?}",
            started.elapsed()
        );
        tokio::time::advance(manager.poll_interval()).await;
    }
}

#[tokio::test(start_paused = true)]
async fn rebalances_only_if_the_imbalance_persists() {
    let (settings, identity) = (Settings::sharded("test", 8, "").duration(DURATION), Arc::<str>::from("w_1"));
    let (_lease, shared) = ShardLease::new(&settings, identity.clone(), 8, &CancellationToken::new());
    let mut manager = LeaseManager::new(FailingRecords, &settings, identity.clone(), shared);
    (0..4).for_each(|shard| manager.begin_term(LeaseId::of_shard(shard), 1, Layout::Whole));
    // Each worker has four shards. Each of the first worker's has `first_keys` keys.
    let pool = |first_keys: u64| {
        let shard = |at: usize| Shard { holder: Some(at / 4), keys: if at < 4 { first_keys } else { 10 } };
        let assignment = Assignment { worker_health: vec![true; 2], shards: (0..8).map(shard).collect() };
        Pool { ids: (0..8).map(LeaseId::of_shard).collect(), workers: vec![identity.clone(), "w_2".into()], assignment }
    };
    for (keys, delay) in [(20, DURATION), (10, DURATION), (20, DURATION * 2)] {
        manager.rebalance(&pool(keys));
        assert!(manager.handover.is_none(), "the other worker's counts may be stale");
        tokio::time::advance(delay).await;
    }
    manager.rebalance(&pool(20));
    assert!(manager.handover.is_some());
}

#[test]
fn rounds_align_without_delaying_or_skipping_a_renewal() {
    let interval = Duration::from_secs(2);
    let latency = Duration::from_millis(3);
    for start in (0..2000).step_by(97) {
        let mut round = Duration::from_millis(start);
        for _ in 0..20 {
            let wait = super::aligning_interval(round, interval);
            assert!((interval * 9 / 10..=interval).contains(&wait));
            round += wait + latency;
        }
        assert_eq!(super::remainder(round, interval), latency);
    }
}
