//! The reverse proxy.
//!
//! A request is streamed to the backend without its credentials, and the response is streamed back with its links
//! rewritten.

use std::cell::Cell;
use std::error::Error as _;
use std::io;
use std::rc::Rc;

use actix_web::http::StatusCode;
use actix_web::web::Payload;
use actix_web::{HttpRequest, HttpResponse};
use bytes::Bytes;
use futures::future::ready;
use futures::{Stream, StreamExt as _, TryStreamExt as _};
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use http_body_util::{BodyExt as _, BodyStream, StreamBody};
use hyper::body::{Frame, Incoming};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use trireme_https::{BandwidthLimit, Upgrade, join};
use trireme_machinery::go::quote;
use trireme_machinery::status::Status;
use trireme_service::tasks;

use super::links::HtmlRewriter;
use crate::auth::websocket::strip_token;
use crate::outbound::dial::{Body, SendError, empty_body};
use crate::types::Context;

/// The hop-by-hop headers.
const HOP_BY_HOP: [&str; 9] = [
    "connection",
    "keep-alive",
    "proxy-authenticate",
    "proxy-authorization",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];
/// The prefixes of identity headers. They are meant for this server, and a backend would trust them.
const IDENTITY_HEADER_PREFIXES: [&str; 3] = ["authorization", "impersonate-", "x-remote-"];

/// The unread rest of the request's body.
pub(super) type UnreadBody = Rc<Cell<Option<Payload>>>;

/// The target of a proxied request.
pub(super) struct ProxyTarget {
    /// The backend path and query.
    pub(super) path: String,
    /// The backend host and port.
    pub(super) authority: String,
    /// The prefix of the backend's paths on this server.
    pub(super) prefix: String,
    /// The headers to send.
    pub(super) headers: HeaderMap,
    /// The bandwidth limit after an upgrade.
    pub(super) bandwidth_limit: BandwidthLimit,
}

/// The query with its question mark, if there is one.
pub(super) fn query(http_request: &HttpRequest) -> String {
    let query = http_request.query_string();
    if query.is_empty() { String::new() } else { format!("?{query}") }
}

/// The response to a client whose request could not be forwarded. Upstream reports an unreachable backend as
/// unavailable, unless the client has requested an upgrade.
fn proxy_error(error: SendError, upgrade: Option<Upgrade>) -> Status {
    match error {
        SendError::Unreachable(reason) if upgrade.is_none() => {
            Status::service_unavailable(format!("error trying to reach service: {reason}"))
        }
        error => error.into(),
    }
}

/// Forwards the request with `send`, adding `X-Forwarded-*` headers, and returns the response or joins the upgraded
/// connections.
pub(super) async fn forward_request(
    proxy_target: ProxyTarget,
    context: &Context,
    http_request: &HttpRequest,
    unread_body: &UnreadBody,
    send: impl AsyncFnOnce(Method, &str, HeaderMap, Body) -> Result<http::Response<Incoming>, SendError>,
) -> Result<HttpResponse, Status> {
    let upgrade = Upgrade::requested(http_request);
    let method = Method::from_bytes(http_request.method().as_str().as_bytes())
        .map_err(|_| Status::bad_request(format!("invalid method {}", quote(http_request.method().as_str()))))?;
    let mut headers = proxy_target.headers.clone();
    let name = |name: &'static str| HeaderName::from_static(name);
    if let Ok(uri) = HeaderValue::from_str(http_request.path()) {
        headers.insert(name("x-forwarded-uri"), uri);
    }
    if let Some(source) = context.source_ip {
        let mut chain: Vec<&str> = Vec::new();
        let source = source.to_string();
        chain.extend(headers.get_all("x-forwarded-for").iter().filter_map(|value| value.to_str().ok()));
        chain.push(&source);
        if let Ok(chain) = HeaderValue::from_str(&chain.join(", ")) {
            headers.insert(name("x-forwarded-for"), chain);
        }
    }
    let body = if let Some(upgrade) = upgrade {
        headers.extend(upgrade.headers());
        empty_body()
    } else if has_body(http_request) {
        stream_body(unread_body.clone())
    } else {
        empty_body()
    };
    let backend_response = send(method, &proxy_target.path, headers, body).await;
    let backend_response = backend_response.map_err(|error| proxy_error(error, upgrade))?;
    if upgrade.is_none() {
        return Ok(convert_response(backend_response, &proxy_target, context, http_request));
    }
    match backend_response.status().as_u16() {
        101 => {
            let upgrade_headers = backend_response.headers().clone();
            let payload = unread_body.take().ok_or_else(|| Status::internal("the client connection is closed"))?;
            let joined = join(backend_response, payload, proxy_target.bandwidth_limit).await;
            let mut response = joined.map_err(|reason| Status::internal(reason.to_string()))?;
            copy_headers(&upgrade_headers, &mut response);
            Ok(response)
        }
        code if code >= 400 => {
            let mut error_response = convert_response(backend_response, &proxy_target, context, http_request);
            // Actix does not use chunked encoding after an upgrade request, so a body of unknown length ends with the
            // connection.
            error_response.head_mut().no_chunking(true);
            Ok(error_response)
        }
        code => Err(Status::internal(trireme_https::Error::InvalidResponse(code).to_string())),
    }
}

