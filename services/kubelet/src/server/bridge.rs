//! exec and attach: bridges the channels of a client's WebSocket and the runtime's SPDY streams.
//!
//! Neither direction may block the other: a command such as `cat` reads input only while its output is consumed.

use super::error_channel::Version;
use super::runtime;
use super::spdy::{self, Frame, FrameReader, FrameWriter};
use super::websocket::{Codec, Input};
use actix_ws::{AggregatedMessage, AggregatedMessageStream, CloseCode, CloseReason, Session};
use futures::StreamExt as _;
use std::collections::HashMap;
use tokio::sync::mpsc;

const STDIN: u8 = 0;
const STDOUT: u8 = 1;
const STDERR: u8 = 2;
const ERROR: u8 = 3;
const RESIZE: u8 = 4;

/// The protocol spoken with the runtime.
const RUNTIME_PROTOCOLS: [&str; 1] = ["v4.channel.k8s.io"];
/// A longer `Status` from the runtime is truncated.
const MAX_STATUS_BYTES: usize = 1 << 20;

/// Which streams a command has.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Channels {
    pub(super) stdin: bool,
    pub(super) stdout: bool,
    pub(super) stderr: bool,
    pub(super) tty: bool,
}

impl Channels {
    pub(super) fn any(self) -> bool {
        self.stdin || self.stdout || self.stderr
    }
}

/// The client's end.
pub(super) struct Client {
    pub(super) session: Session,
    pub(super) messages: AggregatedMessageStream,
    pub(super) codec: Codec,
    pub(super) version: Version,
}

/// Runs until the command exits or the client disconnects.
pub(super) async fn run(mut client: Client, url: String, channels: Channels) {
    // An empty message signals that the connection is established.
    let first_channel = if channels.stdout {
        STDOUT
    } else if channels.stderr {
        STDERR
    } else {
        ERROR
    };
    client.codec.send(&mut client.session, first_channel, &[]).await;
    let message = match connect(&url, channels).await {
        Ok((frames, streams, stream_ids)) => relay(&mut client, frames, streams, stream_ids).await,
        Err(error) => client.version.failure_message(&error.to_string()),
    };
    if !message.is_empty() {
        client.codec.send(&mut client.session, ERROR, message.as_bytes()).await;
    }
    // The client may have disconnected already.
    let _ = client.session.close(Some(CloseReason { code: CloseCode::Normal, description: None })).await;
}

async fn connect(url: &str, channels: Channels) -> crate::error::Result<(FrameReader, FrameWriter, HashMap<u8, u32>)> {
    let (frames, mut streams) = spdy::session(runtime::connect(url, &RUNTIME_PROTOCOLS).await?);
    let stream_ids = open(&mut streams, channels).await;
    let stream_ids =
        stream_ids.map_err(|error| crate::error::Error::Pod(format!("the runtime's streaming server: {error}")))?;
    Ok((frames, streams, stream_ids))
}

/// Opens a stream for each channel, in the order that runtimes expect.
async fn open(streams: &mut FrameWriter, channels: Channels) -> std::io::Result<HashMap<u8, u32>> {
    let all = [
        (ERROR, "error", true),
        (STDIN, "stdin", channels.stdin),
        (STDOUT, "stdout", channels.stdout),
        (STDERR, "stderr", channels.stderr),
        (RESIZE, "resize", channels.tty),
    ];
    let mut stream_ids = HashMap::new();
    for (channel, name, _) in all.into_iter().filter(|(_, _, enabled)| *enabled) {
        stream_ids.insert(channel, streams.open(&[("streamtype", name)]).await?);
    }
    Ok(stream_ids)
}

