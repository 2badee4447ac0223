//! The Raft client for the other members.
use std::collections::{BTreeSet, HashMap, HashSet};
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout};
use openraft::network::{Backoff, RPCOption};
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, VoteRequest, VoteResponse};
use openraft::{EntryPayload, RPCTypes, RaftNetworkFactory, RaftNetworkV2};
use parking_lot::Mutex;
use tokio::io::AsyncReadExt;
use tokio::sync::{Notify, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Response, Status};
use tracing::Instrument;
use trireme_proto::raft::v1 as pb;
use trireme_proto::raft::v1::append_entries_response::Outcome;
use trireme_proto::raft::v1::peer_client::PeerClient;

use super::rollback::KnownCommit;
use super::types::{
    Entry, LogId, Member, Snapshot, TypeConfig, Vote, entry_to_proto, log_id_from_proto, log_id_to_proto,
    meta_to_proto, vote_from_proto, vote_to_proto,
};
use crate::error::{Error, Result};

/// The maximum size of a peer message. Messages are split well below it.
pub(super) const MAX_PEER_MESSAGE_BYTES: usize = 64 << 20;
const SNAPSHOT_CHUNK_BYTES: usize = 1 << 20;
/// The timeout for appending entries on a member.
const APPEND_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for transferring and installing a snapshot.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(120);

pub(super) type Client = PeerClient<Channel>;

pub(super) fn client(channel: Channel) -> Client {
    PeerClient::new(channel)
        .max_decoding_message_size(MAX_PEER_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_PEER_MESSAGE_BYTES)
}

/// Whether a call failed before it was sent, because no connection was established.
pub(super) fn was_not_sent(status: &Status) -> bool {
    let mut source = std::error::Error::source(status);
    while let Some(error) = source {
        if let Some(io) = error.downcast_ref::<std::io::Error>()
            && io.kind() == std::io::ErrorKind::ConnectionRefused
        {
            return true;
        }
        source = error.source();
    }
    false
}

/// One connection to each other member, opened on demand and reopened when lost. Clones share them.
#[derive(Clone)]
pub(crate) struct Peers {
    cluster_id: u64,
    tls: Option<Arc<rustls::ClientConfig>>,
    channels: Arc<Mutex<HashMap<u64, (String, Channel)>>>,
    unreachable_members: Arc<Mutex<HashSet<u64>>>,
    /// Shared, because openraft has several clients for each member, and replaces them, but remembers their progress.
    progress: Arc<Mutex<HashMap<u64, Progress>>>,
    /// Notified whenever a member rejects an append because it has lost acknowledged entries.
    reversion: Arc<Notify>,
    pub(super) known_commit: KnownCommit,
    /// The last entry in the log at startup. Spans up to it have already been emitted.
    traced_until: u64,
}

/// The last entry that a member has acknowledged to this leader.
#[derive(Default)]
struct Progress {
    /// The leadership that the other fields apply to.
    vote: Option<Vote>,
    last: Option<LogId>,
    /// The member has since lost acknowledged entries.
    reverted: bool,
}

impl Peers {
    pub(crate) fn new(cluster_id: u64, tls: Option<Arc<rustls::ClientConfig>>, traced_until: u64) -> Self {
        Self {
            cluster_id,
            tls,
            channels: Arc::default(),
            unreachable_members: Arc::default(),
            progress: Arc::default(),
            reversion: Arc::default(),
            known_commit: KnownCommit::default(),
            traced_until,
        }
    }

    /// Waits until a member rejects an append because it has lost acknowledged entries.
    pub(super) async fn wait_for_reversion(&self) {
        self.reversion.notified().await;
    }

    /// The members that have lost entries which they acknowledged to this member in `term`.
    pub(super) fn reverted_members(&self, term: u64) -> BTreeSet<u64> {
        let by_member = self.progress.lock();
        let reverted =
            by_member.iter().filter(|(_, p)| p.reverted && p.vote.is_some_and(|vote| vote.leader_id.term == term));
        reverted.map(|(id, _)| *id).collect()
    }

    /// Logs once when a member becomes unreachable, and once when it recovers.
    fn record_reachability(&self, id: u64, member: &Member, result: Result<(), &Status>) {
        let mut unreachable_members = self.unreachable_members.lock();
        match result {
            Ok(()) if unreachable_members.remove(&id) => {
                tracing::info!(member = member.name, "a member is reachable again")
            }
            Err(status) if unreachable_members.insert(id) => {
                tracing::warn!(member = member.name, error = status.message(), "a member is unreachable");
            }
            _ => {}
        }
    }

