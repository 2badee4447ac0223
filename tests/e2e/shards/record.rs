//! The store's full history, read through its own watch API as the operator.

use std::time::Duration;

use anyhow::{Context as _, bail};
use serde_json::Value;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use trireme_proto::etcdserverpb::kv_client::KvClient;
use trireme_proto::etcdserverpb::watch_client::WatchClient;
use trireme_proto::etcdserverpb::watch_request::RequestUnion;
use trireme_proto::etcdserverpb::{RangeRequest, WatchCreateRequest, WatchRequest};
use trireme_proto::mvccpb::event::EventType;
use trireme_proto::store::v1::Fence;
use trireme_testkit::Cluster;

use crate::support::store_channel;

/// A version of a key.
#[derive(Debug, Clone)]
pub(super) struct Version {
    pub(super) revision: i64,
    /// `/registry/pods/default/web`.
    pub(super) key: String,
    /// `None` for a deletion.
    pub(super) object: Option<Value>,
    /// The fence that it was written with.
    pub(super) fence: Option<Fence>,
}

/// A recording in progress.
pub(super) struct Recording {
    channel: Channel,
    versions: tokio::task::JoinHandle<anyhow::Result<Vec<Version>>>,
    until: tokio::sync::watch::Sender<i64>,
}

impl Recording {
    /// Starts watching the store at the current revision.
    pub(super) async fn start(cluster: &Cluster) -> anyhow::Result<Self> {
        let channel = store_channel(cluster).await?;
        let (until, end) = tokio::sync::watch::channel(i64::MAX);
        let versions = tokio::spawn(watch_history(channel.clone(), end));
        Ok(Self { channel, versions, until })
    }

    /// Stops recording, and returns all versions up to now.
    pub(super) async fn finish(self) -> anyhow::Result<Vec<Version>> {
        let response =
            KvClient::new(self.channel).range(RangeRequest { key: "/".into(), ..RangeRequest::default() }).await?;
        self.until.send_replace(response.into_inner().header.context("no header")?.revision);
        tokio::time::timeout(Duration::from_secs(60), self.versions).await.context("the store's watch is stalled")??
    }
}

async fn watch_history(channel: Channel, mut end: tokio::sync::watch::Receiver<i64>) -> anyhow::Result<Vec<Version>> {
    let create = WatchCreateRequest {
        key: "/registry/".into(),
        range_end: "/registry0".into(),
        start_revision: 1,
        progress_notify: true,
        ..WatchCreateRequest::default()
    };
    let (requests, outgoing) = mpsc::channel(4);
    requests.send(WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }).await?;
    let mut client = WatchClient::new(channel).max_decoding_message_size(usize::MAX);
    let mut stream = client.watch(ReceiverStream::new(outgoing)).await?.into_inner();
    let (mut versions, mut reached) = (Vec::new(), 0);
    while reached < *end.borrow_and_update() {
        let response = tokio::select! {
            response = stream.message() => response?.context("the watch ended")?,
            _ = end.changed() => {
                // Otherwise no response would arrive once writes have stopped.
                let progress = RequestUnion::ProgressRequest(Default::default());
                requests.send(WatchRequest { request_union: Some(progress) }).await?;
                continue;
            }
        };
        if response.canceled {
            bail!("the watch was cancelled: {}", response.cancel_reason);
        }
        reached = reached.max(response.header.map_or(0, |header| header.revision));
        for event in response.events {
            let deleted = event.r#type() == EventType::Delete;
            let kv = event.kv.context("an event without a key")?;
            versions.push(Version {
                revision: kv.mod_revision,
                key: String::from_utf8(kv.key.into())?,
                // Encrypted values are not JSON, and are not needed.
                object: (!deleted).then(|| serde_json::from_slice(&kv.value).unwrap_or_default()),
                fence: kv.cause.and_then(|cause| cause.fence),
            });
        }
    }
    Ok(versions)
}
