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
mod scan;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::fs::{File, OpenOptions};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use trireme_proto::raft::v1 as pb;

pub(super) use contents::Contents;
use files::{create_file, file_path, truncate};
pub(super) use locations::Locations;
use scan::Scan;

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
    /// Reads the log in a directory without changing it. It fails in the same cases as [`Wal::open`].
    pub(super) fn read(dir: &Path, snapshot: Option<LogId>, damaged: &[DamagedSnapshot]) -> Result<Contents> {
        Ok(Scan::read(dir, snapshot, damaged)?.contents)
    }

    /// Opens or creates the log in a directory, and repairs it if [`Scan::read`] finds it valid.
    pub(super) fn open(dir: &Path, snapshot: Option<LogId>, damaged: &[DamagedSnapshot]) -> Result<(Self, Contents)> {
        create_dir_durably(dir).map_err(|e| Error::file(dir, e))?;
        let Scan { contents, locations, files: mut old, last_number, purged_on_disk, valid_length, uninitialized } =
            Scan::read(dir, snapshot, damaged)?;
        if let Some((number, length)) = last_number.zip(valid_length) {
            truncate(&file_path(dir, number), length)?;
        }
        if let Some(number) = uninitialized {
            std::fs::remove_file(file_path(dir, number))?;
        }
        let committed = contents.committed.as_ref().map(log_id_to_proto);
        let (vote, purged) = (contents.vote.as_ref().map(vote_to_proto), purged_on_disk.as_ref().map(log_id_to_proto));
        let last_index = contents.last().map_or(0, |id| id.index);
        let (file, number, size) = match last_number {
            Some(number) => {
                old.pop_back();
                let file = OpenOptions::new().read(true).write(true).open(file_path(dir, number))?;
                let size = file.metadata()?.len();
                (file, number, size)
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