/// The headers to forward.
pub(super) fn forwarded_headers(http_request: &HttpRequest, is_auth_header: impl Fn(&str) -> bool) -> HeaderMap {
    let text = |value: &actix_web::http::header::HeaderValue| value.to_str().unwrap_or_default().to_ascii_lowercase();
    let connection_options: Vec<String> = http_request.headers().get_all("connection").map(text).collect();
    let connection_options: Vec<&str> =
        connection_options.iter().flat_map(|list| list.split(',')).map(str::trim).collect();
    let is_dropped = |name: &str| {
        HOP_BY_HOP.contains(&name)
            || connection_options.contains(&name)
            || IDENTITY_HEADER_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
            || is_auth_header(name)
    };
    let mut headers = HeaderMap::new();
    for (name, value) in http_request.headers().iter().filter(|(name, _)| !is_dropped(name.as_str())) {
        if let (Ok(name), Ok(value)) = (HeaderName::try_from(name.as_str()), HeaderValue::from_bytes(value.as_bytes()))
        {
            headers.append(name, value);
        }
    }
    // HTTP/2 carries the host in a pseudo-header.
    if let Ok(host) = HeaderValue::from_str(http_request.connection_info().host())
        && !headers.contains_key(http::header::HOST)
    {
        headers.insert(http::header::HOST, host);
    }
    strip_token(&mut headers);
    headers
}

/// Whether the request has a body.
fn has_body(http_request: &HttpRequest) -> bool {
    let headers = http_request.headers();
    if let Some(length) = headers.get("content-length") {
        return length.as_bytes() != b"0";
    }
    // HTTP/2 need not announce a body.
    let unannounced = http_request.version() == actix_web::http::Version::HTTP_2
        && matches!(http_request.method().as_str(), "POST" | "PUT" | "PATCH" | "DELETE");
    unannounced || headers.contains_key("transfer-encoding")
}

/// Streams the request's body. Whatever the backend does not read remains in `unread_body`.
fn stream_body(unread_body: UnreadBody) -> Body {
    let (sender, receiver) = mpsc::channel(1);
    // The payload is bound to this thread.
    tasks::detach_local(async move {
        let Some(mut payload) = unread_body.take() else { return };
        loop {
            let chunk = tokio::select! {
                chunk = payload.next() => chunk,
                () = sender.closed() => break,
            };
            let Some(chunk) = chunk else { break };
            let failed = chunk.is_err();
            let chunk = chunk.map(Frame::data).map_err(io::Error::other);
            if sender.send(chunk).await.is_err() || failed {
                break;
            }
        }
        unread_body.set(Some(payload));
    });
    StreamBody::new(ReceiverStream::new(receiver)).boxed_unsync()
}

