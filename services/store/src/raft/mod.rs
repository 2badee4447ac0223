//! Consensus. [`Node`] proposes commands, provides read indexes and exposes the state. No openraft type leaves this
//! module.
mod admission;
mod batching;
mod discovery;
mod execute;
mod forwarder;
mod frame;
mod init;
mod leadership;
mod leadership_transfer;
mod lease_ttl;
mod log;
mod machine;
mod membership;
mod network;
mod paced_file;
mod peer;
mod proposer;
mod reads;
mod replay;
mod rollback;
mod seed;
mod snapshot_receiver;
mod snapshot_store;
mod snapshots;
mod types;
mod wal;
mod writes;

#[cfg(test)]
mod fault_tests;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use openraft::metrics::RaftServerMetrics;
use openraft::{Config, Instant as _, ServerState, SnapshotPolicy};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tonic::Status;
use tonic::transport::Channel;
use trireme_proto::raft::v1 as pb;
use trireme_service::actor::Address;
use trireme_service::tasks::{self, OnPanic, Tasks};

pub(crate) use discovery::discover;
pub(crate) use forwarder::ForwardService;
pub(crate) use machine::{AppliedRevision, ChangeFeed, View};
pub(crate) use membership::{ClusterConfig, MemberChange};
pub(crate) use peer::PeerService;
pub(crate) use replay::replay;
#[cfg(test)]
pub(crate) use tests::single_member;
pub(crate) use types::Member;

use crate::data_dir::JOINING_FILE;
use crate::error::{Error, Result};
use crate::lease::Lessor;
use admission::Admission;
use log::Log;
use machine::StateMachine;
use network::{Client, Peers};
use types::{Raft, TypeConfig};

/// The request timeout (etcd's default).
const REQUEST_TIMEOUT: Duration = Duration::from_secs(7);
/// The timeout for a member to describe itself.
const DESCRIBE_TIMEOUT: Duration = Duration::from_millis(500);
/// How long to wait for responses from a replaced leader.
const OLD_LEADER_GRACE: Duration = Duration::from_millis(100);

/// A node's settings.
#[derive(Debug, Clone)]
pub(crate) struct Settings {
    /// Its data directory.
    pub(crate) data_dir: PathBuf,
    /// The member ID.
    pub(crate) id: u64,
    /// The cluster ID.
    pub(crate) cluster_id: u64,
    /// This member.
    pub(crate) local_member: Member,
    /// The members according to the flags, including this one.
    pub(crate) members: BTreeMap<u64, Member>,
    /// Whether `members` are the cluster's initial members, rather than those of a cluster that this one joined later.
    pub(crate) is_initial_member: bool,
    /// A file whose existence shows that the cluster has had data.
    pub(crate) started_marker: Option<PathBuf>,
    /// The leader's heartbeat interval.
    pub(crate) heartbeat_interval: Duration,
    /// The approximate election timeout.
    pub(crate) election_timeout: Duration,
    /// The maximum number of entries between snapshots.
    pub(crate) snapshot_entries: usize,
    /// The TLS configuration for connections to other members.
    pub(crate) tls: Option<Arc<rustls::ClientConfig>>,
}

/// This member of the cluster. Clones share it.
#[derive(Clone)]
pub(crate) struct Node(Arc<Inner>);

struct Inner {
    settings: Settings,
    raft: Raft,
    log: Log,
    feed: ChangeFeed,
    peers: Peers,
    proposals: batching::Queue,
    forwarded: batching::Queue,
    reads: mpsc::Sender<reads::ReadWaiter>,
    follower_reads: mpsc::Sender<reads::ReadWaiter>,
    proposal_seconds: metrics::Histogram,
    /// Set at startup; the lessor needs the node.
    lessor: OnceLock<Address<Lessor>>,
    admission: parking_lot::Mutex<Admission>,
    /// Held while a snapshot is received.
    snapshot_lock: tokio::sync::Mutex<()>,
    /// Held while the membership is changed.
    membership_lock: tokio::sync::Mutex<()>,
    /// Set by every message from a leader, and cleared by [`Node::wait_removed`].
    leader_contacted: AtomicBool,
    /// Set during a leadership transfer.
    transferring_leadership: AtomicBool,
}

