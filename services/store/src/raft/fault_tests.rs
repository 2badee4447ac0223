//! One real member and a scripted peer: failed snapshot transfers, and reads after a leader restart.
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::StreamExt as _;
use openraft::storage::RaftLogStorage as _;
use tonic::service::Routes;
use tonic::{Request, Response, Status, Streaming};
use trireme_proto::etcdserverpb::LeaseGrantRequest;
use trireme_proto::raft::v1 as pb;
use trireme_proto::raft::v1::peer_server::{Peer, PeerServer};
use trireme_service::tasks::Tasks;
use trireme_service::{CancellationToken, tls};
use trireme_testkit::poll;

use super::network::Client;
use super::types::{SnapshotMeta, StoredMembership, Vote, log_id, meta_to_proto, new_membership, vote_to_proto};
use super::{Member, Node, PeerService, Settings};
use crate::mvcc::{State, write_snapshot};

const CLUSTER_ID: u64 = 7;
const SNAPSHOT_INDEX: u64 = 71;
/// Higher than any term that the member reaches by campaigning.
const SNAPSHOT_TERM: u64 = 1_000_000;
const ELECTION_TIMEOUT: Duration = Duration::from_millis(240);

/// Starts member 1 of two. Member 2 is at `peer`.
async fn start(dir: &Path, peer: Option<&str>) -> Node {
    let peer = Member { peer_urls: peer.into_iter().map(str::to_owned).collect(), ..Member::default() };
    let settings = Settings {
        data_dir: dir.into(),
        id: 1,
        cluster_id: CLUSTER_ID,
        local_member: Member::default(),
        members: [(1, Member::default()), (2, peer)].into(),
        is_initial_member: true,
        started_marker: None,
        heartbeat_interval: ELECTION_TIMEOUT / 5,
        election_timeout: ELECTION_TIMEOUT,
        snapshot_entries: 1000,
        tls: None,
    };
    Node::start(settings, &Tasks::new(CancellationToken::new())).await.unwrap()
}

async fn serve(routes: Routes) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let server = tonic::transport::Server::builder().add_routes(routes);
    tokio::spawn(server.serve_with_incoming(tls::incoming(listener, None)));
    url
}

async fn connect(node: &Node) -> Client {
    let url = serve(Routes::new(PeerService::server(node.clone()))).await;
    Client::new(tls::channel(&url, None, None).unwrap())
}

/// A complete snapshot from member 2.
fn snapshot() -> pb::SnapshotChunk {
    snapshot_from(Member::default())
}

fn snapshot_from(peer: Member) -> pb::SnapshotChunk {
    let nodes = BTreeMap::from([(1, Member::default()), (2, peer)]);
    let membership = new_membership(vec![BTreeSet::from([1, 2])], nodes);
    let meta = meta_to_proto(&SnapshotMeta {
        last_log_id: Some(log_id(SNAPSHOT_TERM, 2, SNAPSHOT_INDEX)),
        last_membership: StoredMembership::new(Some(log_id(0, 2, 0)), membership),
    });
    let mut data = Vec::new();
    write_snapshot(&State::default(), meta.clone(), CLUSTER_ID, &mut data).unwrap();
    let vote = vote_to_proto(&Vote::new_committed(SNAPSHOT_TERM, 2));
    pb::SnapshotChunk { cluster_id: CLUSTER_ID, vote: Some(vote), meta: Some(meta), data: data.into(), target: 1 }
}

async fn install(node: &Node, chunk: pb::SnapshotChunk) -> Result<(), Status> {
    connect(node).await.install_snapshot(tokio_stream::once(chunk)).await.map(drop)
}

