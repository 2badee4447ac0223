//! Where each entry is in the log's files, so that it can be read again after it has been evicted from memory.

use std::collections::VecDeque;
use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use trireme_proto::raft::v1 as pb;

use super::super::frame::decode_frame;
use super::super::types::{Entry, entry_from_proto};
use super::files::file_path;
use crate::error::{Error, Result};

/// The durable frames that have entries, in order. Clones share them.
#[derive(Clone)]
pub(in crate::raft) struct Locations {
    dir: Arc<Path>,
    frames: Arc<Mutex<VecDeque<Location>>>,
}

#[derive(Clone)]
struct Location {
    /// The indexes of the frame's entries, without those that were truncated later.
    indexes: Range<u64>,
    file: u64,
    offset: u64,
    length: usize,
}

/// Frames whose files are open, so that a purge cannot remove them before they are read.
pub(in crate::raft) struct OpenFrames(Vec<(Location, Arc<(PathBuf, File)>)>);

// === impl Locations ===

impl Locations {
    pub(super) fn new(dir: &Path) -> Self {
        Self { dir: dir.into(), frames: Arc::default() }
    }

    /// Records a frame that is on disk, including its truncation and purge.
    pub(super) fn record(&self, frame: &pb::LogFrame, file: u64, offset: u64, length: usize) {
        let index = |entry: Option<&pb::Entry>| Some(entry?.log_id?.index);
        let (first, last) = (index(frame.entries.first()), index(frame.entries.last()));
        let mut frames = self.frames.lock();
        if let Some(from) = frame.truncate.map(|id| id.index).into_iter().chain(first).min() {
            while frames.pop_back_if(|location| location.indexes.start >= from).is_some() {}
            if let Some(location) = frames.back_mut() {
                location.indexes.end = location.indexes.end.min(from);
            }
        }
        frames.extend(first.zip(last).map(|(first, last)| Location { indexes: first..last + 1, file, offset, length }));
        if let Some(purged) = frame.purged {
            while frames.pop_front_if(|location| location.indexes.end <= purged.index + 1).is_some() {}
        }
    }

    /// Whether an entry can be read.
    pub(in crate::raft) fn contains(&self, index: u64) -> bool {
        let frames = self.frames.lock();
        let frame = frames.get(frames.partition_point(|location| location.indexes.end <= index));
        frame.is_some_and(|frame| frame.indexes.contains(&index))
    }

    /// Prepares to read a range of entries.
    pub(in crate::raft) fn open(&self, indexes: &Range<u64>) -> Result<OpenFrames> {
        let frames = self.frames.lock();
        let remaining = frames.range(frames.partition_point(|location| location.indexes.end <= indexes.start)..);
        let mut open = OpenFrames(Vec::new());
        for frame in remaining.take_while(|frame| frame.indexes.start < indexes.end) {
            let file = if let Some((_, file)) = open.0.last().filter(|(previous, _)| previous.file == frame.file) {
                file.clone()
            } else {
                let path = file_path(&self.dir, frame.file);
                let file = File::open(&path).map_err(|e| Error::file(&path, e))?;
                Arc::new((path, file))
            };
            let indexes = frame.indexes.start.max(indexes.start)..frame.indexes.end.min(indexes.end);
            open.0.push((Location { indexes, ..*frame }, file));
        }
        Ok(open)
    }
}

// === impl OpenFrames ===

impl OpenFrames {
    /// Reads the entries. This blocks.
    pub(in crate::raft) fn read(self) -> Result<Vec<Entry>> {
        let mut entries = Vec::new();
        for (Location { indexes, offset, length, .. }, file) in self.0 {
            let ((path, file), mut bytes) = (&*file, vec![0; length]);
            file.read_exact_at(&mut bytes, offset).map_err(|e| Error::file(path, e))?;
            let damaged = || Error::invalid_data(path, format!("log is damaged at byte {offset}"));
            for entry in decode_frame(&bytes).ok_or_else(damaged)?.0.entries {
                if entry.log_id.is_some_and(|id| indexes.contains(&id.index)) {
                    entries.push(entry_from_proto(entry)?);
                }
            }
        }
        Ok(entries)
    }
}