/// The cluster's status as seen by this member.
#[derive(Debug, Clone, Default)]
pub(crate) struct ClusterStatus {
    /// The leader, if one is known.
    pub(crate) leader: Option<u64>,
    /// The term.
    pub(crate) term: u64,
    /// The last entry of this member's log.
    pub(crate) last_index: u64,
    /// Whether this member is the leader.
    pub(crate) is_leader: bool,
    /// On the leader, the time since a quorum last confirmed its leadership.
    pub(crate) since_quorum_ack: Option<Duration>,
    /// Whether this member does not vote, or its promotion is incomplete.
    pub(crate) is_learner: bool,
}

/// The number of election timeouts without a quorum after which a member counts as isolated. etcd ends the streams that
/// require a leader after as many.
pub(crate) const ISOLATION_TIMEOUTS: u32 = 3;

impl ClusterStatus {
    /// The leader, unless that is this member and a majority has stopped responding to it. etcd's leader steps down
    /// then, but openraft's keeps its role.
    pub(crate) fn confirmed_leader(&self, election_timeout: Duration) -> Option<u64> {
        let is_isolated = self.since_quorum_ack.is_some_and(|since| since > election_timeout * ISOLATION_TIMEOUTS);
        if self.is_leader && is_isolated { None } else { self.leader }
    }
}

impl Node {
    /// Opens the data directory, joins or bootstraps the cluster, and starts the node's tasks.
    pub(crate) async fn start(settings: Settings, tasks: &Tasks) -> Result<Self> {
        let dir = &settings.data_dir;
        let (log, (machine, feed)) = {
            let (wal, snap, cluster_id) = (dir.join("wal"), dir.join("snap"), settings.cluster_id);
            let (dir, members) = (dir.clone(), settings.members.clone());
            let open = move || {
                seed::install(&dir, cluster_id, &members)?;
                let (machine, feed) = StateMachine::open(&snap, cluster_id)?;
                let log = Log::open(&wal, machine.applied(), machine.damaged_snapshots(), machine.durable_index())?;
                for damaged in machine.damaged_snapshots() {
                    let (file, error) = (damaged.path.display(), &damaged.error);
                    tracing::warn!(%file, %error, "snapshot is corrupt; rebuilding it from the log");
                }
                let machine = machine.traced_until(log.last_index());
                Ok::<_, Error>((log, (machine, feed)))
            };
            tasks::blocking(open).await??
        };
        let was_leader = log.forget_leadership(settings.id);
        let peers = Peers::new(settings.cluster_id, settings.tls.clone(), log.last_index());
        let has_damaged_snapshot = !machine.damaged_snapshots().is_empty();
        let admission = if dir.join(JOINING_FILE).try_exists()? { Admission::Waiting } else { Admission::Admitted };
        let config = raft_config(&settings, admission == Admission::Admitted && !was_leader)?;
        let raft = Raft::new(settings.id, config, peers.clone(), log.clone(), machine).await;
        let raft = raft.map_err(Error::raft("failed to start Raft"))?;
        if has_damaged_snapshot {
            raft.trigger().snapshot().await.map_err(Error::raft("failed to replace the damaged snapshot"))?;
        }
        let (proposals, proposal_batches) = batching::queue();
        let (forwarded, forward_batches) = batching::queue();
        let (follower_reads, follower_reads_rx) = mpsc::channel(reads::QUEUE_CAPACITY);
        let (reads, reads_rx) = mpsc::channel(reads::QUEUE_CAPACITY);
        let node = Self(Arc::new(Inner {
            settings,
            raft,
            log,
            feed,
            peers,
            proposals,
            forwarded,
            reads,
            follower_reads,
            proposal_seconds: metrics::histogram!("trireme_store_proposal_seconds"),
            lessor: OnceLock::new(),
            admission: admission.into(),
            snapshot_lock: tokio::sync::Mutex::default(),
            membership_lock: tokio::sync::Mutex::default(),
            leader_contacted: AtomicBool::new(false),
            transferring_leadership: AtomicBool::new(false),
        }));
        node.0.lessor.get_or_init(|| Lessor::start(node.clone()));
        tasks.spawn_until_shutdown("proposer", OnPanic::Shutdown, proposer::run(node.raft().clone(), proposal_batches));
        tasks.spawn_until_shutdown("forwarder", OnPanic::Shutdown, node.clone().forward_writes(forward_batches));
        let (raft, follower) = (node.raft().clone(), node.clone());
        let rounds = reads::run(reads_rx, move || reads::confirm_leadership(raft.clone()));
        tasks.spawn_until_shutdown("read-index", OnPanic::Shutdown, rounds);
        let rounds = reads::run(follower_reads_rx, move || follower.clone().request_read_index());
        tasks.spawn_until_shutdown("follower-read-index", OnPanic::Shutdown, rounds);
        tasks.spawn_until_shutdown("admission", OnPanic::Shutdown, node.clone().admit_when_safe());
        if was_leader {
            tasks.spawn_until_shutdown("former-leader", OnPanic::Shutdown, node.clone().campaign_as_former_leader());
        }
        tasks.spawn_until_shutdown("rollback", OnPanic::Shutdown, node.clone().catch_up_reverted_members());
        tasks.spawn_until_shutdown("membership", OnPanic::Shutdown, node.clone().maintain_membership());
        tasks.spawn_until_shutdown("snapshots", OnPanic::Shutdown, node.clone().compact_log());
        tasks.spawn_until_shutdown("leadership", OnPanic::Log, node.clone().report_leader_changes());
        tasks.spawn_until_shutdown("founder", OnPanic::Shutdown, node.clone().propose_incarnation());
        Ok(node)
    }

