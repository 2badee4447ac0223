//! Sends the result of a scripted command over WebSocket or SPDY, and discards the client's input.

use std::convert::Infallible;

use actix_web::body::BodyStream;
use actix_web::web::Payload;
use actix_web::{HttpRequest, HttpResponse};
use bytes::{BufMut as _, Bytes, BytesMut};
use futures::{StreamExt as _, future, stream};
use serde_json::{Value, json};
use trireme_https::{PROTOCOL_VERSION, Upgrade};
use trireme_machinery::status::Status;
use trireme_service::tasks;

use super::script::Entry;

const V4: &str = "v4.channel.k8s.io";
const V5: &str = "v5.channel.k8s.io";
const STDOUT: u8 = 1;
const STDERR: u8 = 2;
const ERROR: u8 = 3;
/// The first bytes of two control frames of SPDY/3.1, and the size of every frame's header.
const SYN_STREAM: [u8; 4] = [0x80, 3, 0, 1];
const SYN_REPLY: [u8; 4] = [0x80, 3, 0, 2];
const HEADER_BYTES: usize = 8;
const FIN: u8 = 1;
const ZLIB_HEADER: [u8; 2] = [0x78, 0x01];
/// A stored zlib block with a count of zero headers, and an empty one that flushes the client's decompressor.
const NO_HEADERS: [u8; 14] = [0, 4, 0, 0xfb, 0xff, 0, 0, 0, 0, 0, 0, 0, 0xff, 0xff];

/// `options` are the request's PodExecOptions.
pub(super) fn respond(
    result: &Entry,
    options: &Value,
    request: &HttpRequest,
    payload: Payload,
) -> Result<HttpResponse, Status> {
    let has = |name: &str| options[name] == true;
    let merged_stderr = if has("tty") { &*result.stderr } else { "" };
    let status = exit_status(result.exit_code).to_string();
    let stdout = has("stdout").then(|| format!("{}{merged_stderr}", result.stdout));
    let stderr = (has("stderr") && !has("tty")).then(|| result.stderr.clone());
    match Upgrade::requested(request).ok_or_else(|| Status::bad_request("Upgrade request required"))? {
        Upgrade::WebSocket => websocket([(STDOUT, stdout), (STDERR, stderr), (ERROR, Some(status))], request, payload),
        Upgrade::Spdy => {
            // In the order in which client-go opens them: error, stdin, stdout, stderr and resize.
            let streams = [Some(status), has("stdin").then(String::new), stdout, stderr, has("tty").then(String::new)];
            Ok(spdy(streams.into_iter().flatten().collect(), payload))
        }
    }
}

/// What a kubelet sends on the error channel.
fn exit_status(code: u8) -> Value {
    if code == 0 {
        return json!({"metadata": {}, "status": "Success"});
    }
    json!({
        "metadata": {}, "status": "Failure", "reason": "NonZeroExitCode",
        "message": format!("command terminated with non-zero exit code: {code}"),
        "details": {"causes": [{"reason": "ExitCode", "message": code.to_string()}]},
    })
}

fn websocket(
    channels: [(u8, Option<String>); 3],
    request: &HttpRequest,
    payload: Payload,
) -> Result<HttpResponse, Status> {
    let accepted = actix_ws::handle_with_protocols(request, payload, &[V5, V4]);
    let (response, mut session, input) = accepted.map_err(|error| Status::bad_request(error.to_string()))?;
    if !response.headers().contains_key("sec-websocket-protocol") {
        return Err(Status::bad_request(format!("a simulated node needs the WebSocket protocol {V4} or {V5}")));
    }
    let output = async move {
        for (channel, text) in channels {
            let Some(text) = text.filter(|text| !text.is_empty()) else { continue };
            session.binary([&[channel], text.as_bytes()].concat()).await?;
        }
        session.close(Some(actix_ws::CloseCode::Normal.into())).await
    };
    let input = input.take_while(|message| future::ready(message.is_ok())).count();
    tasks::detach_local(async move { drop(future::join(output, input).await) });
    Ok(response)
}

/// Accepts each stream that the client opens, and ends all of them with their `contents` after the last. Their headers
/// are not read, because that needs the protocol's dictionary.
fn spdy(contents: Vec<String>, payload: Payload) -> HttpResponse {
    let mut buffer = BytesMut::new();
    let mut streams = Vec::new();
    let replies = payload.take_while(|chunk| future::ready(chunk.is_ok())).flat_map(move |chunk| {
        buffer.extend_from_slice(&chunk.unwrap_or_default());
        let mut frames = Vec::new();
        while let Some(received) = split_frame(&mut buffer) {
            let id = received[HEADER_BYTES..].first_chunk::<4>().filter(|_| received.starts_with(&SYN_STREAM));
            let Some(id) = id.filter(|_| streams.len() < contents.len()) else { continue };
            let zlib_header: &[u8] = if streams.is_empty() { &ZLIB_HEADER } else { &[] };
            frames.push(frame(SYN_REPLY, 0, &[id, zlib_header, &NO_HEADERS].concat()));
            streams.push(*id);
            if streams.len() == contents.len() {
                for (id, text) in streams.iter().zip(&contents) {
                    frames.extend((!text.is_empty()).then(|| frame(*id, 0, text.as_bytes())));
                    frames.push(frame(*id, FIN, &[]));
                }
            }
        }
        stream::iter(frames).map(Ok::<_, Infallible>)
    });
    let mut response = HttpResponse::SwitchingProtocols();
    response.upgrade(Upgrade::Spdy.name()).insert_header((PROTOCOL_VERSION, V4)).body(BodyStream::new(replies))
}

fn split_frame(buffer: &mut BytesMut) -> Option<Bytes> {
    let [.., a, b, c] = *buffer.first_chunk::<HEADER_BYTES>()?;
    let length = HEADER_BYTES + u32::from_be_bytes([0, a, b, c]) as usize;
    (buffer.len() >= length).then(|| buffer.split_to(length).freeze())
}

/// An annotation has at most 256 KiB, so its text fits into one frame.
fn frame(start: [u8; 4], flags: u8, data: &[u8]) -> Bytes {
    let mut frame = BytesMut::from(&start[..]);
    frame.put_u8(flags);
    frame.put_uint(data.len() as u64, 3);
    frame.put_slice(data);
    frame.freeze()
}
