//! Keeps a command's input from destroying the end of its output.
//!
//! The runtime closes its socket when the command has exited, though megabytes may still be queued there for a slow
//! client. Input that arrives afterwards causes a TCP reset, which discards them. So that queue is read into memory before
//! any input is sent.

use std::io;
use std::time::Duration;

use bytes::BytesMut;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, DuplexStream};
use tokio::time::{Instant, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};
use trireme_service::tasks;

use super::runtime::SpdyConnection;

const CHUNK_BYTES: usize = 128 << 10;
/// Twice what Linux queues in a socket by default. Input waits while this much is in memory.
const MAX_READ_AHEAD: usize = 8 << 20;
/// After this long without output, the runtime's queue is empty.
const IDLE_TIMEOUT: Duration = Duration::from_millis(2);
/// How long steady output may delay input.
const MAX_DELAY: Duration = Duration::from_millis(500);

/// Returns a connection to use instead of `runtime`, which lasts until the guard is dropped.
pub(super) fn protect(runtime: SpdyConnection) -> (SpdyConnection, DropGuard) {
    let (outer, inner) = tokio::io::duplex(CHUNK_BYTES);
    let ended = CancellationToken::new();
    let guard = ended.clone().drop_guard();
    tasks::detach(async move { drop(ended.run_until_cancelled(copy(runtime, inner)).await) });
    (Box::new(outer), guard)
}

async fn copy(runtime: impl AsyncRead + AsyncWrite, client: DuplexStream) -> io::Result<()> {
    let (mut from_runtime, mut to_runtime) = tokio::io::split(runtime);
    let (mut from_client, mut to_client) = tokio::io::split(client);
    let mut chunk = vec![0; CHUNK_BYTES];
    let mut input_chunk = vec![0; CHUNK_BYTES];
    let mut input = BytesMut::new();
    let mut output = BytesMut::new();
    let mut has_input = true;
    loop {
        let is_behind = output.len() >= CHUNK_BYTES;
        let takes_input = has_input && input.is_empty() && output.len() < MAX_READ_AHEAD;
        tokio::select! {
            biased;
            written = to_runtime.write_buf(&mut input), if !input.is_empty() => {
                if written.is_err() {
                    has_input = false;
                    input.clear();
                }
            }
            read = from_runtime.read(&mut chunk), if !is_behind => match read {
                Ok(length @ 1..) => output.extend_from_slice(&chunk[..length]),
                _ => break,
            },
            read = from_client.read(&mut input_chunk), if takes_input => {
                input.extend_from_slice(&input_chunk[..read?]);
                if is_behind && !read_queue(&mut from_runtime, &mut output).await {
                    break;
                }
                has_input = !input.is_empty();
                if !has_input {
                    let _closed_already = to_runtime.shutdown().await;
                }
            }
            written = to_client.write_buf(&mut output), if !output.is_empty() => written.map(drop)?,
        }
    }
    to_client.write_all(&output).await
}

/// Returns whether the connection is still open.
async fn read_queue(runtime: &mut (impl AsyncRead + Unpin), output: &mut BytesMut) -> bool {
    let limit = output.len() + MAX_READ_AHEAD;
    let deadline = Instant::now() + MAX_DELAY;
    while output.len() < limit && Instant::now() < deadline {
        output.reserve(CHUNK_BYTES);
        match timeout(IDLE_TIMEOUT, runtime.read_buf(output)).await {
            Ok(Ok(1..)) => {}
            Ok(_) => return false,
            Err(_idle) => break,
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn input_reaches_the_runtime_only_when_its_output_has_been_read() {
        const QUEUED: usize = 4 << 20;
        let (mut runtime, connection) = tokio::io::duplex(QUEUED);
        let (mut client, _guard) = protect(Box::new(connection));
        runtime.write_all(&vec![0; QUEUED]).await.unwrap();
        client.write_all(b"a").await.unwrap();
        assert_eq!(runtime.read_u8().await.unwrap(), b'a');
        assert_eq!(runtime.write(&vec![0; QUEUED]).await.unwrap(), QUEUED, "its queue must be empty");
        client.write_all(b"b").await.unwrap();
        drop(runtime);
        assert_eq!(client.read_to_end(&mut Vec::new()).await.unwrap(), 2 * QUEUED);
    }
}