    /// Shuts the node down.
    pub(crate) async fn stop(&self) {
        if let Some(lessor) = self.0.lessor.get() {
            lessor.stop();
        }
        if let Err(error) = self.raft().shutdown().await {
            tracing::warn!(%error, "failed to shut down Raft");
        }
    }

    /// This member's ID.
    pub(crate) fn id(&self) -> u64 {
        self.0.settings.id
    }

    /// The cluster ID.
    pub(crate) fn cluster_id(&self) -> u64 {
        self.0.settings.cluster_id
    }

    /// This member.
    pub(crate) fn local_member(&self) -> &Member {
        &self.0.settings.local_member
    }

    /// This member's latest view.
    pub(crate) fn view(&self) -> Arc<View> {
        self.0.feed.views.borrow().clone()
    }

    /// Returns after this member has applied a further entry, or its role has changed.
    pub(crate) fn next_change(&self) -> impl Future<Output = ()> + use<> {
        let mut views = self.0.feed.views.clone();
        views.mark_unchanged();
        let mut metrics = self.raft().server_metrics();
        let role = |m: &RaftServerMetrics<TypeConfig>| (m.vote, m.state, m.current_leader);
        let current_role = role(&metrics.borrow_watched());
        async move {
            tokio::select! {
                _ = views.changed() => {}
                _ = metrics.wait_until(|m| role(m) != current_role) => {}
            }
        }
    }

    /// The channels of views and applied revisions.
    pub(crate) fn feed(&self) -> &ChangeFeed {
        &self.0.feed
    }

    /// The approximate size in bytes of the log that no snapshot covers.
    pub(crate) fn log_bytes(&self) -> usize {
        self.0.log.bytes()
    }

    /// The index of the last entry known to be committed.
    pub(crate) fn commit_index(&self) -> u64 {
        self.0.log.commit_index()
    }

    /// The cluster's status.
    pub(crate) fn cluster_status(&self) -> ClusterStatus {
        let metrics = self.raft().metrics();
        let m = metrics.borrow_watched();
        let is_leader = m.state == ServerState::Leader && m.current_leader == Some(self.id());
        ClusterStatus {
            leader: m.current_leader,
            term: m.current_term,
            last_index: m.last_log_index.unwrap_or_default(),
            is_leader,
            since_quorum_ack: if is_leader && has_one_voter(&m.membership_config) {
                Some(Duration::ZERO)
            } else {
                m.last_quorum_acked.map(|time| time.into_inner().elapsed())
            },
            is_learner: !membership::is_established_voter(&m.membership_config, self.id()),
        }
    }

    /// Whether Raft is still running.
    pub(crate) fn is_running(&self) -> bool {
        self.raft().metrics().borrow_watched().running_state.is_ok()
    }

