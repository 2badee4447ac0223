//! Tracks the frame boundaries of an HTTP/2 connection.
//!
//! Actix never sends GOAWAY, so [`send_goaway`] inserts one between two frames. It also has no setting for the size of
//! a request's headers, and would buffer 16 MiB of them, so [`HeaderLimit`] watches the input.

use std::cell::Cell;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use actix_web::HttpRequest;
use tokio::io::AsyncWrite;

/// The length of a frame header.
pub(crate) const FRAME_HEADER_LEN: usize = 9;
/// A GOAWAY with the maximum stream ID, so that open streams continue.
const GOAWAY: &[u8] = &goaway(u32::MAX >> 1);
/// The frames whose header block may continue in the next frame: HEADERS, PUSH_PROMISE, CONTINUATION.
const HEADER_FRAME_TYPES: [u8; 3] = [1, 5, 9];
/// The flag that ends a header block.
const END_HEADERS: u8 = 4;
/// The length of the preface that precedes a client's first frame.
pub(crate) const PREFACE_LEN: usize = 24;
/// The maximum size of a request's header frames, like Go's `MaxHeaderBytes` in kube-apiserver.
const MAX_HEADER_BLOCK: usize = 1 << 20;

/// A GOAWAY (RFC 9113, 6.8) with no error. It promises that later streams are not processed.
pub(crate) const fn goaway(last_stream: u32) -> [u8; FRAME_HEADER_LEN + 8] {
    let [a, b, c, d] = last_stream.to_be_bytes();
    [0, 0, 8, 7, 0, 0, 0, 0, 0, a, b, c, d, 0, 0, 0, 0]
}

/// Whether the client should reconnect. Shared with the connection's data.
#[derive(Debug, Clone, Default)]
pub(crate) struct GoawayHandle(Rc<Cell<bool>>);

/// Sends a GOAWAY, so that an HTTP/2 client uses a new connection for its next requests, if the server's
/// [settings](crate::Settings::retires) allow it. Requests in flight continue. Does nothing for HTTP/1.1, which has
/// `Connection: close` for this.
pub fn send_goaway(http: &HttpRequest) {
    if let Some(goaway_handle) = http.conn_data::<GoawayHandle>() {
        goaway_handle.0.set(true);
    }
}

/// Tracks the frames written to a client.
#[derive(Debug)]
pub(crate) struct FrameWriter {
    goaway_handle: GoawayHandle,
    /// The part of the GOAWAY that is not written yet.
    goaway: &'static [u8],
    position: Position,
}

/// The fields of a frame's header.
pub(crate) struct FrameHeader {
    pub(crate) kind: u8,
    pub(crate) flags: u8,
    pub(crate) stream: u32,
}

/// A position in a sequence of frames.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Position {
    header: [u8; FRAME_HEADER_LEN],
    /// The number of frame header bytes written.
    header_len: usize,
    /// The number of payload bytes remaining.
    payload_remaining: usize,
    /// Whether a header block continues in the next frame, so that nothing may be inserted.
    in_header_block: bool,
    /// Whether any frame was written. The first must be the server's SETTINGS.
    has_started: bool,
    /// The size of the latest header block's frames so far.
    block_len: usize,
}

/// Fails a connection whose client sends an oversized header block.
#[derive(Debug)]
pub(crate) struct HeaderLimit(Position);

// === impl HeaderLimit ===

impl HeaderLimit {
    pub(crate) fn new() -> Self {
        Self(Position::before_preface())
    }

    /// Checks the next bytes from the client.
    pub(crate) fn check(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            bytes = &bytes[self.0.step(bytes)..];
            if self.0.block_len > MAX_HEADER_BLOCK {
                return Err(io::Error::new(io::ErrorKind::InvalidData, "request headers are too large"));
            }
        }
        Ok(())
    }
}

// === impl FrameWriter ===

impl FrameWriter {
    pub(crate) fn new() -> Self {
        Self { goaway_handle: GoawayHandle::default(), goaway: GOAWAY, position: Position::default() }
    }

    /// The handle to store in the connection's data.
    pub(crate) fn goaway_handle(&self) -> GoawayHandle {
        self.goaway_handle.clone()
    }

    fn is_goaway_pending(&self) -> bool {
        self.goaway_handle.0.get() && !self.goaway.is_empty()
    }

    /// Writes to the client, inserting a requested GOAWAY at the first opportunity.
    pub(crate) fn poll_write<S: AsyncWrite + Unpin>(
        &mut self,
        stream: &mut S,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let mut limit = bytes.len();
        if self.is_goaway_pending() && !self.position.at_boundary() {
            limit = self.position.until_boundary(bytes);
        }
        while self.is_goaway_pending() && self.position.at_boundary() {
            let written = ready!(Pin::new(&mut *stream).poll_write(cx, self.goaway))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.goaway = &self.goaway[written..];
        }
        let written = ready!(Pin::new(stream).poll_write(cx, &bytes[..limit]))?;
        self.position.advance(&bytes[..written]);
        Poll::Ready(Ok(written))
    }

    /// Like `poll_write`, for vectored writes.
    pub(crate) fn poll_write_vectored<S: AsyncWrite + Unpin>(
        &mut self,
        stream: &mut S,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.is_goaway_pending() {
            let first = parts.iter().find(|part| !part.is_empty());
            return self.poll_write(stream, cx, first.map_or(&[][..], |part| &part[..]));
        }
        let written = ready!(Pin::new(stream).poll_write_vectored(cx, parts))?;
        let mut remaining = written;
        for part in parts {
            let len = remaining.min(part.len());
            self.position.advance(&part[..len]);
            remaining -= len;
        }
        Poll::Ready(Ok(written))
    }
}

