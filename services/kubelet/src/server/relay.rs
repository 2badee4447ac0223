//! Relays a client's SPDY connection to the runtime without losing the end of the output.
//!
//! The runtime closes its socket as soon as it has written a command's last output, though megabytes may still be
//! queued for a slow client. Any byte sent to it then causes a TCP reset, which discards them, and kubectl sends a ping
//! every five seconds. A ping is therefore held back until the output is idle, which is also the only time that it is
//! needed.

use super::runtime::SpdyConnection;
use super::spdy;
use actix_web::body::BodyStream;
use actix_web::{HttpResponse, web};
use bytes::{Bytes, BytesMut};
use futures::{Stream, StreamExt as _};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::watch;
use trireme_https::{PROTOCOL_VERSION, Upgrade};
use trireme_service::tasks;

/// Once no output has arrived for this long, none is queued in the runtime.
const IDLE_TIMEOUT: Duration = Duration::from_millis(500);
const CHUNK_SIZE: usize = 32 << 10;

/// Joins the client's connection to that of a runtime which has switched protocols.
pub(super) async fn splice(mut response: http::Response<Incoming>, input: web::Payload) -> hyper::Result<HttpResponse> {
    let conn: SpdyConnection = TokioIo::new(hyper::upgrade::on(&mut response).await?);
    let (from_runtime, mut to_runtime) = tokio::io::split(conn);
    let (waiting, is_waiting) = watch::channel(false);
    tasks::detach_local(async move {
        if let Err(error) = forward_input(input, &mut to_runtime, is_waiting).await {
            tracing::debug!(%error, "failed to forward input to the runtime");
        }
        // The runtime may have closed the connection already.
        let _ = to_runtime.shutdown().await;
    });
    let mut builder = HttpResponse::SwitchingProtocols();
    builder.upgrade(Upgrade::Spdy.name());
    for protocol in response.headers().get_all(PROTOCOL_VERSION) {
        builder.append_header((PROTOCOL_VERSION, protocol.as_bytes()));
    }
    Ok(builder.body(BodyStream::new(output(from_runtime, waiting))))
}

/// The runtime's output. `waiting` is true while the client is ready for more than the runtime has sent.
fn output(mut runtime: impl AsyncRead + Unpin, waiting: watch::Sender<bool>) -> impl Stream<Item = io::Result<Bytes>> {
    async_stream::try_stream! {
        loop {
            let mut chunk = BytesMut::with_capacity(CHUNK_SIZE);
            waiting.send_replace(true);
            let length = runtime.read_buf(&mut chunk).await?;
            waiting.send_replace(false);
            if length == 0 {
                break;
            }
            yield chunk.freeze();
        }
    }
}

async fn forward_input<E>(
    mut input: impl Stream<Item = Result<Bytes, E>> + Unpin,
    runtime: &mut (impl AsyncWrite + Unpin),
    mut is_waiting: watch::Receiver<bool>,
) -> io::Result<()> {
    let mut buffer = BytesMut::new();
    // A client waits for the reply before it sends its next ping.
    let mut pending_ping: Option<Bytes> = None;
    loop {
        tokio::select! {
            chunk = input.next() => {
                let Some(Ok(chunk)) = chunk else { return Ok(()) };
                buffer.extend_from_slice(&chunk);
                while let Some(frame) = spdy::split_frame(&mut buffer) {
                    if spdy::is_ping(&frame) {
                        pending_ping = Some(frame);
                    } else {
                        runtime.write_all(&frame).await?;
                    }
                }
            }
            Ok(()) = wait_idle(&mut is_waiting), if pending_ping.is_some() => {
                runtime.write_all(&pending_ping.take().unwrap_or_default()).await?;
            }
        }
    }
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
            result = forward_input(input, &mut kubelet, is_waiting) => panic!("{result:?}"),
            result = tokio::time::timeout(Duration::from_secs(30), check) => result.unwrap(),
        }
    }
}