#[tokio::test]
async fn a_member_restarts_after_an_interrupted_install() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), None).await;
    // The final rename fails, which leaves on disk what a kill just before it would.
    let obstacle = dir.path().join(format!("snap/{SNAPSHOT_INDEX:016x}-{SNAPSHOT_TERM:016x}.snap"));
    std::fs::create_dir(&obstacle).unwrap();
    install(&node, snapshot()).await.unwrap_err();
    node.stop().await;
    std::fs::remove_dir(obstacle).unwrap();

    let restarted = start(dir.path(), None).await;
    assert_eq!(node.0.log.clone().get_log_state().await.unwrap().last_purged_log_id, None);
    install(&restarted, snapshot()).await.unwrap();
    restarted.stop().await;
    assert_eq!(start(dir.path(), None).await.view().applied_index, SNAPSHOT_INDEX);
}

#[tokio::test]
async fn a_member_restarts_between_install_and_purge() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), None).await;
    node.initialize().await.unwrap();
    node.raft()
        .vote(openraft::raft::VoteRequest::new(Vote::new(SNAPSHOT_TERM, 2), Some(log_id(0, 2, 0))))
        .await
        .unwrap();
    node.stop().await;
    let file = dir.path().join(format!("snap/{SNAPSHOT_INDEX:016x}-{SNAPSHOT_TERM:016x}.snap"));
    std::fs::write(file, snapshot().data).unwrap();
    let node = start(dir.path(), None).await;
    assert_eq!((node.view().applied_index, node.0.log.last_index()), (SNAPSHOT_INDEX, SNAPSHOT_INDEX));
}

#[tokio::test]
async fn a_truncated_or_corrupt_transfer_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), None).await;
    let intact = snapshot().data;
    let mut corrupt = intact.to_vec();
    *corrupt.last_mut().unwrap() ^= 1;
    for data in [intact.slice(..intact.len() - 1), intact.slice(..intact.len() / 2), intact.slice(..0), corrupt.into()]
    {
        install(&node, pb::SnapshotChunk { data, ..snapshot() }).await.unwrap_err();
        assert_eq!((node.is_running(), node.0.log.last_index()), (true, 0));
    }
    install(&node, snapshot()).await.unwrap();
    assert_eq!(node.view().applied_index, SNAPSHOT_INDEX);
}

#[tokio::test]
async fn a_member_does_not_campaign_during_a_transfer() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), None).await;
    node.initialize().await.unwrap();
    let mut client = connect(&node).await;
    let (finish, rest) = tokio::sync::mpsc::channel(1);
    let chunks = tokio_stream::once(snapshot()).chain(tokio_stream::wrappers::ReceiverStream::new(rest));
    let transfer = tokio::spawn(async move { client.install_snapshot(chunks).await });
    poll::until_true("the transfer starts", || node.0.snapshot_lock.try_lock().is_err()).await.unwrap();
    let term = async || node.raft().with_raft_state(|state| state.vote_ref().leader_id.term).await.unwrap();
    let before = term().await;
    tokio::time::sleep(2 * ELECTION_TIMEOUT).await;
    assert_eq!(term().await, before);
    drop(finish);
    transfer.await.unwrap().unwrap();
    poll::until_true("elections resume", || node.cluster_status().term > SNAPSHOT_TERM).await.unwrap();
}

#[tokio::test]
async fn a_restarted_leader_reads_its_last_acknowledged_write() {
    let dir = tempfile::tempdir().unwrap();
    let stalled = Arc::new(AtomicBool::new(false));
    let peer = serve(Routes::new(PeerServer::new(Follower { stalled: stalled.clone() }))).await;
    let node = start(dir.path(), Some(&peer)).await;
    node.initialize().await.unwrap();
    poll::until_true("the cluster is bootstrapped", || !node.view().state.incarnation.is_empty()).await.unwrap();
    node.propose(pb::command::Op::LeaseGrant(LeaseGrantRequest { id: 5, ttl: 600 })).await.unwrap();
    let written = node.view().applied_index;
    let term = node.cluster_status().term;
    node.stop().await;

    stalled.store(true, Ordering::Relaxed);
    let node = start(dir.path(), Some(&peer)).await;
    poll::until_true("the member is elected", || node.cluster_status().is_leader).await.unwrap();
    let (index, new_term) = node.read_index_local().await.unwrap();
    assert!(new_term > term, "the leader resumed term {term}");
    assert!(index >= written, "read index {index} misses the acknowledged entry {written}");
    let resume = async {
        tokio::time::sleep(ELECTION_TIMEOUT).await;
        stalled.store(false, Ordering::Relaxed);
    };
    let (lease, ()) = tokio::join!(node.lease_ttl(5, true), resume);
    assert_eq!(lease.unwrap().map(|ttl| ttl.granted), Some(600));
}

