//! Names, creates and reads log files.

use std::fs::{File, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};

use trireme_proto::raft::v1 as pb;

use super::super::frame::{FILE_HEADER_LEN, decode_frame, encode_file_header, encode_frame, is_torn, without_padding};
use super::super::types::LogId;
use super::contents::Contents;
use super::locations::Locations;
use crate::data_dir::{create_private, list_dir};
use crate::error::{Error, Result};

pub(super) fn file_path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{number:016x}.wal"))
}

pub(super) fn file_numbers(dir: &Path) -> Result<Vec<u64>> {
    let mut numbers = Vec::new();
    for path in list_dir(dir)? {
        if let Some(number) = path.file_name().and_then(|name| name.to_str()?.strip_suffix(".wal")) {
            let number = u64::from_str_radix(number, 16);
            numbers.push(number.map_err(|_| Error::invalid_data(&path, "invalid log file name"))?);
        }
    }
    numbers.sort_unstable();
    Ok(numbers)
}

pub(super) fn create_file(dir: &Path, number: u64, state: &pb::LogFrame) -> Result<(File, u64)> {
    let path = file_path(dir, number);
    let mut file = create_private(&path)?;
    let mut bytes = encode_file_header(number);
    bytes.extend_from_slice(&encode_frame(state)?);
    file.write_all(&bytes)?;
    file.sync_all()?;
    File::open(dir)?.sync_all()?;
    Ok((file, bytes.len() as u64))
}

/// Whether a file was initialized: its header and first frame were written, even if they are now damaged. If they never
/// reached the disk, the file cannot hold acknowledged entries.
pub(super) fn is_initialized(path: &Path, number: u64) -> Result<bool> {
    let bytes = std::fs::read(path)?;
    let header = encode_file_header(number);
    if bytes.len() < FILE_HEADER_LEN {
        return Ok(!header.starts_with(&bytes) && bytes.iter().any(|byte| *byte != 0));
    }
    if bytes[..FILE_HEADER_LEN] != header[..] {
        return Ok(bytes.iter().any(|byte| *byte != 0));
    }
    Ok(decode_frame(&bytes[FILE_HEADER_LEN..]).is_some()
        || !is_torn(&bytes, FILE_HEADER_LEN)
        || has_valid_frame(&bytes, FILE_HEADER_LEN + 1))
}

/// Whether a valid frame starts at or after `from`.
fn has_valid_frame(bytes: &[u8], from: usize) -> bool {
    (from..bytes.len()).any(|at| decode_frame(&bytes[at..]).is_some())
}

/// Reads a file into `contents` and `locations`. If the last file ends in padding, a torn write or an orphaned purge,
/// returns the length to which it must be truncated.
pub(super) fn read_file(
    path: &Path,
    number: u64,
    is_last: bool,
    snapshot: Option<LogId>,
    contents: &mut Contents,
    locations: &Locations,
) -> Result<Option<usize>> {
    let bytes = std::fs::read(path)?;
    if bytes.get(..FILE_HEADER_LEN) != Some(&encode_file_header(number)[..]) {
        return Err(Error::invalid_data(path, "not a log file of this format"));
    }
    let mut at = FILE_HEADER_LEN;
    let end = if is_last { without_padding(&bytes).len() } else { bytes.len() };
    while at < end {
        let Some((frame, length)) = decode_frame(&bytes[at..]) else {
            if !is_last || has_valid_frame(&bytes, at + 1) || !is_torn(&bytes, at) {
                return Err(Error::invalid_data(path, format!("log is damaged at byte {at}")));
            }
            tracing::warn!(file = %path.display(), at, dropped = end - at, "discarded a torn write");
            return Ok(Some(at));
        };
        if is_last && at + length >= end && contents.is_orphaned_purge(&frame, snapshot, number == 1) {
            tracing::warn!(file = %path.display(), "rolled back an interrupted snapshot install");
            return Ok(Some(at));
        }
        locations.record(&frame, number, at as u64, length);
        contents.apply(frame).map_err(|e| Error::invalid_data(path, format!("at byte {at}: {e}")))?;
        at += length;
    }
    Ok((at < bytes.len()).then_some(at))
}

pub(super) fn truncate(path: &Path, length: usize) -> Result<()> {
    let file = OpenOptions::new().write(true).open(path)?;
    file.set_len(length as u64)?;
    Ok(file.sync_all()?)
}
