//! port-forward: relays connections to a Pod through the runtime. Neither direction blocks the other.

use super::runtime::SpdyConnection;
use super::spdy::{self, Frame, FrameReader, FrameWriter};
use super::websocket::{Codec, Input};
use actix_ws::{AggregatedMessage, AggregatedMessageStream, CloseCode, CloseReason, Session};
use bytes::{Bytes, BytesMut};
use futures::StreamExt as _;
use std::collections::HashMap;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, ReadHalf, WriteHalf};
use tokio::sync::mpsc;

const BUFFER_SIZE: usize = 32 << 10;
/// Each port takes two channels, and a channel number is one byte.
const MAX_PORTS: usize = 100;

/// Tunnels SPDY through a WebSocket without parsing it.
pub(super) async fn tunnel(session: Session, messages: AggregatedMessageStream, conn: SpdyConnection) {
    let (read, mut write) = tokio::io::split(conn);
    tokio::select! {
        () = tunnel_to_runtime(messages, session.clone(), &mut write) => {}
        () = tunnel_to_client(read, session.clone()) => {}
    }
    // Close both sides; either may be closed already.
    let _ = write.shutdown().await;
    let _ = session.close(Some(CloseReason { code: CloseCode::Normal, description: None })).await;
}

async fn tunnel_to_runtime(
    mut messages: AggregatedMessageStream,
    mut session: Session,
    write: &mut WriteHalf<SpdyConnection>,
) {
    loop {
        let done = match messages.next().await {
            Some(Ok(AggregatedMessage::Binary(data))) => write.write_all(&data).await.is_err(),
            Some(Ok(AggregatedMessage::Ping(data))) => session.pong(&data).await.is_err(),
            Some(Ok(AggregatedMessage::Close(_)) | Err(_)) | None => true,
            Some(Ok(_)) => false,
        };
        if done {
            return;
        }
    }
}

async fn tunnel_to_client(mut read: ReadHalf<SpdyConnection>, mut session: Session) {
    let mut buffer = BytesMut::with_capacity(BUFFER_SIZE);
    while let Ok(1..) = read.read_buf(&mut buffer).await {
        if session.binary(buffer.split().freeze()).await.is_err() {
            return;
        }
        buffer.reserve(BUFFER_SIZE);
    }
}

/// Relays two channels per port, data and error. Each begins with the port number.
pub(super) async fn relay_channels(
    mut session: Session,
    messages: AggregatedMessageStream,
    codec: Codec,
    conn: SpdyConnection,
    ports: Vec<u16>,
) {
    let (frames, mut streams) = spdy::session(conn);
    let outcome: std::io::Result<()> = async {
        let by_channel = open(&mut session, codec, &mut streams, &ports).await?;
        let by_stream = by_channel.iter().map(|(channel, stream)| (*stream, *channel)).collect();
        let (pings, pings_rx) = mpsc::channel(8);
        tokio::select! {
            result = copy_to_runtime(messages, session.clone(), codec, &mut streams, &by_channel, pings_rx) => result,
            result = copy_to_client(frames, session.clone(), codec, by_stream, pings) => result,
        }
    }
    .await;
    if let Err(error) = outcome {
        tracing::debug!(%error, "forwarded connection failed");
    }
    streams.close().await;
    let _ = session.close(Some(CloseReason { code: CloseCode::Normal, description: None })).await;
}

/// Opens a runtime stream for each channel of the client.
async fn open(
    session: &mut Session,
    codec: Codec,
    streams: &mut FrameWriter,
    ports: &[u16],
) -> std::io::Result<HashMap<u8, u32>> {
    let mut by_channel = HashMap::new();
    for (index, port) in (0u8..).zip(ports.iter().take(MAX_PORTS)) {
        let (number, id) = (port.to_string(), index.to_string());
        for (channel, kind) in [(index * 2 + 1, "error"), (index * 2, "data")] {
            let headers = [("streamtype", kind), ("port", number.as_str()), ("requestid", id.as_str())];
            let stream = streams.open(&headers).await?;
            by_channel.insert(channel, stream);
            if kind == "error" {
                streams.write_data(stream, &[], true).await?;
            }
        }
        // Clients read the data channel's port before the error channel's.
        for channel in [index * 2, index * 2 + 1] {
            codec.send(session, channel, &port.to_le_bytes()).await;
        }
    }
    Ok(by_channel)
}

async fn copy_to_runtime(
    mut messages: AggregatedMessageStream,
    mut session: Session,
    codec: Codec,
    streams: &mut FrameWriter,
    by_channel: &HashMap<u8, u32>,
    mut pings: mpsc::Receiver<u32>,
) -> std::io::Result<()> {
    loop {
        let message = tokio::select! {
            message = messages.next() => message,
            Some(id) = pings.recv() => {
                streams.pong(id).await?;
                continue;
            }
        };
        let Some(Ok(message)) = message else { return Ok(()) };
        if let AggregatedMessage::Ping(data) = &message
            && session.pong(data).await.is_err()
        {
            return Ok(());
        }
        match codec.decode(message) {
            Input::Data { channel, data } if channel % 2 == 0 => {
                if let Some(stream) = by_channel.get(&channel) {
                    streams.write_data(*stream, &data, false).await?;
                }
            }
            Input::Closed => return Ok(()),
            _ => {}
        }
    }
}

async fn copy_to_client(
    mut frames: FrameReader,
    mut session: Session,
    codec: Codec,
    mut by_stream: HashMap<u32, u8>,
    pings: mpsc::Sender<u32>,
) -> std::io::Result<()> {
    loop {
        let (stream, data, fin) = match frames.next().await? {
            Some(Frame::Data { stream, data, fin }) => (stream, data, fin),
            Some(Frame::Reset { stream }) => (stream, Bytes::new(), true),
            Some(Frame::Ping { id }) => {
                // A missed ping is harmless.
                let _ = pings.try_send(id);
                continue;
            }
            Some(Frame::Other) => continue,
            Some(Frame::GoAway) | None => return Ok(()),
        };
        let Some(channel) = by_stream.get(&stream).copied() else { continue };
        if !data.is_empty() && !codec.send(&mut session, channel, &data).await {
            return Ok(());
        }
        if fin {
            by_stream.remove(&stream);
            // Without a data channel there is nothing left to relay.
            if !by_stream.values().any(|channel| channel % 2 == 0) {
                return Ok(());
            }
        }
    }
}
