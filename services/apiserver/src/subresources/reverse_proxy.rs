//! The reverse proxy.
//!
//! A request is streamed to the backend without its credentials, and the response is streamed back with its links
//! rewritten.

use std::cell::Cell;
use std::rc::Rc;

use actix_web::http::StatusCode;
use actix_web::web::Payload;
use actix_web::{HttpRequest, HttpResponse};
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _};
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use http_body_util::{BodyExt as _, BodyStream, StreamBody};
use hyper::body::{Frame, Incoming};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use trireme_https::{Pace, Upgrade, join};
use trireme_machinery::go::quote;
use trireme_machinery::status::Status;

use super::links::Page;
use crate::auth::websocket::forget_token;
use crate::contract::Context;
use crate::outbound::dial::{Body, empty};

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
const IDENTITY: [&str; 3] = ["authorization", "impersonate-", "x-remote-"];

/// The unread rest of the request's body.
pub(super) type Rest = Rc<Cell<Option<Payload>>>;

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
    pub(super) pace: Pace,
}

/// The query with its question mark, if there is one.
pub(super) fn query(asked: &HttpRequest) -> String {
    let query = asked.query_string();
    if query.is_empty() { String::new() } else { format!("?{query}") }
}

/// Forwards the request with `send`, and returns the response, both unchanged.
pub(super) async fn pass(
    onward: ProxyTarget,
    context: &Context,
    asked: &HttpRequest,
    rest: &Rest,
    send: impl AsyncFnOnce(Method, &str, HeaderMap, Body) -> Result<http::Response<Incoming>, Status>,
) -> Result<HttpResponse, Status> {
    let upgrade = Upgrade::asked(asked);
    let method = Method::from_bytes(asked.method().as_str().as_bytes())
        .map_err(|_| Status::bad_request(format!("invalid method {}", quote(asked.method().as_str()))))?;
    let mut headers = onward.headers.clone();
    let name = |name: &'static str| HeaderName::from_static(name);
    if let Ok(uri) = HeaderValue::from_str(asked.path()) {
        headers.insert(name("x-forwarded-uri"), uri);
    }
    if let Some(source) = context.source {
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
        empty()
    } else if has_body(asked) {
        pump(rest.clone())
    } else {
        empty()
    };
    let answer = send(method, &onward.path, headers, body).await.map_err(|status| {
        // Dial errors are worded differently for proxies than for kubelets. Other errors stay unchanged.
        match status.message.strip_prefix("error dialing backend: ") {
            Some(why) => Status::service_unavailable(format!("error trying to reach service: {why}")),
            None => status,
        }
    })?;
    if upgrade.is_none() {
        return Ok(answered(answer, &onward, context, asked));
    }
    match answer.status().as_u16() {
        101 => {
            let agreed = answer.headers().clone();
            let payload = rest.take().ok_or_else(|| Status::internal("the connection is gone"))?;
            let joined = join(answer, payload, onward.pace).await;
            let mut response = joined.map_err(|why| Status::internal(why.to_string()))?;
            copy(&agreed, &mut response);
            Ok(response)
        }
        code if code >= 400 => {
            let mut refused = answered(answer, &onward, context, asked);
            // Actix does not use chunked encoding after an upgrade request, so a body of unknown length ends with the
            // connection.
            refused.head_mut().no_chunking(true);
            Ok(refused)
        }
        code => Err(Status::internal(trireme_https::Error::Answer(code).to_string())),
    }
}

/// The headers to forward.
pub(super) fn passed(asked: &HttpRequest, reads: impl Fn(&str) -> bool) -> HeaderMap {
    let text = |value: &actix_web::http::header::HeaderValue| value.to_str().unwrap_or_default().to_ascii_lowercase();
    let named: Vec<String> = asked.headers().get_all("connection").map(text).collect();
    let named: Vec<&str> = named.iter().flat_map(|list| list.split(',')).map(str::trim).collect();
    let ends = |name: &str| {
        HOP_BY_HOP.contains(&name)
            || named.contains(&name)
            || IDENTITY.iter().any(|prefix| name.starts_with(prefix))
            || reads(name)
    };
    let mut headers = HeaderMap::new();
    for (name, value) in asked.headers().iter().filter(|(name, _)| !ends(name.as_str())) {
        if let (Ok(name), Ok(value)) = (HeaderName::try_from(name.as_str()), HeaderValue::from_bytes(value.as_bytes()))
        {
            headers.append(name, value);
        }
    }
    // HTTP/2 carries the host in a pseudo-header.
    if let Ok(host) = HeaderValue::from_str(asked.connection_info().host())
        && !headers.contains_key(http::header::HOST)
    {
        headers.insert(http::header::HOST, host);
    }
    forget_token(&mut headers);
    headers
}

/// Whether the request has a body.
fn has_body(asked: &HttpRequest) -> bool {
    let headers = asked.headers();
    if let Some(length) = headers.get("content-length") {
        return length.as_bytes() != b"0";
    }
    // HTTP/2 need not announce a body.
    let silent = asked.version() == actix_web::http::Version::HTTP_2
        && matches!(asked.method().as_str(), "POST" | "PUT" | "PATCH" | "DELETE");
    silent || headers.contains_key("transfer-encoding")
}

/// Streams the request's body. Whatever the backend does not read remains in `rest`.
fn pump(rest: Rest) -> Body {
    let (sender, pieces) = mpsc::channel(1);
    // The payload is bound to this thread.
    actix_web::rt::spawn(async move {
        let Some(mut payload) = rest.take() else { return };
        loop {
            let piece = tokio::select! {
                piece = payload.next() => piece,
                () = sender.closed() => break,
            };
            let Some(piece) = piece else { break };
            let broken = piece.is_err();
            let piece = piece.map(Frame::data).map_err(std::io::Error::other);
            if sender.send(piece).await.is_err() || broken {
                break;
            }
        }
        rest.set(Some(payload));
    });
    StreamBody::new(ReceiverStream::new(pieces)).boxed_unsync()
}

