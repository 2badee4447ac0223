//! The write-ahead log: append-only files of [frames](super::frame), each of which is written and synced as a unit.
//!
//! A file's first frame repeats the vote and the committed and purged indexes, so earlier files can be deleted. A torn
//! write can only be the last frame of the last file, and is dropped on opening. A bad frame without an unwritten
//! sector (etcd's test), or with valid frames after it, means corruption. That is an error, since the frame may have
//! been acknowledged.
//!
//! The last file may end in zeros. Frames overwrite them, so that most syncs need not update the file's size and
//! extents.
mod contents;
mod files;
mod locations;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::fs::{File, OpenOptions};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use trireme_proto::raft::v1 as pb;

pub(super) use contents::Contents;
use files::{create_file, file_numbers, file_path, is_initialized, read_file};
pub(super) use locations::Locations;

use super::frame::encode_frame;
use super::snapshot_store::DamagedSnapshot;
use super::types::{LogId, log_id_to_proto, vote_to_proto};
use crate::data_dir::create_dir_durably;
use crate::error::{Error, Result};

/// The size at which the log is rotated.
const MAX_FILE_BYTES: u64 = 16 << 20;
/// How many zeros are written ahead of a frame.
const PADDING_BYTES: u64 = 256 << 10;
/// The size of each write of zeros. Linux may cache a larger write in one large folio, all of which every later frame
/// would make dirty.
const PAGE_BYTES: usize = 4 << 10;
/// Larger frames are not padded, since too few of them would fit into the padding.
const MAX_PADDED_FRAME_BYTES: usize = 32 << 10;

struct OldFile {
    path: PathBuf,
    last_index: u64,
}

/// The files, open for appending.
pub(super) struct Wal {
    dir: PathBuf,
    file: File,
    number: u64,
    /// The end of the last frame.
    size: u64,
    /// The length of the file, with its padding.
    length: u64,
    last_index: u64,
    old_files: VecDeque<OldFile>,
    vote: Option<pb::Vote>,
    committed: Option<pb::LogId>,
    purged: Option<pb::LogId>,
    locations: Locations,
}

impl Wal {
    /// Opens or creates the log in a directory. The log and the latest snapshot, which covers up to `snapshot`, must
    /// together hold everything, including the contents of damaged snapshots. Fails if either was lost.
    pub(super) fn open(dir: &Path, snapshot: Option<LogId>, damaged: &[DamagedSnapshot]) -> Result<(Self, Contents)> {
        create_dir_durably(dir).map_err(|e| Error::file(dir, e))?;
        let mut contents = Contents { with_purged: !damaged.is_empty(), ..Contents::default() };
        let mut numbers = file_numbers(dir)?;
        // Only an uninitialized file is skipped. It is removed once everything else is known to be valid.
        let last = numbers.last().copied();
        let uninitialized = match last {
            Some(last) if !is_initialized(&file_path(dir, last), last)? => numbers.pop(),
            _ => None,
        };
        if let Some(gap) = numbers.windows(2).find(|pair| pair[0] + 1 != pair[1]) {
            return Err(Error::invalid_data(&file_path(dir, gap[0] + 1), "log file is missing"));
        }
        let snapshot_index = snapshot.map(|id| id.index).max(damaged.first().map(|newest| newest.last.0));
        if let (true, Some(index)) = (numbers.is_empty(), snapshot_index) {
            let reason = format!("the log is missing, but there is a snapshot up to entry {index}");
            return Err(Error::invalid_data(dir, reason));
        }
        let (mut old, locations) = (VecDeque::new(), Locations::new(dir));
        for (i, number) in numbers.iter().enumerate() {
            let path = file_path(dir, *number);
            read_file(&path, *number, i + 1 == numbers.len(), snapshot, &mut contents, &locations)?;
            old.push_back(OldFile { path, last_index: contents.last().map_or(0, |id| id.index) });
        }
        let purged_on_disk = contents.purged;
        contents.recover_from_damaged_snapshots(snapshot, damaged)?;
        if let (Some(first), Some(purged)) = (contents.entries.front(), contents.purged)
            && first.log_id.index > purged.index + 1
        {
            let reason = format!("entries {} to {} are missing", purged.index + 1, first.log_id.index - 1);
            return Err(Error::invalid_data(dir, reason));
        }
        if let Some(purged) = contents.purged
            && snapshot.is_none_or(|id| id.index < purged.index)
        {
            let reason = format!(
                "the log begins after entry {}, but there is no snapshot up to it: a file in snap/ was removed, or \
                 an earlier version was interrupted while installing one. Restore the file; or, if all other members \
                 are healthy, move this member's data directory aside, start it and run `etcdctl move-leader`",
                purged.index
            );
            return Err(Error::invalid_data(dir, reason));
        }
        if let (Some(first), None, None) = (contents.entries.front(), contents.purged, snapshot)
            && first.log_id.index > 0
        {
            let reason = format!("the log begins with entry {}, but there is no snapshot", first.log_id.index);
            return Err(Error::invalid_data(dir, reason));
        }
        if let Some(number) = uninitialized {
            std::fs::remove_file(file_path(dir, number))?;
        }
        let committed = contents.committed.as_ref().map(log_id_to_proto);
        let (vote, purged) = (contents.vote.as_ref().map(vote_to_proto), purged_on_disk.as_ref().map(log_id_to_proto));
        let last_index = contents.last().map_or(0, |id| id.index);
        let (file, number, size) = match numbers.last() {
            Some(number) => {
                old.pop_back();
                let file = OpenOptions::new().read(true).write(true).open(file_path(dir, *number))?;
                let size = file.metadata()?.len();
                (file, *number, size)
            }
            None => {
                let (file, size) = create_file(dir, 1, &pb::LogFrame::default())?;
                (file, 1, size)
            }
        };
        let dir = dir.into();
        let wal = Self {
            dir,
            file,
            number,
            size,
            length: size,
            last_index,
            old_files: old,
            vote,
            committed,
            purged,
            locations,
        };
        Ok((wal, contents))
    }

