//! Validates membership changes, as etcd does with `--strict-reconfig-check`. Performs no I/O.
use std::collections::{BTreeMap, BTreeSet};

use crate::error::{Error, Result};
use crate::raft::Member;

/// etcd's default for `--max-learners`.
const MAX_LEARNERS: usize = 1;

/// A change of the membership.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum MemberChange {
    Add { id: u64, peer_urls: Vec<String>, learner: bool },
    Promote(u64),
    Remove(u64),
    Update { id: u64, peer_urls: Vec<String> },
}

/// The cluster configuration: the members and their roles.
#[derive(Debug, Clone, Default)]
pub(crate) struct ClusterConfig {
    pub(crate) members: BTreeMap<u64, Member>,
    /// The members that count towards a quorum now.
    pub(crate) voters: BTreeSet<u64>,
}

impl ClusterConfig {
    /// Whether `id` stays a learner until an operator promotes it.
    pub(crate) fn is_learner(&self, id: u64) -> bool {
        !self.voters.contains(&id) && self.members.get(&id).is_some_and(|member| !member.pending_voter)
    }

    /// Rejects a change that is invalid or would endanger the quorum. `healthy` are the members that respond and may
    /// vote.
    pub(super) fn validate(&self, change: &MemberChange, healthy: &BTreeSet<u64>) -> Result<()> {
        match change {
            MemberChange::Add { id, peer_urls, learner } => {
                if self.members.contains_key(id) {
                    return Err(Error::MemberExists);
                }
                self.validate_urls(*id, peer_urls)?;
                self.validate_add(*learner, healthy)
            }
            MemberChange::Promote(id) => self.check_exists(*id).and_then(|()| self.validate_promote(*id, healthy)),
            MemberChange::Remove(id) => self.check_exists(*id).and_then(|()| self.validate_remove(*id, healthy)),
            MemberChange::Update { id, peer_urls } => {
                self.check_exists(*id).and_then(|()| self.validate_urls(*id, peer_urls))
            }
        }
    }

    fn validate_add(&self, learner: bool, healthy: &BTreeSet<u64>) -> Result<()> {
        let voting = self.voting_members();
        // The new member counts as unavailable, except in a single-member cluster, which could never grow otherwise.
        let needed = if voting.len() == 1 { 1 } else { quorum(voting.len() + 1) };
        if !learner && self.count_started(&voting, healthy) < needed {
            return Err(Error::NotEnoughStartedMembers);
        }
        if voting.intersection(healthy).count() < needed {
            return Err(Error::Unhealthy);
        }
        if learner && self.members.len() - voting.len() >= MAX_LEARNERS {
            return Err(Error::TooManyLearners);
        }
        Ok(())
    }

    fn validate_promote(&self, id: u64, healthy: &BTreeSet<u64>) -> Result<()> {
        if !self.is_learner(id) {
            return Err(Error::NotLearner);
        }
        if !healthy.contains(&id) {
            return Err(Error::LearnerNotReady);
        }
        let mut voting = self.voting_members();
        voting.insert(id);
        if self.count_started(&voting, healthy) < quorum(voting.len()) {
            return Err(Error::NotEnoughStartedMembers);
        }
        Ok(())
    }

    fn validate_remove(&self, id: u64, healthy: &BTreeSet<u64>) -> Result<()> {
        if !self.voters.contains(&id) {
            return Ok(());
        }
        let mut remaining = self.voting_members();
        remaining.remove(&id);
        let needed = quorum(remaining.len());
        if self.count_started(&remaining, healthy) < needed {
            return Err(Error::NotEnoughStartedMembers);
        }
        if remaining.intersection(healthy).count() < needed {
            return Err(Error::Unhealthy);
        }
        Ok(())
    }

    fn validate_urls(&self, id: u64, urls: &[String]) -> Result<()> {
        let others = self.members.iter().filter(|(other, _)| **other != id);
        let mut other_urls = others.flat_map(|(_, member)| &member.peer_urls);
        if other_urls.any(|url| urls.contains(url)) { Err(Error::PeerUrlExists) } else { Ok(()) }
    }

