//! Tracks the frame boundaries of an HTTP/2 connection.
//!
//! Actix never sends GOAWAY, so [`retire`] inserts one between two frames. It also has no setting for the size of a
//! request's headers, and would buffer 16 MiB of them, so [`HeaderLimit`] watches the input.

use std::cell::Cell;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use actix_web::HttpRequest;
use tokio::io::AsyncWrite;

/// The length of a frame header.
const HEAD: usize = 9;
/// A GOAWAY (RFC 9113, 6.8) with no error and the maximum stream ID, so that open streams continue.
const GOAWAY: &[u8] = &[0, 0, 8, 7, 0, 0, 0, 0, 0, 0x7f, 0xff, 0xff, 0xff, 0, 0, 0, 0];
/// The frames whose header block may continue in the next frame: HEADERS, PUSH_PROMISE, CONTINUATION.
const HEADERS: [u8; 3] = [1, 5, 9];
/// The flag that ends a header block.
const END_HEADERS: u8 = 4;
/// The length of the preface that precedes a client's first frame.
const PREFACE: usize = 24;
/// The maximum size of a request's header frames, like Go's `MaxHeaderBytes` in kube-apiserver.
const MAX_HEADER_BLOCK: usize = 1 << 20;

/// Whether the client should reconnect. Shared with the connection's data.
#[derive(Debug, Clone, Default)]
pub(crate) struct Retirement(Rc<Cell<bool>>);

/// Makes an HTTP/2 client use a new connection for its next requests, if the server's
/// [settings](crate::Settings::retires) allow it. Requests in flight continue. Does nothing for HTTP/1.1, which has a
/// header for this.
pub fn retire(http: &HttpRequest) {
    if let Some(retirement) = http.conn_data::<Retirement>() {
        retirement.0.set(true);
    }
}

/// Tracks the frames written to a client.
#[derive(Debug)]
pub(crate) struct Frames {
    retirement: Retirement,
    /// The part of the GOAWAY that is not written yet.
    goaway: &'static [u8],
    position: Position,
}

/// The writer's position in the frame sequence.
#[derive(Debug, Clone, Copy, Default)]
struct Position {
    head: [u8; HEAD],
    /// The number of frame header bytes written.
    known: usize,
    /// The number of payload bytes remaining.
    rest: usize,
    /// Whether a header block continues in the next frame, so that nothing may be inserted.
    is_open: bool,
    /// Whether any frame was written. The first must be the server's SETTINGS.
    has_begun: bool,
    /// The size of the latest header block's frames so far.
    block: usize,
}

/// Fails a connection whose client sends an oversized header block.
#[derive(Debug)]
pub(crate) struct HeaderLimit(Position);

// === impl HeaderLimit ===

impl HeaderLimit {
    pub(crate) fn new() -> Self {
        Self(Position { rest: PREFACE, ..Position::default() })
    }

    /// Checks the next bytes from the client.
    pub(crate) fn check(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            bytes = &bytes[self.0.step(bytes)..];
            if self.0.block > MAX_HEADER_BLOCK {
                return Err(io::Error::new(io::ErrorKind::InvalidData, "request headers are too large"));
            }
        }
        Ok(())
    }
}

// === impl Frames ===

impl Frames {
    pub(crate) fn new() -> Self {
        Self { retirement: Retirement::default(), goaway: GOAWAY, position: Position::default() }
    }

    /// The handle to store in the connection's data.
    pub(crate) fn retirement(&self) -> Retirement {
        self.retirement.clone()
    }

    fn sends_goaway(&self) -> bool {
        self.retirement.0.get() && !self.goaway.is_empty()
    }

    /// Writes to the client, inserting a requested GOAWAY at the first opportunity.
    pub(crate) fn poll_write<S: AsyncWrite + Unpin>(
        &mut self,
        stream: &mut S,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let mut most = bytes.len();
        if self.sends_goaway() && !self.position.at_boundary() {
            most = self.position.until_boundary(bytes);
        }
        while self.sends_goaway() && self.position.at_boundary() {
            let written = ready!(Pin::new(&mut *stream).poll_write(cx, self.goaway))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.goaway = &self.goaway[written..];
        }
        let written = ready!(Pin::new(stream).poll_write(cx, &bytes[..most]))?;
        self.position.pass(&bytes[..written]);
        Poll::Ready(Ok(written))
    }

    /// The same for vectored writes.
    pub(crate) fn poll_write_vectored<S: AsyncWrite + Unpin>(
        &mut self,
        stream: &mut S,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.sends_goaway() {
            let first = parts.iter().find(|part| !part.is_empty());
            return self.poll_write(stream, cx, first.map_or(&[][..], |part| &part[..]));
        }
        let written = ready!(Pin::new(stream).poll_write_vectored(cx, parts))?;
        let mut left = written;
        for part in parts {
            let here = left.min(part.len());
            self.position.pass(&part[..here]);
            left -= here;
        }
        Poll::Ready(Ok(written))
    }
}

// === impl Position ===

impl Position {
    fn at_boundary(&self) -> bool {
        self.has_begun && self.known == 0 && self.rest == 0 && !self.is_open
    }

    /// Advances to the end of the current header or frame, or of these bytes. Returns the number of bytes consumed.
    fn step(&mut self, bytes: &[u8]) -> usize {
        if self.rest > 0 {
            let part = self.rest.min(bytes.len());
            self.rest -= part;
            return part;
        }
        let part = (HEAD - self.known).min(bytes.len());
        self.head[self.known..self.known + part].copy_from_slice(&bytes[..part]);
        self.known += part;
        if self.known == HEAD {
            let [high, middle, low, kind, flags, ..] = self.head;
            self.rest = u32::from_be_bytes([0, high, middle, low]) as usize;
            if HEADERS.contains(&kind) {
                self.block = HEAD + self.rest + if self.is_open { self.block } else { 0 };
                self.is_open = flags & END_HEADERS == 0;
            }
            self.known = 0;
            self.has_begun = true;
        }
        part
    }

    fn pass(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let part = self.step(bytes);
            bytes = &bytes[part..];
        }
    }

    /// The number of these bytes before a frame can be inserted.
    fn until_boundary(mut self, bytes: &[u8]) -> usize {
        let mut passed = 0;
        while passed < bytes.len() && !self.at_boundary() {
            passed += self.step(&bytes[passed..]);
        }
        passed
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
                let (mut written, mut out, mut passing) = (0, Vec::new(), Frames::new());
                let mut retired = None;
                while written < all.len() {
                    if written >= requested && retired.is_none() {
                        passing.retirement().0.set(true);
                        retired = Some(written);
                    }
                    let part = &all[written..all.len().min(written + size)];
                    written += match written % 2 {
                        0 => poll_fn(|cx| passing.poll_write(&mut out, cx, part)).await.unwrap(),
                        _ => {
                            let parts = [IoSlice::new(&[]), IoSlice::new(part)];
                            poll_fn(|cx| passing.poll_write_vectored(&mut out, cx, &parts)).await.unwrap()
                        }
                    };
                }
                let room = [settings, response].into_iter().find(|room| retired.is_some_and(|at| at <= *room));
                let expected = match room {
                    Some(room) => [&all[..room], GOAWAY, &all[room..]].concat(),
                    None => all.clone(),
                };
                assert_eq!(out, expected, "requested after {requested} bytes, in parts of {size}");
            }
        }
    }
}
