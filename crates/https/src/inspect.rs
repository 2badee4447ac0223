//! Inspects the head of a connection's first request before actix reads it.
//!
//! Later requests pass unchanged. Clients open a new connection for each SPDY upgrade.

use std::cell::Cell;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::frames::{FrameWriter, GoawayHandle, HeaderLimit};

/// The read size while waiting for the request head.
const CHUNK_BYTES: usize = 4 << 10;
/// A longer head is not inspected.
const MAX_HEAD_BYTES: usize = 64 << 10;
/// The replacement header, which actix accepts.
const WEBSOCKET_UPGRADE: &[u8] = b"Upgrade: websocket\r\n";

/// Whether a connection's first request was a SPDY upgrade. It is shared, because the connection's data is created
/// before the head arrives.
#[derive(Debug, Clone, Default)]
pub(crate) struct SpdyFlag(Rc<Cell<bool>>);

/// A connection whose first request head is inspected.
#[derive(Debug)]
pub(crate) struct InspectedStream<S> {
    stream: S,
    spdy: SpdyFlag,
    /// Bytes that were read but not passed on yet.
    buffer: BytesMut,
    /// Whether the head is still incomplete.
    inspecting: bool,
    /// Tracks the written frames, if enabled.
    frames: Option<FrameWriter>,
    /// Tracks the frames that are read, for HTTP/2.
    header_limit: Option<HeaderLimit>,
}

// === impl SpdyFlag ===

impl SpdyFlag {
    pub(crate) fn requested(&self) -> bool {
        self.0.get()
    }
}

// === impl InspectedStream ===

impl<S> InspectedStream<S> {
    /// Inspects the first head if `inspecting`, for HTTP/1.1. `frames` tracks the output.
    pub(crate) fn new(stream: S, inspecting: bool, frames: Option<FrameWriter>) -> Self {
        let header_limit = (!inspecting).then(HeaderLimit::new);
        Self { stream, spdy: SpdyFlag::default(), buffer: BytesMut::new(), inspecting, frames, header_limit }
    }

    /// The handle that makes the client reconnect.
    pub(crate) fn goaway_handle(&self) -> Option<GoawayHandle> {
        self.frames.as_ref().map(FrameWriter::goaway_handle)
    }

    /// The underlying stream.
    pub(crate) fn stream(&self) -> &S {
        &self.stream
    }

    /// Whether the first head requested SPDY, once it has arrived.
    pub(crate) fn spdy(&self) -> SpdyFlag {
        self.spdy.clone()
    }