    /// A shared handle, which also reflects later writes.
    pub(super) fn locations(&self) -> Locations {
        self.locations.clone()
    }

    /// Appends a frame and makes it durable.
    pub(super) fn write(&mut self, frame: &pb::LogFrame) -> Result<()> {
        if self.size >= MAX_FILE_BYTES {
            self.rotate()?;
        }
        let bytes = encode_frame(frame)?;
        let end = self.size + bytes.len() as u64;
        let is_padded = end > self.length && bytes.len() <= MAX_PADDED_FRAME_BYTES;
        // Frames cover all padding by the time the file is rotated.
        let padded_end = end + if is_padded { PADDING_BYTES.min(MAX_FILE_BYTES.saturating_sub(end)) } else { 0 };
        self.file.write_all_at(&bytes, self.size)?;
        for at in (end..padded_end).step_by(PAGE_BYTES) {
            self.file.write_all_at(&[0; PAGE_BYTES][..PAGE_BYTES.min((padded_end - at) as usize)], at)?;
        }
        self.file.sync_data()?;
        self.locations.record(frame, self.number, self.size, bytes.len());
        self.length = self.length.max(padded_end);
        self.size = end;
        if let Some(last) = frame.entries.last().and_then(|e| e.log_id.as_ref()) {
            self.last_index = last.index;
        }
        self.vote = frame.vote.or(self.vote);
        self.committed = frame.committed.or(self.committed);
        if frame.purged.is_some() {
            self.purged = frame.purged;
            self.remove_purged_files()?;
        }
        Ok(())
    }

    fn rotate(&mut self) -> Result<()> {
        let state =
            pb::LogFrame { vote: self.vote, committed: self.committed, purged: self.purged, ..Default::default() };
        let (file, size) = create_file(&self.dir, self.number + 1, &state)?;
        self.old_files.push_back(OldFile { path: file_path(&self.dir, self.number), last_index: self.last_index });
        (self.file, self.size, self.length, self.number) = (file, size, size, self.number + 1);
        Ok(())
    }

    /// Removes files whose entries are all purged, oldest first.
    fn remove_purged_files(&mut self) -> Result<()> {
        let purged = self.purged.as_ref().map_or(0, |id| id.index);
        while self.old_files.front().is_some_and(|old| old.last_index <= purged) {
            if let Some(old) = self.old_files.pop_front() {
                std::fs::remove_file(old.path)?;
            }
        }
        Ok(())
    }
}