    /// A client for a member.
    pub(super) fn client(&self, id: u64, member: &Member) -> Result<Client> {
        self.channel(id, member).map(client)
    }

    /// The connection to a member.
    pub(super) fn channel(&self, id: u64, member: &Member) -> Result<Channel> {
        let url = member.peer_urls.first().ok_or(Error::MemberBadUrls)?;
        let mut channels = self.channels.lock();
        if let Some((_, channel)) = channels.get(&id).filter(|(cached_url, _)| cached_url == url) {
            return Ok(channel.clone());
        }
        let channel = trireme_service::tls::channel(url, self.tls.clone(), None);
        let channel = channel.map_err(|e| Error::Config(e.to_string()))?;
        channels.insert(id, (url.clone(), channel.clone()));
        Ok(channel)
    }
}

impl RaftNetworkFactory<TypeConfig> for Peers {
    type Network = Peer;

    async fn new_client(&mut self, target: u64, node: &Member) -> Peer {
        Peer { target, member: node.clone(), peers: self.clone() }
    }
}

/// The Raft client for one member.
pub(crate) struct Peer {
    target: u64,
    member: Member,
    peers: Peers,
}

type RpcError = RPCError<TypeConfig>;
type Unreachable = openraft::errors::Unreachable<TypeConfig>;

fn rpc_error(status: &Status) -> RpcError {
    match status.code() {
        tonic::Code::Unavailable | tonic::Code::FailedPrecondition => Unreachable::new(status).into(),
        _ => NetworkError::new(status).into(),
    }
}