/// Converts the backend's response to this server's.
fn answered(
    answer: http::Response<Incoming>,
    onward: &ProxyTarget,
    context: &Context,
    asked: &HttpRequest,
) -> HttpResponse {
    let (mut parts, body) = answer.into_parts();
    let moved = parts
        .headers
        .get(http::header::LOCATION)
        .and_then(|value| value.to_str().ok())
        .and_then(|target| rewritten(target, &onward.authority, asked.connection_info().host(), &onward.prefix));
    if let Some(moved) = moved.and_then(|moved| HeaderValue::from_str(&moved).ok()) {
        parts.headers.insert(http::header::LOCATION, moved);
    }
    let code = StatusCode::from_u16(parts.status.as_u16()).unwrap_or(StatusCode::BAD_GATEWAY);
    let mut response = HttpResponse::build(code);
    response.insert_header(("Audit-Id", context.audit_id.clone()));
    if !parts.headers.contains_key(http::header::CACHE_CONTROL) {
        response.insert_header(("Cache-Control", "no-cache, private"));
    }
    let page = page(&parts.headers, onward, asked);
    let length = parts.headers.get(http::header::CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse().ok());
    if let Some(length) = length.filter(|_| page.is_none()) {
        response.no_chunking(length);
    }
    let pieces = BodyStream::new(body)
        .try_filter_map(|frame| async { Ok::<Option<Bytes>, hyper::Error>(frame.into_data().ok()) })
        .map(|piece| piece.map_err(std::io::Error::other));
    let mut response = match page {
        // `streaming` would set a content type, which only the backend knows.
        Some(page) => response.body(actix_web::body::BodyStream::new(page.pass(pieces))),
        None => response.body(actix_web::body::BodyStream::new(pieces)),
    };
    copy(&parts.headers, &mut response);
    response
}

/// Returns the page for a response with these headers, if its links must be rewritten for the proxy.
fn page(headers: &HeaderMap, onward: &ProxyTarget, asked: &HttpRequest) -> Option<Page> {
    if onward.prefix.is_empty() || asked.method().as_str() == "HEAD" {
        return None;
    }
    let (backend, prefix) = (onward.authority.clone(), onward.prefix.clone());
    let host = asked.connection_info().host().to_owned();
    Page::of(headers, Box::new(move |link| rewritten(link, &backend, &host, &prefix)))
}

/// Copies the backend's headers, except the hop-by-hop ones.
fn copy<B>(from: &HeaderMap, to: &mut HttpResponse<B>) {
    use actix_web::http::header;
    let known: Vec<HeaderName> =
        from.keys().filter(|name| !to.headers().contains_key(name.as_str())).cloned().collect();
    for name in known.iter().filter(|name| !HOP_BY_HOP.contains(&name.as_str()) && *name != "content-length") {
        for value in from.get_all(name) {
            let name = header::HeaderName::from_bytes(name.as_str().as_bytes());
            if let (Ok(name), Ok(value)) = (name, header::HeaderValue::from_bytes(value.as_bytes())) {
                to.headers_mut().append(name, value);
            }
        }
    }
}

/// Rewrites a backend's redirect to go through the proxy, if it would bypass it.
fn rewritten(target: &str, backend: &str, host: &str, prefix: &str) -> Option<String> {
    let behind = target.find("//").filter(|at| *at == 0 || target[..*at].ends_with(':')).map_or(0, |at| at + 2);
    let end = target[behind..].find(['/', '?', '#']).map_or(target.len(), |at| behind + at);
    let there = if behind == 0 { "" } else { &target[behind..end] };
    let (origin, path) = if behind == 0 { ("", target) } else { target.split_at(end) };
    let elsewhere = !there.is_empty() && there != backend && there != host;
    if elsewhere || !path.starts_with('/') {
        return None;
    }
    // Keep the origin if it is the host that the client used.
    let origin = if there == host { origin } else { "" };
    let through = if path.starts_with(prefix) { "" } else { prefix };
    Some(format!("{origin}{through}{path}"))
}

#[cfg(test)]
mod tests {
    use actix_web::http::{Method, Version};
    use actix_web::test::TestRequest;

    use super::*;

    #[test]
    fn redirections_stay_behind_the_proxy() {
        let told = |target: &str| rewritten(target, "10.0.0.1:80", "api:6443", "/p/proxy");
        assert_eq!(told("/login?a=b").unwrap(), "/p/proxy/login?a=b");
        assert_eq!(told("http://10.0.0.1:80/login/").unwrap(), "/p/proxy/login/");
        assert_eq!(told("https://api:6443/login").unwrap(), "https://api:6443/p/proxy/login");
        assert_eq!(told("/p/proxy/login").unwrap(), "/p/proxy/login");
        for target in ["login", "?next", "http://example.com/login", "//example.com/", "http://10.0.0.1:80"] {
            assert_eq!(told(target), None, "{target}");
        }
    }

    /// A DELETE's body may specify that nothing is to be deleted.
    #[test]
    fn http2_need_not_announce_a_body() {
        for (method, has) in [(Method::DELETE, true), (Method::POST, true), (Method::GET, false)] {
            let asked = TestRequest::default().method(method.clone()).version(Version::HTTP_2).to_http_request();
            assert_eq!(has_body(&asked), has, "{method}");
            let asked = TestRequest::default().method(method.clone()).version(Version::HTTP_11).to_http_request();
            assert!(!has_body(&asked), "{method}");
        }
    }
}
