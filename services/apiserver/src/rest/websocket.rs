//! Watches and logs over WebSocket, for browsers and the Java clients. Messages from the client are ignored.

use actix_web::http::header::{self, HeaderValue};
use actix_web::web::Payload;
use actix_web::{HttpRequest, HttpResponse};
use actix_ws::{CloseCode, Closed, Message, MessageStream, Session};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures::{FutureExt as _, Stream, StreamExt as _};
use trireme_https::Upgrade;
use trireme_machinery::status::{Reason, Status};
use trireme_service::tasks;

use super::accept::Format;
use crate::auth::websocket::is_token;
use crate::types::RequestInfo;

/// The subprotocols for logs: raw bytes, or text.
const BINARY: &str = "binary.k8s.io";
const BASE64: &str = "base64.binary.k8s.io";

/// The settings negotiated with a WebSocket client.
pub(super) struct WebSocketUpgrade {
    http: HttpRequest,
    protocol: Option<HeaderValue>,
    framing: Framing,
}

/// How bytes become a message.
#[derive(Clone, Copy)]
enum Framing {
    Binary,
    Text,
    Base64,
}

// === impl WebSocketUpgrade ===

impl WebSocketUpgrade {
    /// Returns `None` if no WebSocket is requested, or this response cannot be sent over one.
    ///
    /// # Errors
    /// The same as kube-apiserver's handshake: a watch needs an `Origin` and at most one protocol, and a log needs a
    /// known protocol.
    pub(super) fn negotiate(http: &HttpRequest, info: &RequestInfo, format: Format) -> Result<Option<Self>, Status> {
        let is_watch = info.verb == "watch";
        if !(is_watch || info.subresource == "log") || Upgrade::requested(http) != Some(Upgrade::WebSocket) {
            return Ok(None);
        }
        let values = http.headers().get_all(header::SEC_WEBSOCKET_PROTOCOL).filter_map(|value| value.to_str().ok());
        let offered: Vec<&str> =
            values.flat_map(|value| value.split(',')).map(str::trim).filter(|offer| !is_token(offer)).collect();
        let (protocol, framing) =
            if is_watch { watch_protocol(http, &offered, format)? } else { log_protocol(&offered)? };
        let protocol = protocol.and_then(|protocol| HeaderValue::from_str(protocol).ok());
        Ok(Some(Self { http: http.clone(), protocol, framing }))
    }

    /// Switches protocols and sends the messages, until they end or the client disconnects.
    pub(super) fn send(self, payload: Payload, messages: impl Stream<Item = Bytes> + 'static) -> HttpResponse {
        let (mut response, session, incoming) = match actix_ws::handle(&self.http, payload) {
            Ok(socket) => socket,
            Err(error) => return error.error_response(),
        };
        if let Some(protocol) = self.protocol {
            response.headers_mut().insert(header::SEC_WEBSOCKET_PROTOCOL, protocol);
        }
        tasks::detach_local(forward(session, incoming, messages, self.framing).map(drop));
        response
    }
}

fn watch_protocol<'a>(
    http: &HttpRequest,
    offered: &[&'a str],
    format: Format,
) -> Result<(Option<&'a str>, Framing), Status> {
    if !http.headers().contains_key(header::ORIGIN) {
        return Err(Status::failure(403, Reason::Forbidden, "a WebSocket watch requires the Origin header"));
    }
    if offered.len() > 1 {
        return Err(Status::bad_request("a WebSocket watch accepts at most one subprotocol"));
    }
    Ok((offered.first().copied(), if format == Format::Protobuf { Framing::Binary } else { Framing::Text }))
}

fn log_protocol<'a>(offered: &[&'a str]) -> Result<(Option<&'a str>, Framing), Status> {
    match offered.iter().copied().find(|offer| [BINARY, BASE64].contains(offer)) {
        None if !offered.is_empty() => Err(Status::failure(
            403,
            Reason::Forbidden,
            format!("the supported log subprotocols are {BINARY} and {BASE64}"),
        )),
        Some(BASE64) => Ok((Some(BASE64), Framing::Base64)),
        protocol => Ok((protocol, Framing::Binary)),
    }
}

async fn forward(
    mut session: Session,
    mut incoming: MessageStream,
    messages: impl Stream<Item = Bytes>,
    framing: Framing,
) -> Result<(), Closed> {
    let mut messages = std::pin::pin!(messages);
    loop {
        tokio::select! {
            message = messages.next() => match (message, framing) {
                (Some(bytes), Framing::Binary) => session.binary(bytes).await?,
                (Some(bytes), Framing::Text) => session.text(String::from_utf8_lossy(&bytes).into_owned()).await?,
                (Some(bytes), Framing::Base64) => session.text(STANDARD.encode(bytes)).await?,
                (None, _) => break,
            },
            frame = incoming.next() => match frame {
                Some(Ok(Message::Ping(data))) => session.pong(&data).await?,
                Some(Ok(Message::Close(_)) | Err(_)) | None => break,
                Some(Ok(_)) => {}
            },
        }
    }
    session.close(Some(CloseCode::Normal.into())).await
}