    /// Buffers the bytes read while the head is incomplete.
    fn inspect(&mut self, read: &[u8]) {
        // The empty line may have come in two parts.
        let scanned = self.buffer.len().saturating_sub(2);
        self.buffer.extend_from_slice(read);
        let end = find_head_end(&self.buffer[scanned..]);
        if let Some(end) = end {
            self.spdy.0.set(rewrite_spdy_upgrade(&mut self.buffer, scanned + end));
        }
        self.inspecting = end.is_none() && !read.is_empty() && self.buffer.len() < MAX_HEAD_BYTES;
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for InspectedStream<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if let Some(limit) = &mut this.header_limit {
            let before = buf.filled().len();
            ready!(Pin::new(&mut this.stream).poll_read(cx, buf))?;
            return Poll::Ready(limit.check(&buf.filled()[before..]));
        }
        while this.inspecting {
            let mut chunk = [0; CHUNK_BYTES];
            let mut read = ReadBuf::new(&mut chunk);
            ready!(Pin::new(&mut this.stream).poll_read(cx, &mut read))?;
            this.inspect(read.filled());
        }
        if this.buffer.is_empty() {
            return Pin::new(&mut this.stream).poll_read(cx, buf);
        }
        let len = this.buffer.len().min(buf.remaining());
        buf.put_slice(&this.buffer[..len]);
        this.buffer.advance(len);
        if this.buffer.is_empty() {
            // Free the buffer, since most connections are long-lived and no longer need it.
            this.buffer = BytesMut::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for InspectedStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let this = &mut *self;
        match &mut this.frames {
            Some(frames) => frames.poll_write(&mut this.stream, cx, buf),
            None => Pin::new(&mut this.stream).poll_write(cx, buf),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = &mut *self;
        match &mut this.frames {
            Some(frames) => frames.poll_write_vectored(&mut this.stream, cx, bufs),
            None => Pin::new(&mut this.stream).poll_write_vectored(cx, bufs),
        }
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

/// Where the first empty line ends. Some clients write no carriage returns.
fn find_head_end(text: &[u8]) -> Option<usize> {
    (0..text.len()).find_map(|at| match &text[at..] {
        [b'\n', b'\n', ..] => Some(at + 2),
        [b'\n', b'\r', b'\n', ..] => Some(at + 3),
        _ => None,
    })
}

/// Replaces a SPDY upgrade in the head (up to `end`) with WebSocket. Returns whether it did.
fn rewrite_spdy_upgrade(buffer: &mut BytesMut, end: usize) -> bool {
    let mut next = 0;
    let line = buffer[..end].split_inclusive(|byte| *byte == b'\n').find_map(|line| {
        let start = next;
        next += line.len();
        requests_spdy(line).then_some(start..next)
    });
    let Some(line) = line else { return false };
    let rest = buffer.split_off(line.end);
    buffer.truncate(line.start);
    buffer.extend_from_slice(WEBSOCKET_UPGRADE);
    buffer.extend_from_slice(&rest);
    true
}

fn requests_spdy(line: &[u8]) -> bool {
    let Some(colon) = line.iter().position(|byte| *byte == b':') else { return false };
    let (name, value) = (&line[..colon], &line[colon + 1..]);
    name.eq_ignore_ascii_case(b"upgrade") && value.trim_ascii().eq_ignore_ascii_case(b"spdy/3.1")
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

    use super::*;

    /// Feeds these parts to a connection one by one. Returns what is read, and whether it requested SPDY.
    async fn read_inspected(parts: &[&str]) -> (String, bool) {
        let (mut client, server) = duplex(1 << 20);
        let mut inspected = InspectedStream::new(server, true, None);
        let (mut output, mut chunk) = (Vec::new(), [0; 7]);
        for part in parts {
            client.write_all(part.as_bytes()).await.unwrap();
            // Read whatever is available so far.
            let mut read = Box::pin(inspected.read(&mut chunk));
            let length = futures::poll!(&mut read);
            drop(read);
            if let Poll::Ready(length) = length {
                output.extend_from_slice(&chunk[..length.unwrap()]);
            }
        }
        drop(client);
        inspected.read_to_end(&mut output).await.unwrap();
        (String::from_utf8(output).unwrap(), inspected.spdy().requested())
    }

    #[tokio::test]
    async fn spdy_upgrade_is_presented_as_websocket() {
        for (input, expected) in [
            // As client-go writes it.
            (
                &["POST /exec HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: SPDY/3.1\r\n\
                     X-Stream-Protocol-Version: v4.channel.k8s.io\r\n\r\n"][..],
                "POST /exec HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
                 X-Stream-Protocol-Version: v4.channel.k8s.io\r\n\r\n",
            ),
            (
                &["POST /exec HTTP/1.1\r\nupgrade:spdy/3.1\r\nHost: a\r", "\n\r", "\n\u{1}first", " frame"],
                "POST /exec HTTP/1.1\r\nUpgrade: websocket\r\nHost: a\r\n\r\n\u{1}first frame",
            ),
        ] {
            assert_eq!(read_inspected(input).await, (expected.to_owned(), true));
        }
    }

    #[tokio::test]
    async fn other_requests_pass_unchanged() {
        let long = format!("GET / HTTP/1.1\r\nX: {}\r\nUpgrade: SPDY/3.1\r\n\r\n", "x".repeat(MAX_HEAD_BYTES));
        for parts in [
            // Only the first head is inspected.
            &["GET / HTTP/1.1\r\nUpgrade: websocket\r\n\r\n", "GET / HTTP/1.1\r\nUpgrade: SPDY/3.1\r\n\r\n"][..],
            &["POST / HTTP/1.1\r\nContent-Length: 20\r\n\r\nUpgrade: SPDY/3.1\r\n\r\n"],
            &["GET / HTTP/1.1\r\nX: Upgrade: SPDY/3.1\r\n\r\n"],
            &["GET / HTTP/1.0\n\n", "more"],
            &["no head"],
            &[long.as_str()],
            &[],
        ] {
            assert_eq!(read_inspected(parts).await, (parts.concat(), false));
        }
    }

    #[tokio::test]
    async fn head_without_carriage_returns_is_not_delayed() {
        let (mut client, server) = duplex(64);
        let mut inspected = InspectedStream::new(server, true, None);
        client.write_all(b"GET / HTTP/1.0\n\n").await.unwrap();
        let mut read = [0; 16];
        // The client waits for its response, and does not close.
        inspected.read_exact(&mut read).await.unwrap();
        assert_eq!(&read, b"GET / HTTP/1.0\n\n");
    }
}
