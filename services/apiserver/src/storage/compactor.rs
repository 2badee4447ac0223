//! Compacts old revisions by upstream's protocol, so that all API servers together compact once per interval.
//!
//! The version of `compact_rev_key` counts the rounds, and its value is the last compacted revision. The server that
//! increments it compacts to the revision of one interval ago. A round ends early when the store grows so fast that
//! its history would otherwise fill the quota.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, sleep};
use trireme_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use trireme_proto::etcdserverpb::request_op::Request as Op;
use trireme_proto::etcdserverpb::response_op::Response as OpResponse;
use trireme_proto::etcdserverpb::{
    CompactionRequest, Compare, PutRequest, RangeRequest, RequestOp, StatusRequest, TxnRequest,
};
use trireme_proto::store::v1::QUOTA_EXEMPT;

use super::Client;
use super::client::Member;
use crate::error::Error;

/// Upstream's key.
pub(crate) const KEY: &str = "compact_rev_key";
const TIMEOUT: Duration = Duration::from_secs(30);
/// A round may fill one in this many parts of the free space. The store retains the history of two rounds.
const FREE_SPACE_PARTS: i64 = 4;
/// The length of the shortest round. An idle recorder needs the history of the last 11 s to continue without a gap.
const MIN_ROUND: Duration = Duration::from_secs(20);
/// The time between two checks of the store's size.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The size of the store's data and its quota, in bytes.
#[derive(Clone, Copy)]
struct Usage {
    size: i64,
    quota: i64,
}

/// Runs the compaction loop forever.
pub(crate) async fn run(client: Client, interval: Duration) {
    if interval.is_zero() {
        return;
    }
    let (mut version, mut revision) = (0, 0);
    loop {
        match compact_once(&client, version, revision).await {
            Ok((next_version, next_revision)) => (version, revision) = (next_version, next_revision),
            Err(error) => tracing::warn!(%error, "compaction failed; retrying in the next round"),
        }
        let _ = tokio::time::timeout(interval, wait_for_growth(|| read_usage(&client))).await;
    }
}

/// Waits until this round has filled its part of the free space. A full store has none.
async fn wait_for_growth<F: Future<Output = Option<Usage>>>(read_usage: impl Fn() -> F) {
    let started = Instant::now();
    // The store frees compacted versions gradually, so the size first falls.
    let mut smallest = i64::MAX;
    loop {
        if let Some(Usage { size, quota }) = read_usage().await {
            smallest = smallest.min(size);
            if started.elapsed() >= MIN_ROUND && size - smallest >= (quota - smallest) / FREE_SPACE_PARTS {
                return;
            }
        }
        sleep(CHECK_INTERVAL).await;
    }
}

/// `None` if the store does not respond or reports no quota, as etcd before 3.6 does.
async fn read_usage(client: &Client) -> Option<Usage> {
    let status = |mut member: Member| async move { member.maintenance.status(StatusRequest {}).await };
    let status = client.call(Instant::now() + TIMEOUT, status).await.ok()?.response;
    (status.db_size_quota > 0).then_some(Usage { size: status.db_size_in_use, quota: status.db_size_quota })
}

/// Returns the last compacted revision, as recorded in the key.
pub(crate) async fn compacted_revision(client: &Client, deadline: Instant) -> Result<i64, Error> {
    let (kv, _) = client.get(KEY, deadline).await?;
    Ok(kv.and_then(|kv| std::str::from_utf8(&kv.value).ok()?.parse().ok()).unwrap_or(0))
}

/// Runs one round: increments the key's version from `version`, and compacts to `revision` unless another server
/// already has. Returns the version and the store's revision for the next round.
async fn compact_once(client: &Client, version: i64, revision: i64) -> Result<(i64, i64), Error> {
    let request = TxnRequest {
        compare: vec![Compare {
            result: CompareResult::Equal.into(),
            target: CompareTarget::Version.into(),
            key: Bytes::from_static(KEY.as_bytes()),
            target_union: Some(TargetUnion::Version(version)),
            ..Compare::default()
        }],
        success: vec![RequestOp {
            request: Some(Op::RequestPut(PutRequest {
                key: Bytes::from_static(KEY.as_bytes()),
                value: revision.to_string().into(),
                ..PutRequest::default()
            })),
        }],
        failure: vec![RequestOp {
            request: Some(Op::RequestRange(RangeRequest {
                key: Bytes::from_static(KEY.as_bytes()),
                ..RangeRequest::default()
            })),
        }],
    };
    let txn_response = client.txn(&request, Some(QUOTA_EXEMPT), Instant::now() + TIMEOUT).await?.response;
    let store_revision = txn_response.header.as_ref().map_or(0, |header| header.revision);
    if !txn_response.succeeded {
        let current_version = txn_response.responses.first().and_then(|response| match &response.response {
            Some(OpResponse::ResponseRange(range)) => range.kvs.first().map(|kv| kv.version),
            _ => None,
        });
        return Ok((current_version.unwrap_or(0), store_revision));
    }
    if revision > 0 {
        let request = CompactionRequest { revision, ..CompactionRequest::default() };
        client.call(Instant::now() + TIMEOUT, |mut member| async move { member.kv.compact(request).await }).await?;
        tracing::info!(revision, "compacted");
    }
    Ok((version + 1, store_revision))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The length of a round in seconds, given the size at each second and a quota of 1,000.
    async fn round_seconds(size_at: impl Fn(i64) -> Option<i64>) -> u64 {
        let started = Instant::now();
        let usage = || size_at(started.elapsed().as_secs().cast_signed()).map(|size| Usage { size, quota: 1000 });
        let _ = tokio::time::timeout(Duration::from_secs(300), wait_for_growth(|| std::future::ready(usage()))).await;
        started.elapsed().as_secs()
    }

    #[tokio::test(start_paused = true)]
    async fn a_round_ends_when_it_has_filled_a_quarter_of_the_free_space() {
        assert_eq!(round_seconds(|second| Some(second * 5)).await, 50);
        assert_eq!(round_seconds(|second| Some(400 + second * 5)).await, 30);
        // The space that the last compaction frees counts as free.
        assert_eq!(round_seconds(|second| Some(if second == 0 { 900 } else { 150 + second * 5 })).await, 50);
    }

    #[tokio::test(start_paused = true)]
    async fn a_full_store_has_the_shortest_rounds() {
        assert_eq!(round_seconds(|_| Some(1001)).await, 20);
        assert_eq!(round_seconds(|second| Some(second * 100)).await, 20);
    }

    #[tokio::test(start_paused = true)]
    async fn a_store_that_hardly_grows_keeps_the_whole_interval() {
        assert_eq!(round_seconds(|second| Some(900 + second / 20)).await, 300);
        assert_eq!(round_seconds(|_| None).await, 300);
    }
}
