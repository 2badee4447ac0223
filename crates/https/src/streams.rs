//! Tracks the open streams of an HTTP/2 connection.
//!
//! The limit is added to the server's first SETTINGS frame, so that clients wait or open another connection. A client
//! that exceeds it anyway is disconnected. At shutdown, the connection is closed as soon as it has no open stream.
//!
//! Actix drops the handler of a stream that was reset, so a client cannot evade the limit by resetting each stream
//! (CVE-2023-44487).

use std::collections::BTreeSet;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures::FutureExt as _;
use futures::future::{Fuse, FusedFuture as _, LocalBoxFuture};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::close::Close;
use crate::frames::{FRAME_HEADER_LEN, Position};
use crate::resets::ResetPacer;

/// The default of kube-apiserver's `--http2-max-streams-per-connection`.
const MAX_STREAMS: u32 = 1000;
/// The identifier of `SETTINGS_MAX_CONCURRENT_STREAMS` (RFC 9113, 6.5.2).
const MAX_CONCURRENT_STREAMS: [u8; 2] = [0, 3];
const SETTING_LEN: u32 = 6;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const END_STREAM: u8 = 1;

/// A connection whose streams are tracked, if it uses HTTP/2.
pub(crate) struct TrackedStreams<S> {
    stream: S,
    state: Option<Box<State>>,
}

struct State {
    input: Position,
    output: Position,
    /// How much of the rewritten start of the SETTINGS frame is written. `None` once all of it is.
    settings_written: Option<usize>,
    /// The streams that were neither reset nor completely responded to.
    open: BTreeSet<u32>,
    last_stream: u32,
    pacer: ResetPacer,
    /// Completes when the server starts to shut down.
    shutdown: Fuse<LocalBoxFuture<'static, ()>>,
    close: Option<Close>,
}

// === impl TrackedStreams ===

impl<S> TrackedStreams<S> {
    pub(crate) fn new(stream: S, is_http2: bool, shutdown: impl Future<Output = ()> + 'static) -> Self {
        let state = || State {
            input: Position::before_preface(),
            output: Position::default(),
            settings_written: Some(0),
            open: BTreeSet::new(),
            last_stream: 0,
            pacer: ResetPacer::new(),
            shutdown: shutdown.boxed_local().fuse(),
            close: None,
        };
        Self { stream, state: is_http2.then(state).map(Box::new) }
    }

    pub(crate) fn get_ref(&self) -> &S {
        &self.stream
    }