/// Converts the backend's response to this server's.
fn convert_response(
    backend_response: http::Response<Incoming>,
    proxy_target: &ProxyTarget,
    context: &Context,
    http_request: &HttpRequest,
) -> HttpResponse {
    let (mut parts, body) = backend_response.into_parts();
    let location = parts.headers.get(http::header::LOCATION).and_then(|value| value.to_str().ok()).and_then(|target| {
        rewrite_url(target, &proxy_target.authority, http_request.connection_info().host(), &proxy_target.prefix)
    });
    if let Some(location) = location.and_then(|location| HeaderValue::from_str(&location).ok()) {
        parts.headers.insert(http::header::LOCATION, location);
    }
    let code = StatusCode::from_u16(parts.status.as_u16()).unwrap_or(StatusCode::BAD_GATEWAY);
    let mut response = HttpResponse::build(code);
    response.insert_header(("Audit-Id", context.audit_id.clone()));
    if !parts.headers.contains_key(http::header::CACHE_CONTROL) {
        response.insert_header(("Cache-Control", "no-cache, private"));
    }
    let rewriter = html_rewriter(&parts.headers, proxy_target, http_request);
    let length = parts.headers.get(http::header::CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse().ok());
    if let Some(length) = length.filter(|_| rewriter.is_none()) {
        response.no_chunking(length);
    }
    let chunks = body_chunks(&parts.headers, body);
    let mut response = match rewriter {
        // `streaming` would set a content type, which only the backend knows.
        Some(rewriter) => response.body(actix_web::body::BodyStream::new(rewriter.rewrite_stream(chunks))),
        None => response.body(actix_web::body::BodyStream::new(chunks)),
    };
    copy_headers(&parts.headers, &mut response);
    response
}

/// The data of a backend's body. If that ends with the connection, the backend need not send TLS's close_notify.
fn body_chunks(headers: &HeaderMap, body: Incoming) -> impl Stream<Item = io::Result<Bytes>> + use<> {
    let has_framing =
        headers.contains_key(http::header::CONTENT_LENGTH) || headers.contains_key(http::header::TRANSFER_ENCODING);

    BodyStream::new(body)
        .take_while(move |frame| ready(has_framing || !frame.as_ref().is_err_and(is_unexpected_eof)))
        .try_filter_map(|frame| ready(Ok(frame.into_data().ok())))
        .map(|chunk| chunk.map_err(io::Error::other))
}

fn is_unexpected_eof(error: &hyper::Error) -> bool {
    let cause = error.source().and_then(|cause| cause.downcast_ref::<io::Error>());
    cause.is_some_and(|cause| cause.kind() == io::ErrorKind::UnexpectedEof)
}

/// Returns an HTML rewriter for a response with these headers, if its links must be rewritten for the proxy.
fn html_rewriter(headers: &HeaderMap, proxy_target: &ProxyTarget, http_request: &HttpRequest) -> Option<HtmlRewriter> {
    if proxy_target.prefix.is_empty() || http_request.method().as_str() == "HEAD" {
        return None;
    }
    let (backend, prefix) = (proxy_target.authority.clone(), proxy_target.prefix.clone());
    let host = http_request.connection_info().host().to_owned();
    HtmlRewriter::from_headers(headers, Box::new(move |link| rewrite_url(link, &backend, &host, &prefix)))
}

/// Copies the backend's headers, except the hop-by-hop ones.
fn copy_headers<B>(from: &HeaderMap, to: &mut HttpResponse<B>) {
    use actix_web::http::header;
    let missing: Vec<HeaderName> =
        from.keys().filter(|name| !to.headers().contains_key(name.as_str())).cloned().collect();
    for name in missing.iter().filter(|name| !HOP_BY_HOP.contains(&name.as_str()) && *name != "content-length") {
        for value in from.get_all(name) {
            let name = header::HeaderName::from_bytes(name.as_str().as_bytes());
            if let (Ok(name), Ok(value)) = (name, header::HeaderValue::from_bytes(value.as_bytes())) {
                to.headers_mut().append(name, value);
            }
        }
    }
}

/// Rewrites a backend's redirect or link to go through the proxy, if it would bypass it.
fn rewrite_url(target: &str, backend: &str, host: &str, prefix: &str) -> Option<String> {
    let is_scheme = |text: &str| text.ends_with(':') && !text.contains(['/', '?', '#']);
    let host_start = target.find("//").filter(|at| *at == 0 || is_scheme(&target[..*at])).map_or(0, |at| at + 2);
    let end = target[host_start..].find(['/', '?', '#']).map_or(target.len(), |at| host_start + at);
    let target_host = if host_start == 0 { "" } else { &target[host_start..end] };
    let (origin, path) = if host_start == 0 { ("", target) } else { target.split_at(end) };
    let is_external = !target_host.is_empty() && target_host != backend && target_host != host;
    if is_external || !path.starts_with('/') {
        return None;
    }
    // Keep the origin if it is the host that the client used.
    let origin = if target_host == host { origin } else { "" };
    let added_prefix = if path.starts_with(prefix) { "" } else { prefix };
    Some(format!("{origin}{added_prefix}{path}"))
}