#[tokio::test]
async fn a_leader_writes_again_after_a_snapshot_has_replaced_its_pending_entries() {
    let dir = tempfile::tempdir().unwrap();
    let stalled = Arc::new(AtomicBool::new(false));
    let peer = serve(Routes::new(PeerServer::new(Follower { stalled: stalled.clone() }))).await;
    let node = start(dir.path(), Some(&peer)).await;
    node.initialize().await.unwrap();
    poll::until_true("the cluster is bootstrapped", || !node.view().state.incarnation.is_empty()).await.unwrap();
    let grant = |id| pb::command::Op::LeaseGrant(LeaseGrantRequest { id, ttl: 600 });

    // As many entries as may be in flight.
    stalled.store(true, Ordering::Relaxed);
    for id in [1, 2] {
        let last_index = node.0.log.last_index();
        let proposer = node.clone();
        let op = grant(id);
        tokio::spawn(async move { proposer.propose(op).await });
        poll::until_true("the entry is in the log", || node.0.log.last_index() > last_index).await.unwrap();
    }

    install(&node, snapshot_from(Member { peer_urls: vec![peer], ..Member::default() })).await.unwrap();
    stalled.store(false, Ordering::Relaxed);
    let is_elected_again = || {
        let status = node.cluster_status();
        status.is_leader && status.term > SNAPSHOT_TERM
    };
    poll::until_true("the member is elected again", is_elected_again).await.unwrap();
    node.propose(grant(3)).await.unwrap();
}

/// Grants every vote and accepts every entry. While stalled, it only confirms leadership.
struct Follower {
    stalled: Arc<AtomicBool>,
}

type Reply<T> = Result<Response<T>, Status>;

#[tonic::async_trait]
impl Peer for Follower {
    async fn append_entries(&self, request: Request<pb::AppendEntriesRequest>) -> Reply<pb::AppendEntriesResponse> {
        let request = request.into_inner();
        if self.stalled.load(Ordering::Relaxed) && (request.prev_log_id.is_some() || !request.entries.is_empty()) {
            return Err(Status::unavailable("stalled"));
        }
        Ok(Response::new(pb::AppendEntriesResponse::default()))
    }

    async fn vote(&self, request: Request<pb::VoteRequest>) -> Reply<pb::VoteResponse> {
        Ok(Response::new(pb::VoteResponse { vote: request.into_inner().vote, vote_granted: true, last_log_id: None }))
    }

    async fn install_snapshot(&self, _: Request<Streaming<pb::SnapshotChunk>>) -> Reply<pb::SnapshotResponse> {
        Err(Status::unimplemented("not scripted"))
    }

    async fn read_index(&self, _: Request<pb::ReadIndexRequest>) -> Reply<pb::ReadIndexResponse> {
        Err(Status::unimplemented("not scripted"))
    }

    async fn renew(&self, _: Request<pb::RenewRequest>) -> Reply<pb::RenewResponse> {
        Err(Status::unimplemented("not scripted"))
    }

    async fn describe(&self, _: Request<pb::DescribeRequest>) -> Reply<pb::Node> {
        Err(Status::unimplemented("not scripted"))
    }

    async fn campaign(&self, _: Request<pb::CampaignRequest>) -> Reply<pb::CampaignResponse> {
        Err(Status::unimplemented("not scripted"))
    }

    async fn inspect(&self, _: Request<pb::InspectRequest>) -> Reply<pb::InspectResponse> {
        Err(Status::unimplemented("not scripted"))
    }

    async fn change_members(&self, _: Request<pb::ChangeMembersRequest>) -> Reply<pb::ChangeMembersResponse> {
        Err(Status::unimplemented("not scripted"))
    }
}