    /// Output after the start of the close is discarded, since an error would end the connection early.
    fn is_closing(&self) -> bool {
        self.state.as_ref().is_some_and(|state| state.close.is_some())
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for TrackedStreams<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let Self { stream, state } = &mut *self;
        let Some(state) = state else { return Pin::new(stream).poll_read(cx, buf) };

        let before = buf.filled().len();
        if state.close.is_some() || state.pacer.poll_read(stream, cx, buf)?.is_pending() {
            ready!(state.poll_drained(cx));
            // Once this is ready, the server sees the end of the input and drops the connection.
            let last_stream = state.last_stream;
            return state.close.get_or_insert_with(|| Close::new(last_stream)).poll(stream, cx);
        }

        let outcome = state.on_read(&buf.filled()[before..]);
        if outcome.is_err() {
            buf.set_filled(before);
        }
        Poll::Ready(outcome)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for TrackedStreams<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        if self.is_closing() {
            return Poll::Ready(Ok(buf.len()));
        }
        let Self { stream, state } = &mut *self;
        let Some(state) = state else { return Pin::new(stream).poll_write(cx, buf) };
        // The server's first write is its whole SETTINGS frame.
        let start = state.settings_written.and(buf.first_chunk()).and_then(settings_with_limit);
        let written = match (&mut state.settings_written, start) {
            (Some(written), Some(start)) => {
                while *written < start.len() {
                    match ready!(Pin::new(&mut *stream).poll_write(cx, &start[*written..]))? {
                        0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                        len => *written += len,
                    }
                }
                FRAME_HEADER_LEN
            }
            _ => ready!(Pin::new(stream).poll_write(cx, buf))?,
        };
        state.settings_written = None;
        state.on_written(&buf[..written]);
        state.wake_if_drained(cx);
        Poll::Ready(Ok(written))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.is_closing() || self.state.as_ref().is_some_and(|state| state.settings_written.is_some()) {
            let first = bufs.iter().find(|buf| !buf.is_empty());
            return self.poll_write(cx, first.map_or(&[][..], |buf| &buf[..]));
        }
        let written = ready!(Pin::new(&mut self.stream).poll_write_vectored(cx, bufs))?;
        if let Some(state) = &mut self.state {
            let mut remaining = written;
            for buf in bufs {
                let len = remaining.min(buf.len());
                state.on_written(&buf[..len]);
                remaining -= len;
            }
            state.wake_if_drained(cx);
        }
        Poll::Ready(Ok(written))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// Returns a SETTINGS frame's header with a greater length, followed by the limit as its first setting.
fn settings_with_limit(header: &[u8; FRAME_HEADER_LEN]) -> Option<Vec<u8>> {
    let [high, middle, low, SETTINGS, 0, ..] = *header else { return None };
    let length = (u32::from_be_bytes([0, high, middle, low]) + SETTING_LEN).to_be_bytes();
    Some([&length[1..], &header[3..], &MAX_CONCURRENT_STREAMS, &MAX_STREAMS.to_be_bytes()].concat())
}

// === impl State ===

impl State {
    /// Ready once the server is shutting down, and every response has been written.
    fn poll_drained(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let is_idle = self.open.is_empty() && self.output.at_boundary() && !self.pacer.holds_input();
        let is_drained = is_idle && (self.shutdown.is_terminated() || self.shutdown.poll_unpin(cx).is_ready());
        if is_drained { Poll::Ready(()) } else { Poll::Pending }
    }

    /// Makes the server read again after its last response, since only a read closes the connection.
    fn wake_if_drained(&mut self, cx: &mut Context<'_>) {
        if self.poll_drained(cx).is_ready() {
            cx.waker().wake_by_ref();
        }
    }

    fn on_read(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while let Some(frame) = self.input.next_frame(&mut bytes) {
            match frame.kind {
                // HEADERS with an earlier ID are trailers.
                HEADERS if frame.stream > self.last_stream => {
                    self.last_stream = frame.stream;
                    self.open.insert(frame.stream);
                }
                RST_STREAM => _ = self.open.remove(&frame.stream),
                _ => {}
            }
            if self.open.len() > MAX_STREAMS as usize {
                return Err(io::Error::new(io::ErrorKind::InvalidData, "too many concurrent streams"));
            }
        }
        Ok(())
    }

    fn on_written(&mut self, mut bytes: &[u8]) {
        while let Some(frame) = self.output.next_frame(&mut bytes) {
            if frame.kind == RST_STREAM || (matches!(frame.kind, DATA | HEADERS) && frame.flags & END_STREAM != 0) {
                self.open.remove(&frame.stream);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};
    use tokio::time::{Instant, sleep};

    use super::*;

    const WINDOW_UPDATE: u8 = 8;

    fn frame(kind: u8, flags: u8, stream: u32) -> Vec<u8> {
        [&[0, 0, 1, kind, flags][..], &stream.to_be_bytes(), &[0]].concat()
    }

    #[test]
    fn finished_and_reset_streams_make_room() {
        let mut state = TrackedStreams::new((), true, std::future::pending()).state.unwrap();
        state.on_read(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").unwrap();
        let mut requests = (0..).map(|n| frame(HEADERS, END_STREAM, 2 * n + 1));
        let all: Vec<u8> = requests.by_ref().take(MAX_STREAMS as usize).flatten().collect();
        all.chunks(7).for_each(|bytes| state.on_read(bytes).unwrap());

        state.on_read(&[frame(HEADERS, END_STREAM, 1), frame(RST_STREAM, 0, 1)].concat()).unwrap();
        state.on_written(&[frame(DATA, END_STREAM, 3), frame(RST_STREAM, 0, 5), frame(HEADERS, 0, 7)].concat());
        requests.by_ref().take(3).for_each(|request| state.on_read(&request).unwrap());
        assert!(state.on_read(&requests.next().unwrap()).is_err());
    }

    /// Go's server waits for a second too.
    #[tokio::test(start_paused = true)]
    async fn a_connection_accepts_input_until_the_client_closes_it_or_a_second_passes() {
        for (closes, expected) in [(true, 900), (false, 1000)] {
            let (mut client, server) = duplex(64);
            let mut server = TrackedStreams::new(server, true, std::future::ready(()));
            server.write_all(&[0, 0, 0, SETTINGS, 0, 0, 0, 0, 0]).await.unwrap();
            let start = Instant::now();
            let serve = async move {
                assert_eq!(server.read(&mut [0; 64]).await.unwrap(), 0);
                start.elapsed()
            };
            let read_slowly = async {
                let mut output = Vec::new();
                client.read_to_end(&mut output).await.unwrap();
                assert!(output.ends_with(&crate::frames::goaway(0)), "{output:?}");
                for _ in 0..9 {
                    sleep(Duration::from_millis(100)).await;
                    client.write_all(&frame(WINDOW_UPDATE, 0, 0)).await.unwrap();
                }
                if closes {
                    client.shutdown().await.unwrap();
                }
            };
            assert_eq!(tokio::join!(biased; serve, read_slowly).0, Duration::from_millis(expected));
        }
    }
}
