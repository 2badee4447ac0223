//! Compacts old revisions by upstream's protocol, so that all API servers together compact once per interval.
//!
//! The version of `compact_rev_key` counts the rounds, and its value is the last compacted revision. The server that
//! increments it compacts to the revision of one interval ago. A round ends early after many writes, such as the
//! heartbeats of tens of thousands of nodes, whose history would otherwise fill the store's quota.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, sleep};
use trireme_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use trireme_proto::etcdserverpb::request_op::Request as Op;
use trireme_proto::etcdserverpb::response_op::Response as OpResponse;
use trireme_proto::etcdserverpb::{CompactionRequest, Compare, PutRequest, RangeRequest, RequestOp, TxnRequest};
use trireme_proto::store::v1::QUOTA_EXEMPT;

use super::Client;
use crate::error::Error;

/// Upstream's key.
pub(crate) const KEY: &str = "compact_rev_key";
const TIMEOUT: Duration = Duration::from_secs(30);
/// The number of revisions after which a round ends. The store retains those of two rounds.
const MAX_ROUND_REVISIONS: i64 = 500_000;
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Runs the compaction loop forever. `latest_revision` need not be exact.
pub(crate) async fn run(client: Client, interval: Duration, latest_revision: impl Fn() -> i64) {
    if interval.is_zero() {
        return;
    }
    let (mut version, mut revision) = (0, 0);
    loop {
        match compact_once(&client, version, revision).await {
            Ok((next_version, next_revision)) => (version, revision) = (next_version, next_revision),
            Err(error) => tracing::warn!(%error, "compaction failed; retrying in the next round"),
        }
        wait_for_round(interval, revision, &latest_revision).await;
    }
}

/// Waits until the round that began at `revision` ends.
async fn wait_for_round(interval: Duration, revision: i64, latest_revision: impl Fn() -> i64) {
    let many_writes = async {
        sleep(CHECK_INTERVAL).await;
        while latest_revision() - revision < MAX_ROUND_REVISIONS {
            sleep(CHECK_INTERVAL).await;
        }
    };
    let _ = tokio::time::timeout(interval, many_writes).await;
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

    #[tokio::test(start_paused = true)]
    async fn many_writes_end_a_round_early() {
        for (writes_per_second, expected_seconds) in [(1000, 300), (10_000, 50)] {
            let started = Instant::now();
            let latest_revision = || 7 + started.elapsed().as_secs().cast_signed() * writes_per_second;
            wait_for_round(Duration::from_secs(300), 7, latest_revision).await;
            assert_eq!(started.elapsed().as_secs(), expected_seconds);
        }
    }
}
