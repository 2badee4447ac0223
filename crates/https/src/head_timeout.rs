//! Times out the head of every HTTP/1.1 request. Actix does so only for a connection's first request: the first byte of
//! a later one stops its keep-alive timer and starts no other.

use std::cell::Cell;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use actix_web::body::{BodySize, BoxBody, MessageBody};
use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep_until};

/// The requests of a connection. Shared with the connection's data.
#[derive(Debug, Clone, Default)]
pub(crate) struct Requests(Rc<Counts>);

#[derive(Debug, Default)]
struct Counts {
    started: Cell<u64>,
    finished: Cell<u64>,
}

/// A request from the end of its head to the end of its response.
#[derive(Debug)]
pub(crate) struct InProgress(Requests);

/// A response body that keeps its request in progress.
pub(crate) struct TrackedBody {
    pub(crate) body: BoxBody,
    pub(crate) _request: Option<InProgress>,
}

/// A connection that fails if a request's head takes too long.
#[derive(Debug)]
pub(crate) struct HeadTimeout<S> {
    stream: S,
    requests: Option<Requests>,
    head: Duration,
    keep_alive: Duration,
    /// The deadline for the next head, and the number of requests before it.
    deadline: Option<(u64, Instant)>,
    timer: Option<Pin<Box<Sleep>>>,
}

// === impl Requests ===

impl Requests {
    pub(crate) fn start(&self) -> InProgress {
        self.0.started.update(|started| started + 1);
        InProgress(self.clone())
    }

    /// The number of requests so far, unless one is in progress.
    fn count_if_idle(&self) -> Option<u64> {
        Some(self.0.started.get()).filter(|started| *started == self.0.finished.get())
    }
}

impl Drop for InProgress {
    fn drop(&mut self) {
        self.0.0.finished.update(|finished| finished + 1);
    }
}

impl MessageBody for TrackedBody {
    type Error = <BoxBody as MessageBody>::Error;

    fn size(&self) -> BodySize {
        self.body.size()
    }

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Self::Error>>> {
        self.body.as_pin_mut().poll_next(cx)
    }
}

// === impl HeadTimeout ===

impl<S> HeadTimeout<S> {
    /// A `head` of zero disables the timeout, as it does in actix.
    pub(crate) fn new(stream: S, head: Duration, keep_alive: Duration) -> Self {
        let requests = (!head.is_zero()).then(Requests::default);
        Self { stream, requests, head, keep_alive, deadline: None, timer: None }
    }

    pub(crate) fn get_ref(&self) -> &S {
        &self.stream
    }

    /// The handle that the server reports requests to.
    pub(crate) fn requests(&self) -> Option<Requests> {
        self.requests.clone()
    }

    /// Returns the deadline for the head that follows `count` requests, after lowering it to `timeout` from now.
    fn lower_deadline(&mut self, count: u64, timeout: Duration) -> Option<Instant> {
        let current = self.deadline.filter(|(earlier, _)| *earlier == count).map(|(_, deadline)| deadline);
        let deadline = current.into_iter().chain(Instant::now().checked_add(timeout)).min()?;
        self.deadline = Some((count, deadline));
        Some(deadline)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for HeadTimeout<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        let read = Pin::new(&mut this.stream).poll_read(cx, buf);
        let Some(count) = this.requests.as_ref().and_then(Requests::count_if_idle) else { return read };
        if read.is_ready() {
            this.lower_deadline(count, this.head);
            return read;
        }
        // Part of a head may have arrived with the previous request, so even a silent connection has a deadline.
        let Some(deadline) = this.lower_deadline(count, this.keep_alive.saturating_add(this.head)) else { return read };
        let timer = this.timer.get_or_insert_with(|| Box::pin(sleep_until(deadline)));
        // A timer that is early is moved only when it fires, which spares most requests any work on it.
        if timer.deadline() > deadline {
            timer.as_mut().reset(deadline);
        }
        ready!(timer.as_mut().poll(cx));
        if timer.deadline() < deadline {
            timer.as_mut().reset(deadline);
            ready!(timer.as_mut().poll(cx));
        }
        Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, "timed out reading the request's head")))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for HeadTimeout<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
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
