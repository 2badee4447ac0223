//! Escapes the characters that Go's server accepts in a request's target and actix rejects, such as the `>` of
//! `?labelSelector=size>1`.
//!
//! In HTTP/2 the target is compressed (RFC 7541), and may become an entry of a table that both ends maintain. A longer
//! entry would make the server evict entries that the client still refers to. Such a target is therefore overwritten
//! with a placeholder of no greater length, which the server exchanges for the escaped target.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::ops::Range;
use std::rc::Rc;

use actix_http::Request;
use actix_http::uri::{PathAndQuery, Uri};

use crate::frames::{FRAME_HEADER_LEN, PREFACE_LEN};
use crate::huffman;

const HEADERS_FRAME: u8 = 1;
/// The flags of a HEADERS frame that put a field before its header block, with that field's length.
const LEADING_FIELDS: [(u8, usize); 2] = [(0x08, 1), (0x20, 5)];
/// The largest frame that the server accepts.
const MAX_FRAME_LEN: usize = FRAME_HEADER_LEN + (16 << 10);
/// The pseudo-headers come first in a block, after at most two changes of the table's size.
const MAX_LEADING_ENTRIES: usize = 7;
/// The entries of the static table that are named `:path`.
const PATH_INDEXES: [usize; 2] = [4, 5];

/// A placeholder is this prefix and a number.
const PLACEHOLDER_PREFIX: &str = "/~";
/// A client can repeat any target in its table, whose 4 KiB hold at most this many entries.
const MAX_TARGETS: usize = 128;
/// A longer target is not replaced.
const MAX_TARGET_BYTES: usize = 4 << 10;

/// The latest escaped targets of an HTTP/2 connection, each with the number of its placeholder. Shared with the
/// connection's data.
#[derive(Clone, Default)]
pub(crate) struct Targets(Rc<RefCell<VecDeque<(u64, PathAndQuery)>>>);

/// Rewrites the input of an HTTP/2 connection.
pub(crate) struct TargetRewriter {
    /// The number of bytes before the next frame.
    skip: usize,
    /// The number of placeholders so far.
    replaced: u64,
    pub(crate) targets: Targets,
}

/// The position of a string in a header block.
struct Literal {
    /// The first byte of its length, which also says whether it has the Huffman code.
    start: usize,
    content: Range<usize>,
}

/// Appends a target, with the bytes that actix rejects or cuts off in percent-encoding.
pub(crate) fn escape_into(target: &[u8], output: &mut Vec<u8>) {
    for &byte in target {
        if needs_escape(byte) {
            output.extend_from_slice(format!("%{byte:02X}").as_bytes());
        } else {
            output.push(byte);
        }
    }
}

fn needs_escape(byte: u8) -> bool {
    matches!(byte, b'"' | b'#' | b'<' | b'>' | b'`' | 0x80..)
}

// === impl Targets ===

impl Targets {
    /// Gives a request the target that its placeholder stands for, if it has one.
    pub(crate) fn restore(&self, request: &mut Request) {
        let Some(Ok(number)) = request.path().strip_prefix(PLACEHOLDER_PREFIX).map(str::parse::<u64>) else { return };
        let targets = self.0.borrow();
        let Some((_, target)) = targets.iter().find(|(candidate, _)| *candidate == number) else { return };

        let mut parts = request.uri().clone().into_parts();
        parts.path_and_query = Some(target.clone());
        if let Ok(uri) = Uri::from_parts(parts) {
            *request.uri_mut() = uri;
        }
    }

    fn insert(&self, number: u64, target: PathAndQuery) {
        let mut targets = self.0.borrow_mut();
        if targets.len() == MAX_TARGETS {
            targets.pop_front();
        }
        targets.push_back((number, target));
    }
}

// === impl TargetRewriter ===

impl TargetRewriter {
    pub(crate) fn new() -> Self {
        Self { skip: PREFACE_LEN, replaced: 0, targets: Targets::default() }
    }

