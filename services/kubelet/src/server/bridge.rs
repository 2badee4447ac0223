//! exec and attach: bridges the channels of a client's WebSocket and the runtime's SPDY streams.
//!
//! Neither direction may block the other: a command such as `cat` reads input only while its output is consumed.
//!
//! A runtime discards the input that a command has not read when its connection closes. So when a client leaves, the
//! command's standard input is closed instead, and the connection stays open until it exits or a timeout passes.

use super::error_channel::Version;
use super::read_ahead;
use super::runtime::{self, EXIT_TIMEOUT, SpdyConnection};
use super::spdy::{self, Frame, FrameReader, FrameWriter};
use super::websocket::{Codec, Input};
use actix_ws::{AggregatedMessage, AggregatedMessageStream, CloseCode, CloseReason, Session};
use futures::StreamExt as _;
use std::collections::HashMap;
use std::convert::Infallible;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::sleep;
use tokio_util::sync::{CancellationToken, DropGuard};

const STDIN: u8 = 0;
const STDOUT: u8 = 1;
const STDERR: u8 = 2;
const ERROR: u8 = 3;
const RESIZE: u8 = 4;

/// The protocol spoken with the runtime.
const RUNTIME_PROTOCOLS: [&str; 1] = ["v4.channel.k8s.io"];
/// A longer `Status` from the runtime is truncated.
const MAX_STATUS_BYTES: usize = 1 << 20;
/// How long the reply to a client's close frame waits for the command, so that the client finds its work done.
const CLOSE_DELAY: Duration = Duration::from_secs(2);
/// While input is blocked, only a write reveals that the client has disconnected.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);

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

    /// Applies [`read_ahead`] if there is input. On a terminal, that would delay the effect of Ctrl+C.
    pub(super) fn protect_output(self, runtime: SpdyConnection) -> (SpdyConnection, Option<DropGuard>) {
        if !self.stdin || self.tty {
            return (runtime, None);
        }
        let (protected, guard) = read_ahead::protect(runtime);
        (protected, Some(guard))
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
    let message = match connect_and_relay(&mut client, &url, channels).await {
        Ok(message) => message,
        Err(error) => client.version.failure_message(&error.to_string()),
    };
    if !message.is_empty() {
        client.codec.send(&mut client.session, ERROR, message.as_bytes()).await;
    }
    close(client.session).await;
}

async fn close(session: Session) {
    // The client may have disconnected already.
    let _ = session.close(Some(CloseReason { code: CloseCode::Normal, description: None })).await;
}

async fn connect_and_relay(client: &mut Client, url: &str, channels: Channels) -> crate::error::Result<String> {
    let (connection, _guard) = channels.protect_output(runtime::connect(url, &RUNTIME_PROTOCOLS).await?);
    let (frames, mut streams) = spdy::session(connection);
    let stream_ids = open(&mut streams, channels).await;
    let stream_ids =
        stream_ids.map_err(|error| crate::error::Error::Pod(format!("the runtime's streaming server: {error}")))?;
    Ok(relay(client, frames, streams, stream_ids).await)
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
    let codec = client.codec;
    let gone = CancellationToken::new();
    let upstream = copy_to_runtime(client, &mut streams, &stream_ids, pings_rx, &gone);
    let downstream = copy_to_client(frames, &mut session, codec, &stream_ids, pings, &gone);
    let abandoned = async {
        gone.cancelled().await;
        if stream_ids.contains_key(&STDIN) {
            sleep(EXIT_TIMEOUT).await;
        }
    };
    let end = tokio::select! {
        never = upstream => match never {},
        end = downstream => end,
        () = abandoned => SessionEnd::Disconnected,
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

/// Copies from the client to the runtime. When the client's input ends, it closes the command's and cancels `gone`.
async fn copy_to_runtime(
    client: &mut Client,
    streams: &mut FrameWriter,
    stream_ids: &HashMap<u8, u32>,
    mut pings: mpsc::Receiver<u32>,
    gone: &CancellationToken,
) -> Infallible {
    let mut open_inputs = stream_ids.clone();
    open_inputs.retain(|channel, _| matches!(*channel, STDIN | RESIZE));
    loop {
        let message = tokio::select! {
            message = client.messages.next() => message,
            Some(id) = pings.recv() => {
                // If this fails, so does the next write.
                let _ = with_heartbeats(streams.pong(id), &mut client.session, gone).await;
                continue;
            }
        };
        let Some(Ok(message)) = message else { break };
        if let AggregatedMessage::Ping(data) = &message
            && client.session.pong(data).await.is_err()
        {
            gone.cancel();
        }
        let (stream, data, fin) = match client.codec.decode(message) {
            Input::Closed => break,
            Input::Data { channel, data } => (open_inputs.get(&channel).copied(), data, false),
            Input::CloseChannel { channel } => (open_inputs.remove(&channel), bytes::Bytes::new(), true),
            Input::Ignored => continue,
        };
        let Some(stream) = stream else { continue };
        if let Err(error) = with_heartbeats(streams.write_data(stream, &data, fin), &mut client.session, gone).await {
            // The command has exited, but its output may still be on the way to the client.
            tracing::debug!(%error, "failed to forward input to the runtime");
            open_inputs.clear();
        }
    }
    gone.cancel();
    if let Some(stream) = open_inputs.get(&STDIN) {
        // The command may have exited already.
        let _ = streams.write_data(*stream, &[], true).await;
    }
    sleep(CLOSE_DELAY).await;
    close(client.session.clone()).await;
    std::future::pending().await
}

/// Waits for a write to the runtime, and cancels `gone` if the client disconnects meanwhile.
async fn with_heartbeats<T>(write: impl Future<Output = T>, session: &mut Session, gone: &CancellationToken) -> T {
    let heartbeats = async {
        loop {
            sleep(HEARTBEAT_INTERVAL).await;
            // An unsolicited pong needs no reply (RFC 6455, 5.5.3).
            if session.pong(&[]).await.is_err() {
                gone.cancel();
            }
        }
    };
    tokio::select! {
        biased;
        written = write => written,
        never = heartbeats => never,
    }
}

/// Copies from the runtime to the client, until the runtime has closed all output streams. Output for a client that
/// has disconnected is discarded, and cancels `gone`.
async fn copy_to_client(
    mut frames: FrameReader,
    session: &mut Session,
    codec: Codec,
    stream_ids: &HashMap<u8, u32>,
    pings: mpsc::Sender<u32>,
    gone: &CancellationToken,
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
            gone.cancel();
        }
        if fin {
            open_outputs.retain(|other| *other != channel);
        }
    }
    SessionEnd::Exited(status)
}

