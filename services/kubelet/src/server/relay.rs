//! Relays a client's SPDY connection to the runtime without losing the end of the output.
//!
//! The runtime closes its socket as soon as it has written a command's last output, though megabytes may still be
//! queued for a slow client. Any byte sent to it then causes a TCP reset, which discards them, and kubectl sends a ping
//! every five seconds. A ping is therefore held back until the output is idle, which is also the only time that it is
//! needed.
//!
//! The runtime also discards unread input when its connection closes. So the streams of a client that has left are
//! ended first, and the runtime gets some time to close the connection itself.

use super::bridge::Channels;
use super::spdy;
use actix_web::body::BodyStream;
use actix_web::{HttpResponse, web};
use bytes::{Bytes, BytesMut};
use futures::future::maybe_done;
use futures::{Stream, StreamExt as _};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use std::collections::BTreeMap;
use std::io;
use std::pin::pin;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use trireme_https::{PROTOCOL_VERSION, Upgrade};
use trireme_service::tasks;

/// Once no output has arrived for this long, none is queued in the runtime.
const IDLE_TIMEOUT: Duration = Duration::from_millis(500);
const CHUNK_SIZE: usize = 32 << 10;
/// A command has at most five streams. Further ones are not tracked.
const MAX_STREAMS: usize = 5;

/// Joins the client's connection to that of a runtime which has switched protocols.
pub(super) async fn splice(
    mut response: http::Response<Incoming>,
    input: web::Payload,
    exit_timeout: Duration,
    channels: Channels,
) -> hyper::Result<HttpResponse> {
    let (conn, guard) = channels.protect_output(Box::new(TokioIo::new(hyper::upgrade::on(&mut response).await?)));
    let (from_runtime, mut to_runtime) = tokio::io::split(conn);
    let (waiting, is_waiting) = watch::channel(false);
    let (client, chunks) = mpsc::channel(1);
    let input = async move {
        if let Err(error) = forward_input(input, &mut to_runtime, is_waiting, exit_timeout).await {
            tracing::debug!(%error, "failed to forward input to the runtime");
        }
        // The runtime may have closed the connection already.
        let _ = to_runtime.shutdown().await;
    };
    tasks::detach_local(async move {
        let _guard = guard;
        let mut input = pin!(maybe_done(input));
        let mut output = pin!(forward_output(from_runtime, client, waiting, exit_timeout));
        let has_ended = tokio::select! {
            () = &mut input => output.await,
            has_ended = &mut output => has_ended,
        };
        if has_ended {
            input.await;
        }
    });
    let mut builder = HttpResponse::SwitchingProtocols();
    builder.upgrade(Upgrade::Spdy.name());
    for protocol in response.headers().get_all(PROTOCOL_VERSION) {
        builder.append_header((PROTOCOL_VERSION, protocol.as_bytes()));
    }
    Ok(builder.body(BodyStream::new(ReceiverStream::new(chunks))))
}

/// Returns whether the output has ended, which it may not within `exit_timeout` of a client's disconnect. `waiting` is
/// true while the client is ready for more than the runtime has sent.
async fn forward_output(
    mut runtime: impl AsyncRead + Unpin,
    client: mpsc::Sender<io::Result<Bytes>>,
    waiting: watch::Sender<bool>,
    exit_timeout: Duration,
) -> bool {
    while let Ok(permit) = client.reserve().await {
        let mut chunk = BytesMut::with_capacity(CHUNK_SIZE);
        waiting.send_replace(true);
        let result = tokio::select! {
            result = runtime.read_buf(&mut chunk) => result,
            () = client.closed() => break,
        };
        waiting.send_replace(false);
        match result {
            Ok(0) => return true,
            Ok(_) => permit.send(Ok(chunk.freeze())),
            Err(error) => {
                permit.send(Err(error));
                return true;
            }
        }
    }
    tokio::time::timeout(exit_timeout, tokio::io::copy(&mut runtime, &mut tokio::io::sink())).await.is_ok()
}

async fn forward_input<E>(
    mut input: impl Stream<Item = Result<Bytes, E>> + Unpin,
    runtime: &mut (impl AsyncWrite + Unpin),
    mut is_waiting: watch::Receiver<bool>,
    exit_timeout: Duration,
) -> io::Result<()> {
    // Whether each stream with input was ended.
    let mut inputs = BTreeMap::new();
    let mut buffer = BytesMut::new();
    // A client waits for the reply before it sends its next ping.
    let mut pending_ping: Option<Bytes> = None;
    loop {
        tokio::select! {
            chunk = input.next() => {
                let Some(Ok(chunk)) = chunk else { break };
                buffer.extend_from_slice(&chunk);
                while let Some(frame) = spdy::split_frame(&mut buffer) {
                    if spdy::is_ping(&frame) {
                        pending_ping = Some(frame);
                    } else {
                        if inputs.len() < MAX_STREAMS {
                            inputs.extend(spdy::data_stream(&frame));
                        }
                        runtime.write_all(&frame).await?;
                    }
                }
            }
            Ok(()) = wait_idle(&mut is_waiting), if pending_ping.is_some() => {
                runtime.write_all(&pending_ping.take().unwrap_or_default()).await?;
            }
        }
    }
    if inputs.is_empty() || exit_timeout.is_zero() {
        return Ok(());
    }
    for (stream, _) in inputs.into_iter().filter(|(_, has_ended)| !has_ended) {
        runtime.write_all(&spdy::end_of_stream(stream)).await?;
    }
    // This returns when the output has ended.
    let _timed_out = tokio::time::timeout(exit_timeout, is_waiting.wait_for(|_| false)).await;
    Ok(())
}

/// Resolves when the output has been idle for [`IDLE_TIMEOUT`]. Fails when it has ended.
async fn wait_idle(is_waiting: &mut watch::Receiver<bool>) -> Result<(), watch::error::RecvError> {
    loop {
        is_waiting.wait_for(|waiting| *waiting).await?;
        match tokio::time::timeout(IDLE_TIMEOUT, is_waiting.changed()).await {
            Ok(changed) => changed?,
            Err(_) => return Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PING: [u8; 12] = [0x80, 3, 0, 6, 0, 0, 0, 4, 0, 0, 0, 1];
    const DATA: [u8; 10] = [0, 0, 0, 3, 0, 0, 0, 2, b'h', b'i'];

    #[tokio::test]
    async fn a_ping_waits_for_idle_output_but_data_does_not() {
        let bytes = Bytes::from([PING.as_slice(), &DATA].concat());
        let chunks = [bytes.slice(..5), bytes.slice(5..)].map(Ok::<_, ()>);
        let input = futures::stream::iter(chunks).chain(futures::stream::pending());
        let (mut kubelet, mut runtime) = tokio::io::duplex(64);
        let (waiting, is_waiting) = watch::channel(false);
        let check = async {
            let mut received = [0; 12];
            runtime.read_exact(&mut received[..10]).await.unwrap();
            assert_eq!(received[..10], DATA);
            assert!(tokio::time::timeout(2 * IDLE_TIMEOUT, runtime.read_u8()).await.is_err(), "the client is behind");
            waiting.send_replace(true);
            runtime.read_exact(&mut received).await.unwrap();
            assert_eq!(received, PING);
        };
        tokio::select! {
            result = forward_input(input, &mut kubelet, is_waiting, Duration::ZERO) => panic!("{result:?}"),
            result = tokio::time::timeout(Duration::from_secs(30), check) => result.unwrap(),
        }
    }
}