    /// Rewrites the start of the input, and returns the number of bytes that can now be passed on.
    pub(crate) fn rewrite(&mut self, input: &mut [u8]) -> usize {
        let mut at = 0;
        loop {
            let skipped = self.skip.min(input.len() - at);
            self.skip -= skipped;
            at += skipped;

            let Some(&[high, middle, low, kind, flags, ..]) = input[at..].first_chunk::<FRAME_HEADER_LEN>() else {
                return at;
            };
            let len = FRAME_HEADER_LEN + u32::from_be_bytes([0, high, middle, low]) as usize;
            if kind == HEADERS_FRAME && len <= MAX_FRAME_LEN {
                let Some(frame) = input.get_mut(at..at + len) else { return at };
                let fields = LEADING_FIELDS.into_iter().filter(|(flag, _)| flags & flag != 0);
                let block_start = FRAME_HEADER_LEN + fields.map(|(_, len)| len).sum::<usize>();
                if let Some(block) = frame.get_mut(block_start..) {
                    self.replace_target(block);
                }
            }
            self.skip = len;
        }
    }

    /// Overwrites the block's target if it needs escaping. Whatever is malformed is left for the server to reject.
    fn replace_target(&mut self, block: &mut [u8]) {
        let Some(Literal { start, content }) = find_path(block) else { return };
        let encoded = &block[content.clone()];
        let is_huffman = block[start] & 0x80 != 0;
        let Some(target) = (if is_huffman { huffman::decode(encoded) } else { Some(encoded.to_vec()) }) else { return };
        if !target.iter().copied().any(needs_escape) || !(content.len()..=MAX_TARGET_BYTES).contains(&target.len()) {
            return;
        }

        let mut escaped = Vec::new();
        escape_into(&target, &mut escaped);
        let Ok(escaped) = PathAndQuery::try_from(&escaped[..]) else { return };

        let digits = content.len().saturating_sub(PLACEHOLDER_PREFIX.len());
        let placeholder = format!("{PLACEHOLDER_PREFIX}{:0digits$}", self.replaced);
        if placeholder.len() != content.len() {
            return;
        }

        block[start] &= 0x7f;
        block[content].copy_from_slice(placeholder.as_bytes());
        self.targets.insert(self.replaced, escaped);
        self.replaced += 1;
    }
}

/// Finds the value of `:path` in a header block, unless it only refers to a table (RFC 7541, 6).
fn find_path(block: &[u8]) -> Option<Literal> {
    let mut at = 0;
    for _ in 0..MAX_LEADING_ENTRIES {
        let (index_mask, has_value) = match *block.get(at)? {
            0x80..=0xff => (0x7f, false),
            0x40..=0x7f => (0x3f, true),
            0x20..=0x3f => (0x1f, false),
            0x00..=0x1f => (0x0f, true),
        };
        let index = read_integer(block, &mut at, index_mask)?;
        if !has_value {
            continue;
        }

        // The name is a literal too.
        if index == 0 {
            read_literal(block, &mut at)?;
        }
        let value = read_literal(block, &mut at)?;
        if PATH_INDEXES.contains(&index) {
            return Some(value);
        }
    }
    None
}

/// Reads an integer that starts in the bits of `mask` (RFC 7541, 5.1).
fn read_integer(block: &[u8], at: &mut usize, mask: u8) -> Option<usize> {
    let mut value = usize::from(*block.get(*at)? & mask);
    *at += 1;
    if value < usize::from(mask) {
        return Some(value);
    }

    for shift in [0, 7, 14] {
        let byte = *block.get(*at)?;
        *at += 1;
        value += usize::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Some(value);
        }
    }
    None
}

/// Skips a string (RFC 7541, 5.2).
fn read_literal(block: &[u8], at: &mut usize) -> Option<Literal> {
    let start = *at;
    let len = read_integer(block, at, 0x7f)?;
    let content = *at..*at + len;
    *at = content.end;
    if content.end > block.len() {
        return None;
    }
    Some(Literal { start, content })
}
