//! Assembles a message whose parts are written out of order.
//!
//! JSON has its own field order, and a length must precede its contents. So each part is appended to a buffer as a
//! piece, and a message is a chain of pieces. Chains are joined without copying at any depth, and the whole is copied
//! once.

use std::ops::Range;

use super::put;

/// A sequence of pieces.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Chain {
    first: usize,
    last: usize,
    length: usize,
}

/// A range of the buffer, and a link to the next piece.
#[derive(Debug)]
struct Piece {
    bytes: Range<usize>,
    next: usize,
}

/// The pieces written since the last complete message.
#[derive(Debug, Default)]
pub(super) struct Pieces {
    bytes: Vec<u8>,
    pieces: Vec<Piece>,
}

// === impl Pieces ===

impl Pieces {
    /// Creates a piece from the bytes that `write` appends.
    pub(super) fn piece(&mut self, write: impl FnOnce(&mut Vec<u8>)) -> Chain {
        let start = self.bytes.len();
        write(&mut self.bytes);
        let bytes = start..self.bytes.len();
        if bytes.is_empty() {
            return Chain::default();
        }
        let (at, length) = (self.pieces.len(), bytes.len());
        self.pieces.push(Piece { bytes, next: at });
        Chain { first: at, last: at, length }
    }

    /// Concatenates two chains.
    pub(super) fn join(&mut self, front: Chain, back: Chain) -> Chain {
        if front.length == 0 {
            return back;
        }
        if back.length == 0 {
            return front;
        }
        self.pieces[front.last].next = back.first;
        Chain { first: front.first, last: back.last, length: front.length + back.length }
    }

    /// Wraps a message in a field.
    pub(super) fn wrap(&mut self, number: u32, message: Chain) -> Chain {
        let header = self.piece(|out| put::header(out, number, message.length));
        self.join(header, message)
    }

    /// Appends a chain to `out`, and clears all pieces.
    pub(super) fn drain_into(&mut self, chain: Chain, out: &mut Vec<u8>) {
        out.reserve(chain.length);
        let (mut at, mut remaining) = (chain.first, chain.length);
        while remaining > 0 {
            let Piece { bytes, next } = &self.pieces[at];
            out.extend_from_slice(&self.bytes[bytes.clone()]);
            remaining -= bytes.len();
            at = *next;
        }
        self.bytes.clear();
        self.pieces.clear();
    }
}
