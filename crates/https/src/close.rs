//! Closes an idle HTTP/2 connection at shutdown.
//!
//! A client that is still reading a response sends WINDOW_UPDATE frames, and a closed socket would answer them with a
//! reset that discards the rest. So the connection is only half-closed, and read until the client closes it too.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};

use crate::frames;

/// How long a client has to close its side, like `goAwayTimeout` in Go's server.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// A close in progress.
pub(crate) struct Close {
    /// The part of the GOAWAY that is not written yet. It lets the client retry a request that is on its way.
    goaway: Vec<u8>,
    /// Starts once all output has been passed to the socket.
    timeout: Option<Pin<Box<Sleep>>>,
}

impl Close {
    pub(crate) fn new(last_stream: u32) -> Self {
        Self { goaway: frames::goaway(last_stream).to_vec(), timeout: None }
    }

    /// Ready once the connection can be dropped. Discards the client's input.
    pub(crate) fn poll<S: AsyncRead + AsyncWrite + Unpin>(
        &mut self,
        stream: &mut S,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        while !self.goaway.is_empty() {
            match ready!(Pin::new(&mut *stream).poll_write(cx, &self.goaway))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                len => _ = self.goaway.drain(..len),
            }
        }
        if self.timeout.is_none() {
            ready!(Pin::new(&mut *stream).poll_shutdown(cx))?;
        }
        let timeout = self.timeout.get_or_insert_with(|| Box::pin(sleep(CLOSE_TIMEOUT)));
        let mut discarded = [0; 1024];
        while timeout.as_mut().poll(cx).is_pending() {
            let mut input = ReadBuf::new(&mut discarded);
            ready!(Pin::new(&mut *stream).poll_read(cx, &mut input))?;
            if input.filled().is_empty() {
                break;
            }
        }
        Poll::Ready(Ok(()))
    }
}
