//! Forwards the browser's requests to the API server, including streams and WebSockets.

use std::io;

use http::StatusCode;
use http::header::{self, HeaderMap, HeaderValue};
use http_body_util::BodyExt as _;
use hyper::body::Body as _;
use hyper_util::rt::TokioIo;
use trireme_machinery::status::Status;
use trireme_service::connect::full_body;
use trireme_service::tasks;

use crate::response::{self, Request, Response};
use crate::sessions::Session;

/// A page cannot set a WebSocket's headers, so it offers these subprotocols instead.
pub(crate) const SESSION_PROTOCOL: &str = "trireme.session.";
const TABLE_PROTOCOL: &str = "trireme.table";
const TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io";
pub(crate) const USER_AGENT: &str = "trireme-console";
/// The API server's limit.
const MAX_BODY_BYTES: usize = 3 << 20;
/// A request with a body, which is buffered, counts as this many.
const BODY_WEIGHT: u32 = 10;
/// No others, so that a page can choose neither its credentials nor whom it impersonates.
const REQUEST_HEADERS: [&str; 8] = [
    "accept",
    "content-type",
    "kubectl-session",
    "origin",
    "connection",
    "upgrade",
    "sec-websocket-key",
    "sec-websocket-version",
];
const RESPONSE_HEADERS: [&str; 6] =
    ["content-type", "traceparent", "connection", "upgrade", "sec-websocket-accept", "sec-websocket-protocol"];

pub(crate) fn protocols(headers: &HeaderMap) -> impl Iterator<Item = &str> {
    let lists = headers.get_all(header::SEC_WEBSOCKET_PROTOCOL).iter().filter_map(|list| list.to_str().ok());
    lists.flat_map(|list| list.split(',')).map(str::trim)
}

/// `path` includes the query.
pub(crate) async fn forward(session: &Session, path: &str, mut request: Request) -> Result<Response, Status> {
    let browser = hyper::upgrade::on(&mut request);
    let (head, body) = request.into_parts();
    let permit = session.admit(if body.is_end_stream() { 1 } else { BODY_WEIGHT })?;
    let body = response::read(body, MAX_BODY_BYTES).await?;
    let outgoing = http::Request::builder().method(head.method).uri(path).body(body);
    let mut outgoing = outgoing.map_err(|error| Status::bad_request(error.to_string()))?;
    *outgoing.headers_mut() = request_headers(&head.headers);
    let mut incoming = session.api.forward(outgoing).await.map_err(response::upstream_error)?;

    let (status, mut headers) = (incoming.status(), select(incoming.headers(), &RESPONSE_HEADERS));
    let mut response = if status == StatusCode::SWITCHING_PROTOCOLS {
        // A browser requires that one of its subprotocols is chosen.
        if let Some(Ok(offered)) = protocols(&head.headers).next().map(HeaderValue::try_from) {
            headers.entry(header::SEC_WEBSOCKET_PROTOCOL).or_insert(offered);
        }
        let (server, ended) = (hyper::upgrade::on(&mut incoming), session.ended.clone());
        tasks::detach(async move {
            let _permit = permit;
            if let Ok((browser, server)) = tokio::try_join!(browser, server) {
                let (mut browser, mut server) = (TokioIo::new(browser), TokioIo::new(server));
                ended.run_until_cancelled(tokio::io::copy_bidirectional(&mut browser, &mut server)).await;
            }
        });
        Response::new(full_body(bytes::Bytes::new()))
    } else {
        let ended = session.ended.clone();
        let frames = futures::StreamExt::take_until(incoming.into_body().into_stream(), ended.cancelled_owned());
        let body = http_body_util::StreamBody::new(frames).map_err(move |error| {
            let _held_by_the_body = &permit;
            io::Error::other(error)
        });
        Response::new(body.boxed_unsync())
    };
    (*response.status_mut(), *response.headers_mut()) = (status, headers);
    Ok(response)
}

fn request_headers(received: &HeaderMap) -> HeaderMap {
    let mut headers = select(received, &REQUEST_HEADERS);
    headers.insert(header::USER_AGENT, HeaderValue::from_static(USER_AGENT));
    if protocols(received).any(|name| name == TABLE_PROTOCOL) {
        headers.insert(header::ACCEPT, HeaderValue::from_static(TABLE));
    }
    let others = protocols(received).filter(|name| !name.starts_with("trireme.")).filter_map(|name| name.parse().ok());
    headers.extend(others.map(|name: HeaderValue| (header::SEC_WEBSOCKET_PROTOCOL, name)));
    headers
}

fn select(headers: &HeaderMap, names: &[&str]) -> HeaderMap {
    let selected = headers.iter().filter(|(name, _)| names.contains(&name.as_str()));
    selected.map(|(name, value)| (name.clone(), value.clone())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_the_token_nor_an_identity_is_forwarded() {
        let received = [
            ("authorization", "Bearer session"),
            ("impersonate-user", "root"),
            ("sec-websocket-protocol", "trireme.session.abc, v4.channel.k8s.io, trireme.table"),
        ];
        let received = received.into_iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()));
        let sent = request_headers(&received.collect());
        let sent = Vec::from_iter(sent.iter().map(|(name, value)| (name.as_str(), value.to_str().unwrap())));
        let protocol = ("sec-websocket-protocol", "v4.channel.k8s.io");
        assert_eq!(sent, [("user-agent", "trireme-console"), ("accept", TABLE), protocol]);
    }
}
