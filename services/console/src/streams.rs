//! Carries all watches and logs of a page on one WebSocket, since a browser opens only six HTTP connections to a host.
//!
//! The page sends `{"id": 1, "path": "/api/…", "accept": "…"}` to start a GET request, and `{"id": 1}` to cancel it.
//! Each message to the page has the ID in four bytes, a [`Part`] in one, and then its content.

use std::collections::HashMap;
use std::sync::Arc;

use actix_http::ws::{Codec, Frame, Message, hash_key};
use bytes::Bytes;
use futures::{SinkExt as _, StreamExt as _};
use http::{HeaderValue, StatusCode, header};
use http_body_util::BodyExt as _;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, JoinSet};
use tokio_util::codec::Framed;
use trireme_machinery::status::{Reason, Status};
use trireme_service::connect::full_body;
use trireme_service::tasks;

use crate::proxy;
use crate::response::{Request, Response, upstream_error};
use crate::sessions::Session;

/// A page that reads slowly holds up its streams after this many messages.
const BACKLOG: usize = 16;
const MAX_ERROR_BYTES: usize = 64 << 10;

#[derive(Clone, Copy)]
enum Part {
    /// A piece of the body. The first is empty, and says that the request was accepted.
    Data = 0,
    End = 1,
    /// A `Status`, which also ends the stream.
    Error = 2,
}

pub(crate) fn accept(session: Arc<Session>, mut request: Request) -> Result<Response, Status> {
    let key = request.headers().get(header::SEC_WEBSOCKET_KEY);
    let key = hash_key(key.ok_or_else(|| Status::bad_request("this is a WebSocket"))?.as_bytes());
    // A browser requires that one of its subprotocols is chosen.
    let protocol = proxy::protocols(request.headers()).next().unwrap_or_default();
    let response = http::Response::builder()
        .status(StatusCode::SWITCHING_PROTOCOLS)
        .header(header::CONNECTION, "upgrade")
        .header(header::UPGRADE, "websocket")
        .header(header::SEC_WEBSOCKET_ACCEPT, &key[..])
        .header(header::SEC_WEBSOCKET_PROTOCOL, protocol)
        .body(full_body(Bytes::new()));
    let permit = session.admit(1)?;
    let upgrade = hyper::upgrade::on(&mut request);
    tasks::detach(async move {
        let _permit = permit;
        if let Ok(connection) = upgrade.await {
            session.ended.run_until_cancelled(serve(&session, TokioIo::new(connection))).await;
        }
    });
    response.map_err(Status::internal)
}

async fn serve(session: &Arc<Session>, connection: impl AsyncRead + AsyncWrite + Unpin) -> Option<()> {
    let mut socket = Framed::new(connection, Codec::new());
    let (sender, mut outgoing) = mpsc::channel(BACKLOG);
    let mut running = JoinSet::new();
    let mut streams = HashMap::<u32, AbortHandle>::new();
    loop {
        let text = tokio::select! {
            Some(message) = outgoing.recv() => {
                socket.send(Message::Binary(message)).await.ok()?;
                continue;
            }
            Some(_) = running.join_next() => {
                streams.retain(|_, stream| !stream.is_finished());
                continue;
            }
            frame = socket.next() => match frame?.ok()? {
                Frame::Text(text) => text,
                Frame::Ping(data) => {
                    socket.send(Message::Pong(data)).await.ok()?;
                    continue;
                }
                Frame::Pong(_) => continue,
                _ => return socket.send(Message::Close(None)).await.ok(),
            },
        };
        let command: Value = serde_json::from_slice(&text).ok()?;
        let id = u32::try_from(command["id"].as_u64()?).ok()?;
        streams.remove(&id).inspect(|stream| stream.abort());
        if command["path"].is_null() {
            continue;
        }
        let output = Output { id, sender: sender.clone() };
        match session.admit(1) {
            Ok(permit) => {
                let session = session.clone();
                let stream = async move {
                    let _permit = permit;
                    let last = relay(&session, &command, &output).await;
                    let _closed = output.sender.send(output.last_message(last)).await;
                };
                streams.insert(id, running.spawn(stream));
            }
            Err(status) => socket.send(Message::Binary(output.last_message(Err(status)))).await.ok()?,
        }
    }
}

struct Output {
    id: u32,
    sender: mpsc::Sender<Bytes>,
}

impl Output {
    fn message(&self, part: Part, content: &[u8]) -> Bytes {
        [&self.id.to_be_bytes()[..], &[part as u8], content].concat().into()
    }

    fn last_message(&self, result: Result<(), Status>) -> Bytes {
        match result {
            Ok(()) => self.message(Part::End, &[]),
            Err(status) => self.message(Part::Error, json!(status).to_string().as_bytes()),
        }
    }
}

async fn relay(session: &Session, command: &Value, output: &Output) -> Result<(), Status> {
    let path = command["path"].as_str().filter(|path| path.starts_with('/'));
    let request = http::Request::get(path.ok_or_else(|| Status::bad_request("the path must start with a slash"))?)
        .header(header::ACCEPT, command["accept"].as_str().unwrap_or("application/json, */*"))
        .header(header::USER_AGENT, HeaderValue::from_static(proxy::USER_AGENT))
        .body(Bytes::new());
    let request = request.map_err(|error| Status::bad_request(error.to_string()))?;
    let (head, mut body) = session.api.forward(request).await.map_err(upstream_error)?.into_parts();
    if !head.status.is_success() {
        let body = http_body_util::Limited::new(body, MAX_ERROR_BYTES).collect().await.map(|it| it.to_bytes());
        let body = body.unwrap_or_default();
        let plain = |_| Status::failure(head.status.as_u16(), Reason::InternalError, String::from_utf8_lossy(&body));
        return Err(serde_json::from_slice(&body).unwrap_or_else(plain));
    }
    let mut data = Bytes::new();
    while output.sender.send(output.message(Part::Data, &data)).await.is_ok() {
        // The page starts a stream again that has broken off, as it does one that has ended.
        let Some(Ok(frame)) = body.frame().await else { break };
        data = frame.into_data().unwrap_or_default();
    }
    Ok(())
}