    /// Returns `member` with the name and client URLs that it reports now.
    pub(crate) async fn fetch_member_info(&self, id: u64, member: &Member) -> Result<Member> {
        let described = if id == self.id() {
            types::member_to_proto(id, self.local_member())
        } else {
            let mut client = self.0.peers.client(id, member)?;
            let request = client.describe(pb::DescribeRequest { cluster_id: self.cluster_id() });
            tokio::time::timeout(DESCRIBE_TIMEOUT, request).await.map_err(|_| Error::TimedOut)??.into_inner()
        };
        // A removed member may still listen at its successor's URL.
        if described.id != id {
            return Err(Error::MemberNotFound);
        }
        Ok(Member { name: described.name, client_urls: described.client_urls, ..member.clone() })
    }

    pub(super) fn raft(&self) -> &Raft {
        &self.0.raft
    }

    /// Returns the leader, waiting for one if necessary.
    async fn wait_for_leader(&self, deadline: Instant) -> Result<u64> {
        let mut metrics = self.raft().metrics();
        loop {
            // Every write comes here, so this does not copy the metrics, as `wait_until` would.
            {
                let current = metrics.borrow_and_update();
                if current.running_state.is_err() {
                    return Err(Error::Stopped);
                }
                if let Some(leader) = current.current_leader {
                    return Ok(leader);
                }
            }
            let changed = tokio::time::timeout_at(deadline, metrics.changed()).await.map_err(|_| Error::TimedOut)?;
            changed.map_err(|_| Error::Stopped)?;
        }
    }

    /// Waits for the leader's response until the deadline. A hung leader keeps its connections open, so only the next
    /// election reveals that no response will come: [`Error::LeaderChanged`].
    async fn await_response<T>(
        &self,
        leader: u64,
        deadline: Instant,
        response: impl Future<Output = Result<T, Status>>,
    ) -> Result<Result<T, Status>> {
        let mut metrics = self.raft().server_metrics();
        let replaced = async {
            let _ = metrics.wait_until(|m| m.current_leader != Some(leader)).await;
            // A leader that transferred leadership still responds.
            tokio::time::sleep(OLD_LEADER_GRACE).await;
        };
        tokio::select! {
            biased;
            response = response => Ok(response),
            () = replaced => Err(Error::LeaderChanged),
            () = tokio::time::sleep_until(deadline) => Err(Error::TimedOut),
        }
    }

    fn client(&self, id: u64) -> Option<Client> {
        self.channel(id).map(network::client)
    }

    fn channel(&self, id: u64) -> Option<Channel> {
        let membership = self.raft().metrics().borrow_watched().membership_config.clone();
        self.0.peers.channel(id, membership.membership().get_node(&id)?).ok()
    }

    /// Waits until Raft stops, and returns the reason.
    pub(crate) async fn wait_stopped(&self) -> String {
        // This channel closes when Raft stops. The metrics channel, which has the reason, changes on every write and
        // would wake this task each time.
        let _ = self.raft().server_metrics().wait_until(|_| false).await;
        let state = self.raft().metrics().borrow_watched().running_state.clone();
        state.err().map_or_else(|| "raft has stopped".to_owned(), |error| error.to_string())
    }
}

fn has_one_voter(membership: &types::StoredMembership) -> bool {
    membership.membership().get_joint_config().iter().all(|voters| voters.len() == 1)
}

fn raft_config(settings: &Settings, enable_elect: bool) -> Result<Arc<Config>> {
    let election_timeout = settings.election_timeout.as_millis() as u64;
    let config = Config {
        cluster_name: format!("{:x}", settings.cluster_id),
        heartbeat_interval: settings.heartbeat_interval.as_millis() as u64,
        // A follower first waits for the leader's lease to expire (the maximum), and then for its own random timeout.
        election_timeout_min: election_timeout / 4,
        election_timeout_max: election_timeout / 2,
        enable_elect,
        // `campaign_as_former_leader` decides when a restarted leader campaigns.
        enable_leader_restore: Some(false),
        install_snapshot_timeout: 120_000,
        max_payload_entries: 256,
        snapshot_policy: SnapshotPolicy::Never,
        // `compact_log` purges the log, since it knows the entries' sizes.
        max_in_snapshot_log_to_keep: u64::MAX,
        ..Config::default()
    };
    config.validate().map(Arc::new).map_err(|e| Error::Config(e.to_string()))
}
