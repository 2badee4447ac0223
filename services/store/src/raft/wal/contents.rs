//! Rebuilds the log's contents from its frames.

use std::collections::VecDeque;

use openraft::LogIdOptionExt as _;
use trireme_proto::raft::v1 as pb;

use super::super::snapshot_store::DamagedSnapshot;
use super::super::types::{Entry, LogId, Vote, entry_from_proto, entry_size, log_id_from_proto, vote_from_proto};
use crate::error::{Error, Result};

/// The log's contents in memory.
#[derive(Debug, Default)]
pub(in crate::raft) struct Contents {
    pub(in crate::raft) vote: Option<Vote>,
    pub(in crate::raft) committed: Option<LogId>,
    pub(in crate::raft) purged: Option<LogId>,
    /// The IDs and sizes of the entries that are only on disk. They come before `entries`.
    pub(in crate::raft) evicted: VecDeque<(LogId, usize)>,
    pub(in crate::raft) entries: VecDeque<Entry>,
    /// Whether to also load purged entries that are still on disk.
    pub(super) with_purged: bool,
}

impl Contents {
    pub(in crate::raft) fn last(&self) -> Option<LogId> {
        self.sizes().next_back().map(|(id, _)| id).or(self.purged)
    }

    /// The ID and the size of each entry, whether it is evicted or not.
    pub(in crate::raft) fn sizes(&self) -> impl DoubleEndedIterator<Item = (LogId, usize)> {
        self.evicted.iter().copied().chain(self.entries.iter().map(|entry| (entry.log_id, entry_size(entry))))
    }

    pub(in crate::raft) fn truncate(&mut self, from: u64) {
        while self.evicted.pop_back_if(|(id, _)| id.index >= from).is_some() {}
        while self.entries.back().is_some_and(|e| e.log_id.index >= from) {
            self.entries.pop_back();
        }
    }

    pub(in crate::raft) fn purge(&mut self, upto: LogId) {
        while self.evicted.pop_front_if(|(id, _)| id.index <= upto.index).is_some() {}
        while self.entries.front().is_some_and(|e| e.log_id.index <= upto.index) {
            self.entries.pop_front();
        }
        self.purged = self.purged.max(Some(upto));
    }

    pub(super) fn apply(&mut self, frame: pb::LogFrame) -> Result<()> {
        if let Some(vote) = frame.vote {
            self.vote = Some(vote_from_proto(vote));
        }
        if let Some(id) = frame.truncate {
            self.truncate(id.index);
        }
        for entry in frame.entries {
            let entry = entry_from_proto(entry)?;
            // The first entry's predecessor is known only at the end, since earlier files may have been deleted.
            if let Some(last) = self.entries.back()
                && entry.log_id.index != last.log_id.index + 1
            {
                if self.with_purged {
                    self.entries.clear();
                    self.entries.push_back(entry);
                    continue;
                }
                return Err(Error::Corrupt(format!("entry {} follows {}", entry.log_id.index, last.log_id.index)));
            }
            self.entries.push_back(entry);
        }
        match frame.purged.map(log_id_from_proto) {
            Some(id) if self.with_purged => self.purged = self.purged.max(Some(id)),
            Some(id) => self.purge(id),
            None => {}
        }
        if let Some(id) = frame.committed {
            self.committed = Some(log_id_from_proto(id));
        }
        Ok(())
    }

    /// Whether the log's final frame only purges up to a leader's snapshot that never reached the disk, and everything
    /// before it is intact. Earlier versions left this behind when killed during an install. Dropping the frame is
    /// safe: the member keeps its vote and every entry that it acknowledged.
    pub(super) fn is_orphaned_purge(&self, frame: &pb::LogFrame, snapshot: Option<LogId>, in_first_file: bool) -> bool {
        let purge = frame.purged.map(log_id_from_proto);
        let is_purge_only = frame.entries.is_empty() && frame.vote.is_none() && frame.truncate.is_none();
        // The purge has deleted all earlier files.
        let intact = self.entries.front().map_or(in_first_file, |first| first.log_id.index == self.purged.next_index());
        is_purge_only && purge > self.last().max(snapshot) && intact && self.purged <= snapshot && !self.with_purged
    }

    /// Recovers from an older snapshot, or from none, because the later ones are damaged. The log must hold all their
    /// entries, including the last one with a matching term, since this member may have acknowledged them.
    pub(super) fn recover_from_damaged_snapshots(
        &mut self,
        snapshot: Option<LogId>,
        damaged: &[DamagedSnapshot],
    ) -> Result<()> {
        let Some(newest) = damaged.first() else { return Ok(()) };
        let next_index = snapshot.map_or(0, |id| id.index + 1);
        let first = self.entries.front().map(|entry| entry.log_id.index);
        if first.is_none_or(|first| first > next_index) {
            return Err(newest.unrecoverable(format!("it does not reach back to entry {next_index}")));
        }
        for damaged_snapshot in damaged {
            let mut ids = self.entries.iter().map(|entry| entry.log_id);
            let Some(last) = ids.find(|id| (id.index, id.leader_id.term) == damaged_snapshot.last) else {
                return Err(damaged_snapshot.unrecoverable(format!(
                    "it does not hold entry {} of term {}",
                    damaged_snapshot.last.0, damaged_snapshot.last.1
                )));
            };
            // Snapshots contain only committed entries.
            self.committed = self.committed.max(Some(last));
        }
        self.purged = None;
        if let Some(id) = snapshot {
            self.purge(id);
        }
        Ok(())
    }
}