/// Waits for a response until the timeout. openraft itself waits for as long as a call lasts.
async fn respond_within<T>(
    timeout: Duration,
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, Status> {
    match tokio::time::timeout(timeout, call).await {
        Ok(response) => response.map(Response::into_inner),
        Err(_) => Err(Status::deadline_exceeded(format!("no response within {timeout:?}"))),
    }
}

impl Peer {
    fn client(&self) -> Result<Client, Unreachable> {
        self.peers.client(self.target, &self.member).map_err(|e| Unreachable::new(&e))
    }

    async fn send(&self, rpc: &AppendEntriesRequest<TypeConfig>) -> Result<pb::AppendEntriesResponse, RpcError> {
        let mut client = self.client()?;
        let span = replication_span(&self.member.name, &rpc.entries, self.peers.traced_until);
        let message = pb::AppendEntriesRequest {
            cluster_id: self.peers.cluster_id,
            vote: Some(vote_to_proto(&rpc.vote)),
            prev_log_id: rpc.prev_log_id.as_ref().map(log_id_to_proto),
            leader_commit: rpc.leader_commit.as_ref().map(log_id_to_proto),
            entries: rpc.entries.iter().map(entry_to_proto).collect(),
            target: self.target,
        };
        let response = respond_within(APPEND_TIMEOUT, client.append_entries(message)).instrument(span).await;
        self.peers.record_reachability(self.target, &self.member, response.as_ref().map(drop));
        response.map_err(|status| rpc_error(&status))
    }

    /// Reads or updates what the member has acknowledged to the leadership `vote`.
    fn with_progress<T>(&self, vote: Vote, access: impl FnOnce(&mut Progress) -> T) -> T {
        let vote = Some(vote);
        let mut by_member = self.peers.progress.lock();
        let progress = by_member.entry(self.target).or_default();
        if progress.vote < vote {
            *progress = Progress { vote, ..Progress::default() };
        }
        // A late response from an earlier leadership must not affect the current one.
        if progress.vote == vote { access(progress) } else { access(&mut Progress::default()) }
    }

    /// Handles a member that has lost entries it had acknowledged. openraft would stop the leader over this, so the
    /// member is reported as unreachable until [`super::rollback`] has started a new term.
    fn handle_log_reversion(&self, vote: Vote, missing: LogId) -> Unreachable {
        if !self.with_progress(vote, |progress| std::mem::replace(&mut progress.reverted, true)) {
            tracing::warn!(
                member = self.member.name,
                entry = missing.index,
                "a member lost data that it had acknowledged; it will catch up after the next election"
            );
        }
        self.peers.reversion.notify_one();
        Unreachable::from_string("the member lost data that it had acknowledged")
    }
}

fn replication_span(peer: &str, entries: &[Entry], traced_until: u64) -> tracing::Span {
    let proposals = entries.iter().filter(|e| e.log_id.index > traced_until).filter_map(|e| match &e.payload {
        EntryPayload::Normal(batch) => Some(batch.0.iter()),
        _ => None,
    });
    crate::trace::replicate_span(peer, proposals.flatten().map(|p| &p.traceparent))
}

impl RaftNetworkV2<TypeConfig> for Peer {
    type SnapshotData = tokio::fs::File;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RpcError> {
        // Heartbeats travel beside the entries, so a conflict says nothing about what is acknowledged meanwhile.
        let acknowledged = self.with_progress(rpc.vote, |progress| progress.last);
        let response = self.send(&rpc).await?;

        let matched = match response.outcome() {
            Outcome::Success => rpc.last_log_id(),
            Outcome::Partial => response.matching.map(log_id_from_proto),
            Outcome::HigherVote => {
                return Ok(Err(AppendError::HigherVote(vote_from_proto(response.vote.unwrap_or_default()))));
            }
            Outcome::Conflict => {
                let Some(missing) = rpc.prev_log_id else {
                    return Err(Unreachable::from_string("the member rejected the start of the log").into());
                };
                if Some(missing) <= acknowledged {
                    return Err(self.handle_log_reversion(rpc.vote, missing).into());
                }
                return Ok(Err(AppendError::Conflict { log_id: missing, hint: None }));
            }
        };
        self.with_progress(rpc.vote, |progress| progress.last = progress.last.max(matched));
        Ok(Ok(matched))
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        let mut client = self.client()?;
        let message = pb::VoteRequest {
            cluster_id: self.peers.cluster_id,
            vote: Some(vote_to_proto(&rpc.vote)),
            last_log_id: rpc.last_log_id.as_ref().map(log_id_to_proto),
            target: self.target,
        };
        let response = respond_within(option.hard_ttl(), client.vote(message)).await.map_err(|s| rpc_error(&s))?;
        Ok(VoteResponse {
            vote: vote_from_proto(response.vote.unwrap_or_default()),
            // The request is sent even if this member cannot win, because a voter with a longer log makes it back off.
            vote_granted: response.vote_granted && rpc.last_log_id >= self.peers.known_commit.get(),
            last_log_id: response.last_log_id.map(log_id_from_proto),
        })
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let mut client = self.client()?;
        let (chunks, stream) = mpsc::channel(4);
        let first = pb::SnapshotChunk {
            cluster_id: self.peers.cluster_id,
            vote: Some(vote_to_proto(&vote)),
            meta: Some(meta_to_proto(&snapshot.meta)),
            target: self.target,
            ..Default::default()
        };
        let last = snapshot.meta.last_log_id;
        let mut file = snapshot.snapshot;
        let reading = async move {
            let mut chunk = first;
            loop {
                let mut data = Vec::with_capacity(SNAPSHOT_CHUNK_BYTES);
                let read = (&mut file).take(SNAPSHOT_CHUNK_BYTES as u64).read_to_end(&mut data).await?;
                if read == 0 && chunk.meta.is_none() {
                    return Ok(());
                }
                chunk.data = data.into();
                if chunks.send(std::mem::take(&mut chunk)).await.is_err() {
                    return Ok(());
                }
            }
        };
        let sending = async {
            let (response, read) = tokio::join!(client.install_snapshot(ReceiverStream::new(stream)), reading);
            read.map_err(|e: std::io::Error| NetworkError::new(&e))?;
            // openraft backs off only from an unreachable member.
            let response = response.map_err(|s| Unreachable::new(&s))?.into_inner();
            let member_vote = vote_from_proto(response.vote.unwrap_or_default());
            if member_vote == vote {
                self.with_progress(vote, |progress| progress.last = progress.last.max(last));
            }
            Ok::<_, StreamingError<TypeConfig>>(SnapshotResponse::new(member_vote))
        };
        tokio::select! {
            result = tokio::time::timeout(SNAPSHOT_TIMEOUT, sending) => match result {
                Ok(result) => result,
                Err(_) => Err(StreamingError::Timeout(Timeout {
                    action: RPCTypes::InstallSnapshot, id: 0, target: self.target, timeout: SNAPSHOT_TIMEOUT,
                })),
            },
            closed = cancel => Err(StreamingError::Closed(closed)),
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(Duration::from_millis(100))))
    }
}