#[cfg(test)]
mod tests {
    use super::super::runtime::tests::{SWITCHED, fake_runtime};
    use super::*;
    use actix_web::{FromRequest as _, HttpResponse, test::TestRequest, web};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::{TcpListener, TcpStream};
    use tokio::time::Instant;

    /// `hi` on channel 0, with a mask of zeros.
    const INPUT: &[u8] = b"\x82\x83\0\0\0\0\0hi";
    const CLOSE: &[u8] = b"\x88\x82\0\0\0\0\x03\xe8";

    /// Starts a session whose client sends these frames. Dropping the response disconnects the client.
    async fn start(frames: Vec<u8>) -> (HttpResponse, TcpStream) {
        let request = TestRequest::default()
            .insert_header(("connection", "upgrade"))
            .insert_header(("upgrade", "websocket"))
            .insert_header(("sec-websocket-version", "13"))
            .insert_header(("sec-websocket-key", "AAAAAAAAAAAAAAAAAAAAAA=="));
        let (request, mut payload) = request.set_payload(frames).to_http_parts();
        let payload = web::Payload::from_request(&request, &mut payload).await.unwrap();
        let (response, session, messages) = actix_ws::handle(&request, payload).unwrap();
        let messages = messages.aggregate_continuations();
        let client = Client { session, messages, codec: Codec::Binary, version: Version::V4 };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/exec/token", listener.local_addr().unwrap());
        actix_web::rt::spawn(run(client, url, Channels { stdin: true, stdout: true, ..Channels::default() }));
        (response, fake_runtime(listener, SWITCHED).await.1)
    }

    #[actix_web::test]
    async fn a_command_gets_the_input_of_a_client_that_has_left_and_a_limited_time_to_exit() {
        for ending in [CLOSE, &[]] {
            let (response, mut runtime) = start([INPUT, ending].concat()).await;
            drop(response);
            // Output that can no longer be delivered, on stream 5.
            runtime.write_all(b"\0\0\0\x05\0\0\0\x01o").await.unwrap();
            // The data on stream 3, and the end of that stream.
            let mut received = Vec::new();
            while !received.ends_with(b"\0\0\0\x03\0\0\0\x02hi\0\0\0\x03\x01\0\0\0") {
                received.push(runtime.read_u8().await.unwrap());
            }
            tokio::time::pause();
            let start = Instant::now();
            assert_eq!(runtime.read(&mut [0]).await.unwrap(), 0);
            assert!((EXIT_TIMEOUT / 2..2 * EXIT_TIMEOUT).contains(&start.elapsed()), "{:?}", start.elapsed());
            tokio::time::resume();
        }
    }

    #[actix_web::test]
    async fn a_command_that_reads_nothing_does_not_outlive_its_client() {
        // More than the sockets hold.
        let message = [b"\x82\xfe\xff\xff\0\0\0\0".as_slice(), &[0; 0xffff]].concat();
        let (response, mut runtime) = start([message.repeat(400), INPUT.to_vec()].concat()).await;
        runtime.read_u8().await.unwrap();
        drop(response);
        tokio::time::pause();
        sleep(2 * (HEARTBEAT_INTERVAL + EXIT_TIMEOUT)).await;
        tokio::time::resume();
        let received = tokio::io::copy(&mut runtime, &mut tokio::io::sink()).await.unwrap();
        assert!(received < 400 * 0xffff, "the session was still open");
    }
}
