//! The encoding of a membership change that is forwarded to the leader.
use trireme_proto::raft::v1::Node;
use trireme_proto::raft::v1::change_members_request::Change;

use super::MemberChange;

impl From<MemberChange> for Change {
    fn from(change: MemberChange) -> Self {
        match change {
            MemberChange::Add { id, peer_urls, learner } => {
                Self::Add(Node { id, peer_urls, pending_voter: !learner, ..Node::default() })
            }
            MemberChange::Promote(id) => Self::Promote(id),
            MemberChange::Remove(id) => Self::Remove(id),
            MemberChange::Update { id, peer_urls } => Self::Update(Node { id, peer_urls, ..Node::default() }),
        }
    }
}

impl From<Change> for MemberChange {
    fn from(change: Change) -> Self {
        match change {
            Change::Add(node) => Self::Add { id: node.id, peer_urls: node.peer_urls, learner: !node.pending_voter },
            Change::Promote(id) => Self::Promote(id),
            Change::Remove(id) => Self::Remove(id),
            Change::Update(node) => Self::Update { id: node.id, peer_urls: node.peer_urls },
        }
    }
}
