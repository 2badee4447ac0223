//! The Raft client for the other members.
use std::collections::{BTreeSet, HashMap, HashSet};
use std::future::Future;
use std::sync::Arc;

use openraft::error::{
    Fatal, NetworkError, RPCError, RaftError, ReplicationClosed, StreamingError, Timeout, Unreachable,
};
use openraft::network::{Backoff, RPCOption};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse, SnapshotResponse,
    VoteRequest, VoteResponse,
};
use openraft::{AnyError, EntryPayload, RPCTypes, RaftNetwork, RaftNetworkFactory, Snapshot};
use parking_lot::Mutex;
use tokio::io::AsyncReadExt;
use tokio::sync::{Notify, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Request, Status};
use tracing::Instrument;
use trireme_proto::raft::v1 as pb;
use trireme_proto::raft::v1::append_entries_response::Outcome;
use trireme_proto::raft::v1::peer_client::PeerClient;

use super::rollback::KnownCommit;
use super::types::{
    Entry, LogId, Member, TypeConfig, Vote, entry_to_proto, log_id_from_proto, log_id_to_proto, meta_to_proto,
    vote_from_proto, vote_to_proto,
};
use crate::error::{Error, Result};

/// The maximum size of a peer message. Messages are split well below it.
pub(super) const MAX_PEER_MESSAGE_BYTES: usize = 64 << 20;
const SNAPSHOT_CHUNK_BYTES: usize = 1 << 20;
/// The timeout for appending entries on a member.
const APPEND_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(5);
/// The timeout for transferring and installing a snapshot.
const SNAPSHOT_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(120);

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
    /// Shared, because openraft replaces its clients at every membership change but remembers their progress.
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
    vote: Vote,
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
        let reverted = by_member.iter().filter(|(_, p)| p.reverted && p.vote.leader_id.term == term);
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
        Peer { target, member: node.clone(), peers: self.clone(), in_flight: None }
    }
}

/// The Raft client for one member.
pub(crate) struct Peer {
    target: u64,
    member: Member,
    peers: Peers,
    in_flight: Option<InFlight>,
}

/// An append in flight. openraft times out after one heartbeat interval and retries. The request continues regardless,
/// so that a large message can reach a slow member at all.
struct InFlight {
    vote: Vote,
    prev: Option<LogId>,
    last: Option<LogId>,
    response: tokio::task::JoinHandle<Result<tonic::Response<pb::AppendEntriesResponse>, Status>>,
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.response.abort();
    }
}

type RpcError<E = RaftError<u64>> = RPCError<u64, Member, E>;

fn unreachable(error: &Error) -> Unreachable {
    Unreachable::from(AnyError::new(error))
}

fn rpc_error<E: std::error::Error>(status: &Status) -> RpcError<E> {
    match status.code() {
        tonic::Code::Unavailable | tonic::Code::FailedPrecondition => Unreachable::new(status).into(),
        _ => NetworkError::new(status).into(),
    }
}

impl Peer {
    fn client(&self) -> Result<Client, Unreachable> {
        self.peers.client(self.target, &self.member).map_err(|e| unreachable(&e))
    }

    fn send(&self, rpc: &AppendEntriesRequest<TypeConfig>, last: Option<LogId>) -> Result<InFlight, Unreachable> {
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
        let mut request = Request::new(message);
        request.set_timeout(APPEND_TIMEOUT);
        let response = tokio::spawn(async move { client.append_entries(request).await }.instrument(span));
        Ok(InFlight { vote: rpc.vote, prev: rpc.prev_log_id, last, response })
    }