    fn check_exists(&self, id: u64) -> Result<()> {
        if self.members.contains_key(&id) { Ok(()) } else { Err(Error::MemberNotFound) }
    }

    /// The members that vote, or will once they have caught up.
    fn voting_members(&self) -> BTreeSet<u64> {
        self.members.keys().copied().filter(|id| !self.is_learner(*id)).collect()
    }

    /// Counts those of `ids` that have ever run. A healthy one has, even if the membership does not record it yet.
    fn count_started(&self, ids: &BTreeSet<u64>, healthy: &BTreeSet<u64>) -> usize {
        let has_started = |id: &&u64| healthy.contains(id) || self.members.get(id).is_some_and(Member::has_started);
        ids.iter().filter(has_started).count()
    }
}

fn quorum(voters: usize) -> usize {
    voters / 2 + 1
}

#[cfg(test)]
mod tests {
    use super::MemberChange::{Promote, Remove};
    use super::*;

    /// Validates against members 1, 2, …, one per letter: `V` is a healthy voter, `d` a voter that is down, `p` a voter
    /// that was added but never started, `L` a healthy learner and `l` one that never started.
    fn validate(members: &str, change: &MemberChange) -> Result<()> {
        let (mut config, mut healthy) = (ClusterConfig::default(), BTreeSet::new());
        for (kind, id) in members.chars().zip(1..) {
            let client_urls = if "VdL".contains(kind) { urls(id) } else { Vec::new() };
            let member = Member { peer_urls: urls(id), client_urls, pending_voter: kind == 'p', ..Member::default() };
            config.members.insert(id, member);
            config.voters.extend("Vd".contains(kind).then_some(id));
            healthy.extend(kind.is_uppercase().then_some(id));
        }
        config.validate(change, &healthy)
    }

    fn urls(id: u64) -> Vec<String> {
        vec![format!("https://m{id}:2380")]
    }

    #[test]
    fn unsafe_changes_are_rejected_as_in_etcd() {
        let add = |learner| MemberChange::Add { id: 9, peer_urls: urls(9), learner };
        let update = |id, to| MemberChange::Update { id, peer_urls: urls(to) };
        for (members, change, expected) in [
            ("V", add(false), Ok(())),
            ("VV", add(false), Ok(())),
            ("VVL", add(false), Ok(())),
            ("VVVVd", add(false), Ok(())),
            ("Vp", add(false), Err(Error::NotEnoughStartedMembers)),
            ("VVd", add(false), Err(Error::Unhealthy)),
            ("VVd", add(true), Err(Error::Unhealthy)),
            ("Vl", add(true), Err(Error::TooManyLearners)),
            ("V", MemberChange::Add { id: 9, peer_urls: urls(1), learner: true }, Err(Error::PeerUrlExists)),
            ("VL", Promote(2), Ok(())),
            ("Vl", Promote(2), Err(Error::LearnerNotReady)),
            ("VV", Promote(2), Err(Error::NotLearner)),
            ("V", Promote(2), Err(Error::MemberNotFound)),
            ("VV", Remove(1), Ok(())),
            ("VVd", Remove(3), Ok(())),
            ("Vl", Remove(2), Ok(())),
            ("Vp", Remove(2), Ok(())),
            ("V", Remove(1), Err(Error::NotEnoughStartedMembers)),
            ("VL", Remove(1), Err(Error::NotEnoughStartedMembers)),
            ("Vp", Remove(1), Err(Error::NotEnoughStartedMembers)),
            ("VVd", Remove(2), Err(Error::Unhealthy)),
            ("V", Remove(2), Err(Error::MemberNotFound)),
            ("VV", update(2, 9), Ok(())),
            ("VV", update(2, 2), Ok(())),
            ("VV", update(2, 1), Err(Error::PeerUrlExists)),
            ("VV", update(3, 9), Err(Error::MemberNotFound)),
        ] {
            assert_eq!(validate(members, &change), expected, "{members}: {change:?}");
        }
    }
}
