//! Reads and validates the log's files without changing them.

use std::collections::VecDeque;
use std::path::Path;

use super::super::snapshot_store::DamagedSnapshot;
use super::super::types::LogId;
use super::files::{file_numbers, file_path, is_initialized, read_file};
use super::{Contents, Locations, OldFile};
use crate::error::{Error, Result};

/// A valid log, and the repairs that it needs before anything is appended.
pub(super) struct Scan {
    pub(super) contents: Contents,
    pub(super) locations: Locations,
    /// The initialized files, oldest first.
    pub(super) files: VecDeque<OldFile>,
    /// The number of the last initialized file.
    pub(super) last_number: Option<u64>,
    /// The last purge that the files record. `contents` differs from it if a snapshot is damaged.
    pub(super) purged_on_disk: Option<LogId>,
    /// The length to which the last initialized file must be truncated.
    pub(super) valid_length: Option<usize>,
    /// The number of a file that must be removed, because its creation was interrupted.
    pub(super) uninitialized: Option<u64>,
}

impl Scan {
    /// Reads the log in a directory. The log and the latest snapshot, which covers up to `snapshot`, must together hold
    /// everything, including the contents of damaged snapshots. Fails if either was lost.
    pub(super) fn read(dir: &Path, snapshot: Option<LogId>, damaged: &[DamagedSnapshot]) -> Result<Self> {
        let mut contents = Contents { with_purged: !damaged.is_empty(), ..Contents::default() };
        let mut numbers = file_numbers(dir)?;
        // Only an uninitialized file is skipped.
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
        let mut files = VecDeque::new();
        let locations = Locations::new(dir);
        let mut valid_length = None;
        for (i, number) in numbers.iter().enumerate() {
            let path = file_path(dir, *number);
            valid_length = read_file(&path, *number, i + 1 == numbers.len(), snapshot, &mut contents, &locations)?;
            files.push_back(OldFile { path, last_index: contents.last().map_or(0, |id| id.index) });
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
                 are healthy, move this member's data directory aside and start it again",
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
        let last_number = numbers.last().copied();
        Ok(Self { contents, locations, files, last_number, purged_on_disk, valid_length, uninitialized })
    }
}
