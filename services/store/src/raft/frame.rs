//! The on-disk format of the log: files and the frames in them.
//!
//! ```text
//! file   = magic(12) format(u32) number(u64) crc(u32)  frame* zero*
//! frame  = magic(u32) length(u32) crc(u32) header-crc(u32)  LogFrame
//! ```
use prost::Message;
use trireme_proto::raft::v1 as pb;

use crate::error::{Error, Result};

const FILE_MAGIC: &[u8; 12] = b"trireme-wal\0";
const FORMAT_VERSION: u32 = 1;
/// The size of a file header.
pub(super) const FILE_HEADER_LEN: usize = 28;
const FRAME_MAGIC: u32 = 0x7472_4c46;
/// The size of a frame header.
pub(super) const FRAME_HEADER_LEN: usize = 16;
/// The unit that a disk writes atomically.
pub(super) const SECTOR_BYTES: usize = 512;

/// Encodes the header of a log file.
pub(super) fn encode_file_header(file_number: u64) -> Vec<u8> {
    let mut header = Vec::with_capacity(FILE_HEADER_LEN);
    header.extend_from_slice(FILE_MAGIC);
    header.extend_from_slice(&FORMAT_VERSION.to_be_bytes());
    header.extend_from_slice(&file_number.to_be_bytes());
    header.extend_from_slice(&crc32fast::hash(&header).to_be_bytes());
    header
}

/// Encodes a frame.
pub(super) fn encode_frame(frame: &pb::LogFrame) -> Result<Vec<u8>> {
    let length = frame.encoded_len();
    let mut bytes = Vec::with_capacity(FRAME_HEADER_LEN + length);
    bytes.extend_from_slice(&[0; FRAME_HEADER_LEN]);
    // The buffer is unbounded.
    frame.encode(&mut bytes).map_err(std::io::Error::other)?;
    let length = u32::try_from(length).map_err(|_| Error::RequestTooLarge)?;
    let crc = crc32fast::hash(&bytes[FRAME_HEADER_LEN..]);
    bytes[..4].copy_from_slice(&FRAME_MAGIC.to_be_bytes());
    bytes[4..8].copy_from_slice(&length.to_be_bytes());
    bytes[8..12].copy_from_slice(&crc.to_be_bytes());
    let header_crc = crc32fast::hash(&bytes[..12]);
    bytes[12..16].copy_from_slice(&header_crc.to_be_bytes());
    Ok(bytes)
}

/// Decodes the frame at the start of `bytes`, if it is intact, and returns it with its length.
pub(super) fn decode_frame(bytes: &[u8]) -> Option<(pb::LogFrame, usize)> {
    let u32_at = |at: usize| bytes.get(at..at + 4)?.try_into().ok().map(u32::from_be_bytes);
    if u32_at(0)? != FRAME_MAGIC || u32_at(12)? != crc32fast::hash(&bytes[..12]) {
        return None;
    }
    let end = FRAME_HEADER_LEN + u32_at(4)? as usize;
    let payload = bytes.get(FRAME_HEADER_LEN..end)?;
    if crc32fast::hash(payload) != u32_at(8)? {
        return None;
    }
    pb::LogFrame::decode(payload).ok().map(|frame| (frame, end))
}

/// Strips the trailing zeros.
pub(super) fn without_padding(bytes: &[u8]) -> &[u8] {
    &bytes[..bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)]
}

/// Whether the invalid frame at `at` could be a torn write: it is truncated, or one of its sectors was never written
/// and reads as zeros.
pub(super) fn is_torn(bytes: &[u8], at: usize) -> bool {
    let rest = &bytes[at..];
    let u32_at = |at: usize| rest.get(at..at + 4).and_then(|b| b.try_into().ok()).map(u32::from_be_bytes);
    let is_header_valid = u32_at(0) == Some(FRAME_MAGIC) && u32_at(12) == rest.get(..12).map(crc32fast::hash);
    let length = u32_at(4).filter(|_| is_header_valid).map(|length| FRAME_HEADER_LEN + length as usize);
    let end = at + length.unwrap_or(FRAME_HEADER_LEN.max(without_padding(rest).len()));
    end > bytes.len() || {
        let first = (at / SECTOR_BYTES + 1) * SECTOR_BYTES;
        let starts = std::iter::once(at).chain((first..end).step_by(SECTOR_BYTES));
        starts
            .into_iter()
            .any(|from| bytes[from..end.min((from / SECTOR_BYTES + 1) * SECTOR_BYTES)].iter().all(|b| *b == 0))
    }
}