    /// Reads or updates what the member has acknowledged to the leadership `vote`.
    fn with_progress<T>(&self, vote: Vote, access: impl FnOnce(&mut Progress) -> T) -> T {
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
    fn handle_log_reversion(&self, vote: Vote, missing: Option<LogId>) -> Unreachable {
        if !self.with_progress(vote, |progress| std::mem::replace(&mut progress.reverted, true)) {
            tracing::warn!(
                member = self.member.name,
                entry = missing.map(|id| id.index),
                "a member lost data that it had acknowledged; it will catch up after the next election"
            );
        }
        self.peers.reversion.notify_one();
        unreachable(&Error::Corrupt("the member lost data that it had acknowledged".into()))
    }

    fn request<T>(message: T, option: &RPCOption) -> Request<T> {
        let mut request = Request::new(message);
        request.set_timeout(option.hard_ttl());
        request
    }
}

fn replication_span(peer: &str, entries: &[Entry], traced_until: u64) -> tracing::Span {
    let proposals = entries.iter().filter(|e| e.log_id.index > traced_until).filter_map(|e| match &e.payload {
        EntryPayload::Normal(batch) => Some(batch.0.iter()),
        _ => None,
    });
    crate::trace::replicate_span(peer, proposals.flatten().map(|p| &p.traceparent))
}

impl RaftNetwork<TypeConfig> for Peer {
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<AppendEntriesResponse<u64>, RpcError> {
        let last = rpc.entries.last().map(|e| e.log_id).or(rpc.prev_log_id);
        // Reuse a request for the same entries or a prefix of them, but never a plain heartbeat in place of entries.
        let is_prefix = |sent: &InFlight| sent.last == last || (sent.last > sent.prev && sent.last < last);
        let is_reusable = |sent: &InFlight| sent.vote == rpc.vote && sent.prev == rpc.prev_log_id && is_prefix(sent);
        if !self.in_flight.as_ref().is_some_and(is_reusable) {
            self.in_flight = Some(self.send(&rpc, last)?);
        }
        let Some(sent) = &mut self.in_flight else { return Err(unreachable(&Error::Stopped).into()) };
        let (sent_prev, sent_last, response) = (sent.prev, sent.last, (&mut sent.response).await);
        self.in_flight = None;
        let response = response.unwrap_or_else(|e| Err(Status::unavailable(e.to_string())));
        self.peers.record_reachability(self.target, &self.member, response.as_ref().map(drop));
        let response = response.map_err(|s| rpc_error(&s))?.into_inner();
        let outcome = response.outcome();
        if outcome == Outcome::Conflict && sent_prev <= self.with_progress(rpc.vote, |progress| progress.last) {
            return Err(self.handle_log_reversion(rpc.vote, sent_prev).into());
        }
        let matched = match outcome {
            Outcome::Success => sent_last,
            Outcome::Partial => response.matching.map(log_id_from_proto),
            _ => None,
        };
        self.with_progress(rpc.vote, |progress| progress.last = progress.last.max(matched));
        // The request in flight may have carried fewer entries than are requested now.
        if outcome == Outcome::Success && sent_last != last {
            return Ok(AppendEntriesResponse::PartialSuccess(sent_last));
        }
        Ok(match outcome {
            Outcome::Success => AppendEntriesResponse::Success,
            Outcome::Partial => AppendEntriesResponse::PartialSuccess(response.matching.map(log_id_from_proto)),
            Outcome::Conflict => AppendEntriesResponse::Conflict,
            Outcome::HigherVote => {
                AppendEntriesResponse::HigherVote(vote_from_proto(response.vote.unwrap_or_default()))
            }
        })
    }

    async fn install_snapshot(
        &mut self,
        _rpc: InstallSnapshotRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<InstallSnapshotResponse<u64>, RpcError<RaftError<u64, openraft::error::InstallSnapshotError>>> {
        // Snapshots are sent in one piece, by `full_snapshot`.
        Err(unreachable(&Error::Unsupported("snapshots are sent as one stream")).into())
    }

    async fn vote(&mut self, rpc: VoteRequest<u64>, option: RPCOption) -> Result<VoteResponse<u64>, RpcError> {
        let mut client = self.client()?;
        let message = pb::VoteRequest {
            cluster_id: self.peers.cluster_id,
            vote: Some(vote_to_proto(&rpc.vote)),
            last_log_id: rpc.last_log_id.as_ref().map(log_id_to_proto),
            target: self.target,
        };
        let response = client.vote(Self::request(message, &option)).await.map_err(|s| rpc_error(&s))?.into_inner();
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
        snapshot: Snapshot<TypeConfig>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<u64>, StreamingError<TypeConfig, Fatal<u64>>> {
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
        let mut file = *snapshot.snapshot;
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
            Ok::<_, StreamingError<TypeConfig, Fatal<u64>>>(SnapshotResponse::new(member_vote))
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

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(std::time::Duration::from_millis(100)))
    }
}
