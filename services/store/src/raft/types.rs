//! openraft's type configuration, and its wire and disk encodings.
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use openraft::type_config::alias;
use openraft::{EntryPayload, Membership};
use trireme_proto::raft::v1 as pb;

use super::machine::StateMachine;
use crate::error::{Error, Result};

openraft::declare_raft_types!(
    /// The store's openraft types.
    pub(crate) TypeConfig:
        D = Batch,
        R = Outcomes,
        NodeId = u64,
        Node = Member,
);

pub(crate) type LeaderId = alias::LeaderIdOf<TypeConfig>;
pub(crate) type LogId = alias::LogIdOf<TypeConfig>;
pub(crate) type Vote = alias::VoteOf<TypeConfig>;
pub(crate) type Entry = alias::EntryOf<TypeConfig>;
pub(crate) type Snapshot = alias::SnapshotOf<TypeConfig, tokio::fs::File>;
pub(crate) type SnapshotMeta = alias::SnapshotMetaOf<TypeConfig>;
pub(crate) type StoredMembership = alias::StoredMembershipOf<TypeConfig>;
pub(crate) type Raft = openraft::Raft<TypeConfig, StateMachine>;

/// The ID of the entry that the member `leader` wrote at `index` in `term`.
pub(crate) fn log_id(term: u64, leader: u64, index: u64) -> LogId {
    LogId::new(LeaderId { term, node_id: leader }, index)
}

/// A cluster member, as recorded in the Raft membership.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Member {
    /// Its `--name`.
    pub(crate) name: String,
    /// Its peer URLs.
    pub(crate) peer_urls: Vec<String>,
    /// Its client URLs. The leader records them once the member has acknowledged an entry.
    pub(crate) client_urls: Vec<String>,
    /// Whether it was added as a voter. Raft treats it as a learner until it has caught up.
    pub(crate) pending_voter: bool,
}

impl Member {
    /// Whether it has ever taken part in the cluster.
    pub(crate) fn has_started(&self) -> bool {
        !self.client_urls.is_empty()
    }
}

/// A proposed command.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Proposal {
    /// The trace context of the proposing span; empty if the write is not traced.
    pub(crate) traceparent: Arc<str>,
    /// An encoded `Command`.
    pub(crate) command: Bytes,
}

/// Commands that are written to the log together.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Batch(pub(crate) Arc<[Proposal]>);

/// Shows no command, because commands contain Secrets.
impl fmt::Display for Batch {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} commands", self.0.len())
    }
}

/// The results of applying a batch, one per command. They never leave the process.
#[derive(Debug, Default)]
pub(crate) struct Outcomes {
    pub(crate) results: Vec<Result<pb::Reply>>,
}

// === conversions ===

pub(crate) fn log_id_to_proto(id: &LogId) -> pb::LogId {
    let leader = pb::Leader { term: id.leader_id.term, node_id: id.leader_id.node_id };
    pb::LogId { leader: Some(leader), index: id.index }
}

pub(crate) fn log_id_from_proto(id: pb::LogId) -> LogId {
    let leader = id.leader.unwrap_or_default();
    log_id(leader.term, leader.node_id, id.index)
}

pub(crate) fn vote_to_proto(vote: &Vote) -> pb::Vote {
    let leader = pb::Leader { term: vote.leader_id.term, node_id: vote.leader_id.node_id };
    pb::Vote { leader: Some(leader), committed: vote.committed }
}

pub(crate) fn vote_from_proto(vote: pb::Vote) -> Vote {
    let leader = vote.leader.unwrap_or_default();
    Vote { leader_id: LeaderId { term: leader.term, node_id: leader.node_id }, committed: vote.committed }
}

pub(crate) fn member_to_proto(id: u64, member: &Member) -> pb::Node {
    let Member { name, peer_urls, client_urls, pending_voter } = member.clone();
    pb::Node { id, name, peer_urls, client_urls, pending_voter }
}

fn member_from_proto(pb::Node { id, name, peer_urls, client_urls, pending_voter }: pb::Node) -> (u64, Member) {
    (id, Member { name, peer_urls, client_urls, pending_voter })
}

fn membership_to_proto(membership: &Membership<u64, Member>) -> pb::Membership {
    let configs = membership.get_joint_config().iter().map(|ids| pb::Ids { ids: ids.iter().copied().collect() });
    let nodes = membership.nodes().map(|(id, member)| member_to_proto(*id, member));
    pb::Membership { configs: configs.collect(), nodes: nodes.collect() }
}