#[cfg(test)]
mod tests {
    use actix_web::http::{Method, Version};
    use actix_web::test::TestRequest;
    use tokio::io::{AsyncReadExt, AsyncWriteExt as _};
    use tokio_util::io::StreamReader;

    use super::*;

    #[tokio::test]
    async fn an_unreachable_backend_is_unavailable() {
        // The socket reserves its port, but does not listen.
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let port = socket.local_addr().unwrap().port();
        let connect_timeout = std::time::Duration::from_secs(30);
        let endpoint =
            crate::outbound::dial::Endpoint { host: "127.0.0.1", port, tls: None, untrusted: false, connect_timeout };

        for (upgrade, code, start) in [
            (None, 503, "error trying to reach service: dial tcp 127.0.0.1:"),
            (Some(Upgrade::WebSocket), 500, "Internal error occurred: error dialing backend: dial tcp 127.0.0.1:"),
        ] {
            let error = endpoint.send(http::Method::GET, "/", HeaderMap::new(), empty_body()).await.unwrap_err();
            let status = proxy_error(error, upgrade);
            assert!(status.code == code && status.message.starts_with(start), "{status:?}");
        }
    }

    #[tokio::test]
    async fn only_a_body_without_a_length_may_end_abruptly() {
        for (header, is_complete) in [("A: b", true), ("Content-Length: 9", false)] {
            let (client, mut backend) = tokio::io::duplex(1024);
            tokio::spawn(async move {
                assert_ne!(backend.read(&mut [0; 1024]).await.unwrap(), 0);
                backend.write_all(format!("HTTP/1.0 200 OK\r\n{header}\r\n\r\nok").as_bytes()).await.unwrap();
            });

            // rustls reports a close without close_notify like this.
            let end = futures::stream::iter([Err::<Bytes, _>(io::Error::from(io::ErrorKind::UnexpectedEof))]);
            let (input, output) = tokio::io::split(client);
            let stream = tokio::io::join(AsyncReadExt::chain(input, StreamReader::new(end)), output);
            let sent = trireme_service::connect::send(Box::new(stream), http::Request::new(empty_body()));
            let (head, body) = sent.await.unwrap().into_parts();

            let chunks: Vec<_> = body_chunks(&head.headers, body).collect().await;
            assert_eq!(chunks[0].as_ref().unwrap(), "ok");
            assert_eq!(chunks.iter().all(Result::is_ok), is_complete, "{chunks:?}");
        }
    }

    #[test]
    fn redirects_stay_behind_the_proxy() {
        let rewrite = |target: &str| rewrite_url(target, "10.0.0.1:80", "api:6443", "/p/proxy");
        assert_eq!(rewrite("/login?a=b").unwrap(), "/p/proxy/login?a=b");
        assert_eq!(rewrite("/login?next=http://x/").unwrap(), "/p/proxy/login?next=http://x/");
        assert_eq!(rewrite("/login?next=https://api:6443/").unwrap(), "/p/proxy/login?next=https://api:6443/");
        assert_eq!(rewrite("http://10.0.0.1:80/login/").unwrap(), "/p/proxy/login/");
        assert_eq!(rewrite("https://api:6443/login").unwrap(), "https://api:6443/p/proxy/login");
        assert_eq!(rewrite("/p/proxy/login").unwrap(), "/p/proxy/login");
        for target in ["login", "?next", "http://example.com/login", "//example.com/", "http://10.0.0.1:80"] {
            assert_eq!(rewrite(target), None, "{target}");
        }
    }

    /// A DELETE's body may request a dry run, so it must not be dropped.
    #[test]
    fn http2_need_not_announce_a_body() {
        for (method, expected) in [(Method::DELETE, true), (Method::POST, true), (Method::GET, false)] {
            let http_request = TestRequest::default().method(method.clone()).version(Version::HTTP_2).to_http_request();
            assert_eq!(has_body(&http_request), expected, "{method}");
            let http_request =
                TestRequest::default().method(method.clone()).version(Version::HTTP_11).to_http_request();
            assert!(!has_body(&http_request), "{method}");
        }
    }
}