// === impl Position ===

impl Position {
    /// The start of a client's input.
    pub(crate) fn before_preface() -> Self {
        Self { payload_remaining: PREFACE_LEN, ..Self::default() }
    }

    /// Consumes bytes up to the end of the next frame header. Returns `None` if they end first.
    pub(crate) fn next_frame(&mut self, bytes: &mut &[u8]) -> Option<FrameHeader> {
        while !bytes.is_empty() {
            let is_in_header = self.payload_remaining == 0;
            *bytes = &bytes[self.step(bytes)..];
            if is_in_header && self.header_len == 0 {
                let [_, _, _, kind, flags, stream @ ..] = self.header;
                // The first bit is reserved.
                return Some(FrameHeader { kind, flags, stream: u32::from_be_bytes(stream) & (u32::MAX >> 1) });
            }
        }
        None
    }

    /// Whether a frame can be inserted here.
    pub(crate) fn at_boundary(&self) -> bool {
        self.has_started && self.header_len == 0 && self.payload_remaining == 0 && !self.in_header_block
    }

    /// Advances to the end of the current header or frame, or of these bytes. Returns the number of bytes consumed.
    fn step(&mut self, bytes: &[u8]) -> usize {
        if self.payload_remaining > 0 {
            let len = self.payload_remaining.min(bytes.len());
            self.payload_remaining -= len;
            return len;
        }
        let len = (FRAME_HEADER_LEN - self.header_len).min(bytes.len());
        self.header[self.header_len..self.header_len + len].copy_from_slice(&bytes[..len]);
        self.header_len += len;
        if self.header_len == FRAME_HEADER_LEN {
            let [high, middle, low, kind, flags, ..] = self.header;
            self.payload_remaining = u32::from_be_bytes([0, high, middle, low]) as usize;
            if HEADER_FRAME_TYPES.contains(&kind) {
                self.block_len =
                    FRAME_HEADER_LEN + self.payload_remaining + if self.in_header_block { self.block_len } else { 0 };
                self.in_header_block = flags & END_HEADERS == 0;
            }
            self.header_len = 0;
            self.has_started = true;
        }
        len
    }

    fn advance(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let len = self.step(bytes);
            bytes = &bytes[len..];
        }
    }

    /// The number of these bytes before a frame can be inserted.
    fn until_boundary(mut self, bytes: &[u8]) -> usize {
        let mut consumed = 0;
        while consumed < bytes.len() && !self.at_boundary() {
            consumed += self.step(&bytes[consumed..]);
        }
        consumed
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use super::*;

    fn frame(kind: u8, flags: u8, body: &[u8]) -> Vec<u8> {
        [&[0, 0, body.len() as u8, kind, flags, 0, 0, 0, 1][..], body].concat()
    }

    #[test]
    fn only_an_oversized_header_block_fails_the_connection() {
        let mut limit = HeaderLimit::new();
        limit.check(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").unwrap();
        let request = [frame(1, 0, &[0; 200]), frame(9, END_HEADERS, &[0; 200]), frame(0, 1, &[1; 200])].concat();
        request.repeat(10_000).chunks(1000).for_each(|bytes| limit.check(bytes).unwrap());

        let continuation = frame(9, 0, &[0; 247]);
        limit.check(&frame(1, 0, &[0; 247])).unwrap();
        limit.check(&continuation.repeat(MAX_HEADER_BLOCK / 256 - 1)).unwrap();
        assert_eq!(limit.check(&continuation).unwrap_err().kind(), io::ErrorKind::InvalidData);
    }

    #[tokio::test]
    async fn goaway_is_sent_between_frames_and_outside_header_blocks() {
        // Settings, headers in two frames, data.
        let frames = [frame(4, 0, b""), frame(1, 0, b"abc"), frame(9, END_HEADERS, b"de"), frame(0, 1, b"data")];
        let (settings, response) = (frames[0].len(), frames[..3].concat().len());
        let all = frames.concat();
        for size in [1, 4, 9, 100] {
            for requested in 0..all.len() {
                let (mut written, mut out, mut writer) = (0, Vec::new(), FrameWriter::new());
                let mut goaway_at = None;
                while written < all.len() {
                    if written >= requested && goaway_at.is_none() {
                        writer.goaway_handle().0.set(true);
                        goaway_at = Some(written);
                    }
                    let part = &all[written..all.len().min(written + size)];
                    written += match written % 2 {
                        0 => poll_fn(|cx| writer.poll_write(&mut out, cx, part)).await.unwrap(),
                        _ => {
                            let parts = [IoSlice::new(&[]), IoSlice::new(part)];
                            poll_fn(|cx| writer.poll_write_vectored(&mut out, cx, &parts)).await.unwrap()
                        }
                    };
                }
                let boundary =
                    [settings, response].into_iter().find(|boundary| goaway_at.is_some_and(|at| at <= *boundary));
                let expected = match boundary {
                    Some(boundary) => [&all[..boundary], GOAWAY, &all[boundary..]].concat(),
                    None => all.clone(),
                };
                assert_eq!(out, expected, "requested after {requested} bytes, in parts of {size}");
            }
        }
    }
}