fn membership_from_proto(membership: pb::Membership) -> Membership<u64, Member> {
    let configs = membership.configs.into_iter().map(|c| c.ids.into_iter().collect()).collect();
    new_membership(configs, membership.nodes.into_iter().map(member_from_proto).collect())
}

/// A membership with these sets of voters. A voter that `members` lacks has no name and no URL.
pub(crate) fn new_membership(
    configs: Vec<BTreeSet<u64>>,
    mut members: BTreeMap<u64, Member>,
) -> Membership<u64, Member> {
    for voter in configs.iter().flatten() {
        members.entry(*voter).or_default();
    }
    #[expect(clippy::expect_used, reason = "the only error is a voter without a member")]
    Membership::new(configs, members).expect("every voter has a member")
}

pub(crate) fn stored_membership_to_proto(stored: &StoredMembership) -> pb::StoredMembership {
    pb::StoredMembership {
        log_id: stored.log_id().as_ref().map(log_id_to_proto),
        membership: Some(membership_to_proto(stored.membership())),
    }
}

pub(crate) fn stored_membership_from_proto(stored: pb::StoredMembership) -> StoredMembership {
    StoredMembership::new(
        stored.log_id.map(log_id_from_proto),
        stored.membership.map(membership_from_proto).unwrap_or_default(),
    )
}

pub(crate) fn proposal_to_proto(proposal: &Proposal) -> pb::Proposal {
    pb::Proposal { traceparent: proposal.traceparent.to_string(), command: proposal.command.clone() }
}

/// Copies the command, which would otherwise keep a whole network buffer alive.
pub(crate) fn proposal_from_proto(pb::Proposal { traceparent, command }: pb::Proposal) -> Proposal {
    let traceparent = if traceparent.is_empty() { Arc::default() } else { traceparent.into() };
    Proposal { traceparent, command: Bytes::copy_from_slice(&command) }
}

pub(crate) fn entry_to_proto(entry: &Entry) -> pb::Entry {
    let payload = match &entry.payload {
        EntryPayload::Blank => None,
        EntryPayload::Normal(batch) => {
            Some(pb::entry::Payload::Batch(pb::Batch { proposals: batch.0.iter().map(proposal_to_proto).collect() }))
        }
        EntryPayload::Membership(membership) => Some(pb::entry::Payload::Membership(membership_to_proto(membership))),
    };
    pb::Entry { log_id: Some(log_id_to_proto(&entry.log_id)), payload }
}

pub(crate) fn entry_from_proto(entry: pb::Entry) -> Result<Entry> {
    let log_id = entry.log_id.map(log_id_from_proto).ok_or_else(|| Error::Corrupt("log entry has no ID".into()))?;
    let payload = match entry.payload {
        None => EntryPayload::Blank,
        Some(pb::entry::Payload::Batch(batch)) => {
            EntryPayload::Normal(Batch(batch.proposals.into_iter().map(proposal_from_proto).collect()))
        }
        Some(pb::entry::Payload::Membership(membership)) => EntryPayload::Membership(membership_from_proto(membership)),
    };
    Ok(Entry { log_id, payload })
}

/// The ID of a snapshot that ends at `last`, and its file name without the extension. Names sort by that entry.
pub(crate) fn snapshot_name(last: Option<LogId>) -> String {
    let (index, term) = last.map_or((0, 0), |id| (id.index, id.leader_id.term));
    format!("{index:016x}-{term:016x}")
}

pub(crate) fn meta_to_proto(meta: &SnapshotMeta) -> pb::SnapshotMeta {
    pb::SnapshotMeta {
        last_log_id: meta.last_log_id.as_ref().map(log_id_to_proto),
        last_membership: Some(stored_membership_to_proto(&meta.last_membership)),
        snapshot_id: snapshot_name(meta.last_log_id),
    }
}

pub(crate) fn meta_from_proto(meta: pb::SnapshotMeta) -> SnapshotMeta {
    SnapshotMeta {
        last_log_id: meta.last_log_id.map(log_id_from_proto),
        last_membership: meta.last_membership.map(stored_membership_from_proto).unwrap_or_default(),
    }
}

/// An entry's approximate size in bytes.
pub(crate) fn entry_size(entry: &Entry) -> usize {
    match &entry.payload {
        EntryPayload::Normal(batch) => batch.0.iter().map(|p| p.command.len() + 96).sum(),
        _ => 256,
    }
}