/// Copies in both directions, and returns the final message for the error channel.
async fn relay(
    client: &mut Client,
    frames: FrameReader,
    mut streams: FrameWriter,
    stream_ids: HashMap<u8, u32>,
) -> String {
    let (pings, pings_rx) = mpsc::channel(8);
    let mut session = client.session.clone();
    let upstream =
        copy_to_runtime(&mut client.messages, session.clone(), client.codec, &mut streams, &stream_ids, pings_rx);
    let downstream = copy_to_client(frames, &mut session, client.codec, &stream_ids, pings);
    let end = tokio::select! {
        () = upstream => SessionEnd::Disconnected,
        end = downstream => end,
    };
    streams.close().await;
    match end {
        SessionEnd::Disconnected => String::new(),
        SessionEnd::Exited(status) => client.version.exit_message(&status),
        SessionEnd::Broken(reason) => {
            client.version.failure_message(&format!("error reading from error stream: {reason}"))
        }
    }
}

/// How the session ended.
enum SessionEnd {
    /// The client disconnected.
    Disconnected,
    /// The command exited, and the runtime sent this `Status`.
    Exited(Vec<u8>),
    /// The connection to the runtime broke.
    Broken(String),
}

/// Copies from the client to the runtime, until the client disconnects.
async fn copy_to_runtime(
    messages: &mut AggregatedMessageStream,
    mut session: Session,
    codec: Codec,
    streams: &mut FrameWriter,
    stream_ids: &HashMap<u8, u32>,
    mut pings: mpsc::Receiver<u32>,
) {
    let mut is_open = true;
    loop {
        let message = tokio::select! {
            message = messages.next() => message,
            Some(id) = pings.recv() => {
                is_open &= streams.pong(id).await.is_ok();
                continue;
            }
        };
        let Some(Ok(message)) = message else { return };
        if let AggregatedMessage::Ping(data) = &message
            && session.pong(data).await.is_err()
        {
            return;
        }
        let written = match codec.decode(message) {
            Input::Closed => return,
            // The command has exited, but its output may still be on the way to the client.
            _ if !is_open => continue,
            Input::Data { channel: channel @ (STDIN | RESIZE), data } => match stream_ids.get(&channel) {
                Some(stream) => streams.write_data(*stream, &data, false).await,
                None => continue,
            },
            Input::CloseChannel { channel: channel @ (STDIN | RESIZE) } => match stream_ids.get(&channel) {
                Some(stream) => streams.write_data(*stream, &[], true).await,
                None => continue,
            },
            _ => continue,
        };
        if let Err(error) = written {
            tracing::debug!(%error, "failed to forward input to the runtime");
            is_open = false;
        }
    }
}

/// Copies from the runtime to the client, until the runtime has closed all output streams.
async fn copy_to_client(
    mut frames: FrameReader,
    session: &mut Session,
    codec: Codec,
    stream_ids: &HashMap<u8, u32>,
    pings: mpsc::Sender<u32>,
) -> SessionEnd {
    let by_stream: HashMap<u32, u8> = stream_ids.iter().map(|(channel, stream)| (*stream, *channel)).collect();
    let mut open_outputs: Vec<u8> =
        stream_ids.keys().copied().filter(|channel| matches!(*channel, STDOUT | STDERR | ERROR)).collect();
    let mut status = Vec::new();
    while !open_outputs.is_empty() {
        let (stream, data, fin) = match frames.next().await {
            Ok(Some(Frame::Data { stream, data, fin })) => (stream, data, fin),
            Ok(Some(Frame::Reset { stream })) => (stream, bytes::Bytes::new(), true),
            Ok(Some(Frame::Ping { id })) => {
                // A missed ping is harmless.
                let _ = pings.try_send(id);
                continue;
            }
            Ok(Some(Frame::Other)) => continue,
            Ok(Some(Frame::GoAway) | None) => return SessionEnd::Broken("EOF".into()),
            Err(error) => return SessionEnd::Broken(error.to_string()),
        };
        let Some(channel) = by_stream.get(&stream).copied() else { continue };
        if channel == ERROR {
            status.extend_from_slice(&data[..data.len().min(MAX_STATUS_BYTES - status.len())]);
        } else if !data.is_empty() && !codec.send(session, channel, &data).await {
            return SessionEnd::Disconnected;
        }
        if fin {
            open_outputs.retain(|other| *other != channel);
        }
    }
    SessionEnd::Exited(status)
}
