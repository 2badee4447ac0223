//! Inspects a connection's input before actix reads it, and holds back a request's head until it is complete.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use actix_web::dev::Extensions;
use bytes::{Buf as _, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::frames::{FrameWriter, GoawayHandle, HeaderLimit};
use crate::heads::HeadRewriter;
use crate::targets::TargetRewriter;

/// A connection whose request heads are rewritten.
pub(crate) struct InspectedStream<S> {
    stream: S,
    inspector: Inspector,
    /// Bytes that were read but not passed on yet.
    buffer: BytesMut,
    /// The number of bytes at the start of the buffer that are ready to be passed on.
    ready: usize,
    /// Whether the client's input has ended.
    has_ended: bool,
    /// Tracks the written frames, if enabled.
    frames: Option<FrameWriter>,
}

enum Inspector {
    Http1(HeadRewriter),
    Http2(HeaderLimit, TargetRewriter),
}

impl<S> InspectedStream<S> {
    /// `frames` tracks the output.
    pub(crate) fn new(stream: S, is_http2: bool, frames: Option<FrameWriter>) -> Self {
        let inspector = if is_http2 {
            Inspector::Http2(HeaderLimit::new(), TargetRewriter::new())
        } else {
            Inspector::Http1(HeadRewriter::new())
        };
        Self { stream, inspector, buffer: BytesMut::new(), ready: 0, has_ended: false, frames }
    }

    /// The handle that makes the client reconnect.
    pub(crate) fn goaway_handle(&self) -> Option<GoawayHandle> {
        self.frames.as_ref().map(FrameWriter::goaway_handle)
    }

    /// The underlying stream.
    pub(crate) fn stream(&self) -> &S {
        &self.stream
    }

    /// Adds the handle through which a request gets back what was taken out of its head.
    pub(crate) fn share_with(&self, data: &mut Extensions) {
        match &self.inspector {
            Inspector::Http1(heads) => _ = data.insert(heads.withheld.clone()),
            Inspector::Http2(_, targets) => _ = data.insert(targets.targets.clone()),
        }
    }

    /// Rewrites the start of the buffer, and returns the number of bytes that can now be passed on.
    fn inspect(&mut self) -> io::Result<usize> {
        match &mut self.inspector {
            Inspector::Http1(heads) => Ok(heads.rewrite(&mut self.buffer)),
            Inspector::Http2(limit, targets) => {
                let ready = targets.rewrite(&mut self.buffer);
                limit.check(&self.buffer[..ready])?;
                Ok(ready)
            }
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for InspectedStream<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if this.buffer.is_empty() && matches!(&this.inspector, Inspector::Http1(heads) if heads.is_finished()) {
            return Pin::new(&mut this.stream).poll_read(cx, buf);
        }

        if this.ready == 0 {
            this.ready = this.inspect()?;
        }
        while this.ready == 0 && !this.has_ended && buf.remaining() > 0 {
            // The caller's buffer is only borrowed for the read.
            let before = buf.filled().len();
            ready!(Pin::new(&mut this.stream).poll_read(cx, buf))?;
            this.has_ended = buf.filled().len() == before;
            this.buffer.extend_from_slice(&buf.filled()[before..]);
            buf.set_filled(before);
            this.ready = this.inspect()?;
        }

        let len = this.ready.min(buf.remaining());
        buf.put_slice(&this.buffer[..len]);
        this.buffer.advance(len);
        this.ready -= len;
        if this.buffer.is_empty() {
            // Free the buffer, since most connections are long-lived and idle.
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

#[cfg(test)]
mod properties;

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

    use super::*;

    /// Feeds these parts to an HTTP/1.1 connection one by one. Returns what is read, and whether it requested SPDY.
    async fn read_inspected(parts: &[&str]) -> (String, bool) {
        let (mut client, server) = duplex(1 << 20);
        let mut inspected = InspectedStream::new(server, false, None);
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
        let is_spdy = matches!(&inspected.inspector, Inspector::Http1(heads) if heads.withheld.is_spdy());
        (String::from_utf8(output).unwrap(), is_spdy)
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
                &["POST /exec HTTP/1.1\r\nupgrade:spdy/3.1\r\nConnection: upgrade\r", "\n\r", "\n\u{1}first", " frame"],
                "POST /exec HTTP/1.1\r\nUpgrade: websocket\r\nConnection: upgrade\r\n\r\n\u{1}first frame",
            ),
            // A proxy may reuse a connection for an upgrade.
            (
                &["GET / HTTP/1.1\r\n\r\n", "POST /exec HTTP/1.1\r\nConnection: Upgrade\r\nUpgrade: SPDY/3.1\r\n\r\n"],
                "GET / HTTP/1.1\r\n\r\nPOST /exec HTTP/1.1\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n",
            ),
        ] {
            assert_eq!(read_inspected(input).await, (expected.to_owned(), true));
        }
    }

    #[tokio::test]
    async fn only_targets_are_escaped() {
        let request = |target: &str| format!("POST {target} HTTP/1.1\r\nX: <\r\ncontent-length: 5\r\n\r\n<>\r\n\"\r\n");
        let input = request("/<a>?b=\"c\"#").repeat(2);
        let expected = request("/%3Ca%3E?b=%22c%22%23").repeat(2);

        for at in 0..input.len() {
            let (first, second) = input.split_at(at);
            assert_eq!(read_inspected(&[first, second]).await, (expected.clone(), false), "split at {at}");
        }
    }

    #[tokio::test]
    async fn only_the_first_content_type_is_kept() {
        let input = "PATCH / HTTP/1.1\r\nContent-Type: a/b\r\nX: y\r\ncontent-type: c/d\r\n\r\n";
        let expected = "PATCH / HTTP/1.1\r\nContent-Type: a/b\r\nX: y\r\n\r\n";
        assert_eq!(read_inspected(&[input]).await, (expected.to_owned(), false));
    }

    #[tokio::test]
    async fn other_requests_pass_unchanged() {
        let spdy = "Connection: Upgrade\r\nUpgrade: SPDY/3.1\r\n\r\n";
        let long = format!("GET / HTTP/1.1\r\nX: {}\r\n{spdy}", "x".repeat(512 << 10));
        let with_headers = |count: usize| format!("GET / HTTP/1.1\r\n{}\r\n", "X: y\r\n".repeat(count));
        let accepted_by_actix = with_headers(96);
        let too_many = with_headers(4097);
        for parts in [
            // Nothing is inspected after an upgrade or a chunked body.
            &["GET / HTTP/1.1\r\nUpgrade: websocket\r\n\r\n", "GET /< HTTP/1.1\r\n", spdy][..],
            &["POST / HTTP/1.1\r\nContent-Length: 20\r\n\r\nUpgrade: SPDY/3.1\r\n\r\n"],
            &["GET / HTTP/1.1\r\nConnection: Upgrade\r\nX: Upgrade: SPDY/3.1\r\n\r\n"],
            // Neither of these is a SPDY upgrade.
            &["POST / HTTP/1.1\r\nUpgrade: SPDY/3.1\r\nContent-Length: 1\r\n\r\nx"],
            &["GET / HTTP/1.1\r\nUpgrade: websocket\r\n", spdy],
            // A malformed head must not become a valid one.
            &["GET / HTTP/1.1\r\nConnection: Upgrade\r\nUpgrade:\rSPDY/3.1\r\n\r\n"],
            &["G<T / HTTP/1.1\r\n\r\n"],
            &["G#T / HTTP/1.1\r\n\r\n"],
            &[accepted_by_actix.as_str()],
            &[too_many.as_str()],
            &["POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n3\r\n<\n\n\r\n0\r\n\r\n"],
            &["GET / HTTP/1.0\n\n"],
            &[long.as_str()],
            &[],
        ] {
            assert_eq!(read_inspected(parts).await, (parts.concat(), false));
        }
    }

    #[tokio::test]
    async fn head_without_carriage_returns_is_not_delayed() {
        let (mut client, server) = duplex(64);
        let mut inspected = InspectedStream::new(server, false, None);
        client.write_all(b"GET / HTTP/1.0\n\n").await.unwrap();
        let mut read = [0; 16];
        // The client waits for its response, and does not close.
        inspected.read_exact(&mut read).await.unwrap();
        assert_eq!(&read, b"GET / HTTP/1.0\n\n");
    }
}
