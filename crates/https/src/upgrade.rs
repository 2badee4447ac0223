//! Forwards upgrade requests to a backend.

use std::io;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll};

use actix_web::body::BodyStream;
use actix_web::http::StatusCode;
use actix_web::http::header;
use actix_web::web::Payload;
use actix_web::{HttpRequest, HttpResponse};
use bytes::Bytes;
use futures::future::maybe_done;
use futures::{Stream, StreamExt as _};
use http::{HeaderMap, HeaderName, HeaderValue};
use http_body_util::{BodyExt as _, Collected, Limited};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWriteExt as _};
use tokio::sync::oneshot;
use tokio_util::io::ReaderStream;
use trireme_service::rate_limit::TokenBucket;
use trireme_service::tasks;

use crate::backlog::DELIVERY_TIMEOUT;
use crate::heads::Withheld;

/// The header with which the ends of a SPDY connection negotiate the stream protocol.
pub const PROTOCOL_VERSION: &str = "x-stream-protocol-version";
/// The request and response headers on which both ends of an upgraded connection must agree.
const NEGOTIATED_HEADERS: [&str; 7] = [
    "sec-websocket-key",
    "sec-websocket-version",
    "sec-websocket-protocol",
    "sec-websocket-extensions",
    "sec-websocket-accept",
    "origin",
    PROTOCOL_VERSION,
];
/// The headers that are forwarded with an error response's body.
const ERROR_HEADERS: [&str; 2] = ["content-type", "x-accepted-stream-protocol-versions"];
/// A longer error body is omitted.
const MAX_ERROR_BYTES: usize = 1 << 20;
/// The size of one read from a backend.
const CHUNK_BYTES: usize = 32 << 10;
/// A connection may burst by this fraction of a second's bytes.
const BURST_SECONDS: f64 = 0.1;

/// A protocol that a connection can upgrade to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Upgrade {
    /// WebSocket (RFC 6455).
    WebSocket,
    /// SPDY/3.1.
    Spdy,
}

/// A joined connection's bandwidth limit in bytes per second, in each direction; 0 means unlimited.
#[derive(Debug, Clone, Copy, Default)]
pub struct BandwidthLimit(pub u64);

/// The rate limiter for one direction of a connection.
struct RateLimiter(Option<Rc<TokenBucket>>);

/// A backend's output, which is handed back when the client stops reading it.
struct Output<R>(Option<(ReaderStream<R>, oneshot::Sender<ReaderStream<R>>)>);

/// Why a backend's response could not be relayed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Invalid upgrade response: the backend neither switched protocols nor returned an error. Holds the status code.
    #[error("invalid upgrade response: status code {0}")]
    InvalidResponse(u16),
    /// The connection to the backend was lost.
    #[error("unable to upgrade connection: {0}")]
    Lost(#[from] hyper::Error),
}

// === impl RateLimiter ===

impl RateLimiter {
    fn new(BandwidthLimit(bytes_per_second): BandwidthLimit) -> Self {
        let rate = bytes_per_second as f64;
        Self((bytes_per_second > 0).then(|| Rc::new(TokenBucket::new(rate, (rate * BURST_SECONDS) as u32))))
    }

    /// Waits until `bytes` more bytes may be sent.
    fn throttle(&self, bytes: usize) -> impl Future<Output = ()> + use<> {
        let bucket = self.0.clone();
        async move {
            if let Some(bucket) = bucket {
                bucket.take_many(u32::try_from(bytes).unwrap_or(u32::MAX)).await;
            }
        }
    }
}

// === impl Output ===

impl<R: AsyncRead + Unpin> Stream for Output<R> {
    type Item = io::Result<Bytes>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.as_mut().map_or(Poll::Ready(None), |(chunks, _)| chunks.poll_next_unpin(cx))
    }
}

impl<R> Drop for Output<R> {
    fn drop(&mut self) {
        if let Some((chunks, sender)) = self.0.take() {
            // The receiver is gone only at shutdown.
            let _ = sender.send(chunks);
        }
    }
}

// === impl Upgrade ===

impl Upgrade {
    /// The upgrade that a request specifies, if any. SPDY is detected only behind [`serve`](crate::serve).
    #[must_use]
    pub fn requested(http: &HttpRequest) -> Option<Self> {
        let lowercase_header = |name: header::HeaderName| {
            let value = http.headers().get(name).and_then(|value| value.to_str().ok());
            value.unwrap_or_default().to_ascii_lowercase()
        };
        if !lowercase_header(header::CONNECTION).contains("upgrade") || lowercase_header(header::UPGRADE) != "websocket"
        {
            return None;
        }
        let spdy = http.conn_data::<Withheld>().is_some_and(Withheld::is_spdy);
        Some(if spdy { Self::Spdy } else { Self::WebSocket })
    }

    /// Its name in the `Upgrade` header.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::WebSocket => "websocket",
            Self::Spdy => "SPDY/3.1",
        }
    }

    /// The method of the upgrade request.
    #[must_use]
    pub fn method(self) -> http::Method {
        match self {
            Self::WebSocket => http::Method::GET,
            Self::Spdy => http::Method::POST,
        }
    }

    /// The headers of the upgrade request.
    #[must_use]
    pub fn headers(self) -> HeaderMap {
        let mut headers = HeaderMap::new();
        headers.insert(http::header::CONNECTION, HeaderValue::from_static("Upgrade"));
        headers.insert(http::header::UPGRADE, HeaderValue::from_static(self.name()));
        headers
    }

    /// The headers that request this upgrade from a backend, with the same protocols as `http`.
    #[must_use]
    pub fn headers_of(self, http: &HttpRequest) -> HeaderMap {
        let mut headers = self.headers();
        for name in NEGOTIATED_HEADERS {
            for value in http.headers().get_all(name) {
                if let Ok(value) = HeaderValue::from_bytes(value.as_bytes()) {
                    headers.append(HeaderName::from_static(name), value);
                }
            }
        }
        headers
    }
}

/// Relays a backend's response to an upgrade request: forwards its error, or joins the two connections. `payload` is
/// the request's body.
///
/// # Errors
/// The backend neither upgraded nor returned an error, or its connection was lost.
pub async fn relay(
    backend_response: http::Response<Incoming>,
    payload: Payload,
    limit: BandwidthLimit,
) -> Result<HttpResponse, Error> {
    match backend_response.status().as_u16() {
        101 => join(backend_response, payload, limit).await,
        code if code >= 400 => {
            let code = StatusCode::from_u16(code).unwrap_or(StatusCode::BAD_GATEWAY);
            let mut response = HttpResponse::build(code);
            copy_headers(backend_response.headers(), &ERROR_HEADERS, |name, value| {
                response.append_header((name, value));
            });
            // Buffer the body, since actix does not use chunked encoding in response to an upgrade request.
            let text = Limited::new(backend_response.into_body(), MAX_ERROR_BYTES).collect().await;
            Ok(response.body(text.map(Collected::to_bytes).unwrap_or_default()))
        }
        code => Err(Error::InvalidResponse(code)),
    }
}

/// Joins a request's connection with that of a backend that has switched protocols, copying in both directions until
/// one closes.
///
/// # Errors
/// The backend's connection was lost.
pub async fn join(
    mut backend_response: http::Response<Incoming>,
    mut payload: Payload,
    limit: BandwidthLimit,
) -> Result<HttpResponse, Error> {
    let upgraded = hyper::upgrade::on(&mut backend_response).await?;
    let (from_backend, mut to_backend) = tokio::io::split(TokioIo::new(upgraded));
    let limiter = RateLimiter::new(limit);
    let input = async move {
        while let Some(Ok(chunk)) = payload.next().await {
            limiter.throttle(chunk.len()).await;
            if to_backend.write_all(&chunk).await.is_err() || to_backend.flush().await.is_err() {
                break;
            }
        }
        // The backend may have disconnected already.
        let _ = to_backend.shutdown().await;
    };
    let (sender, abandoned_output) = oneshot::channel();
    let output = Output(Some((ReaderStream::with_capacity(from_backend, CHUNK_BYTES), sender)));
    // The payload is bound to this thread.
    tasks::detach_local(deliver(input, abandoned_output));
    let mut response = HttpResponse::SwitchingProtocols();
    let protocol = backend_response.headers().get(http::header::UPGRADE).and_then(|value| value.to_str().ok());
    response.upgrade(protocol.unwrap_or(Upgrade::WebSocket.name()).to_owned());
    copy_headers(backend_response.headers(), &NEGOTIATED_HEADERS, |name, value| {
        response.append_header((name, value));
    });
    let limiter = RateLimiter::new(limit);
    let chunks = output.then(move |chunk| {
        let delay = limiter.throttle(chunk.as_ref().map_or(0, Bytes::len));
        async move {
            delay.await;
            chunk
        }
    });
    Ok(response.body(BodyStream::new(chunks)))
}

/// Forwards the input. Once the client is gone the rest has [`DELIVERY_TIMEOUT`], during which the output is discarded:
/// closing a socket with unread output would reset it, and lose the input that is still queued.
async fn deliver(input: impl Future<Output = ()>, mut abandoned_output: oneshot::Receiver<impl Stream>) {
    let mut input = pin!(maybe_done(input));
    let output = tokio::select! {
        output = &mut abandoned_output => output,
        () = &mut input => abandoned_output.await,
    };
    let Ok(output) = output else { return };
    let _timed_out = tokio::time::timeout(DELIVERY_TIMEOUT, futures::future::join(input, output.count())).await;
}

/// Passes a backend's values for these headers to `append`.
fn copy_headers(from: &HeaderMap, names: &[&str], mut append: impl FnMut(&str, &[u8])) {
    for name in names {
        for value in from.get_all(*name) {
            append(name, value.as_bytes());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_rate_limited_connections_are_delayed() {
        let mut slow = pin!(RateLimiter::new(BandwidthLimit(1)).throttle(1000));
        assert!(futures::poll!(&mut slow).is_pending());
        let mut fast = pin!(RateLimiter::new(BandwidthLimit::default()).throttle(usize::MAX));
        assert!(futures::poll!(&mut fast).is_ready());
    }

    #[tokio::test(start_paused = true)]
    async fn a_backend_that_reads_nothing_is_dropped_after_its_client() {
        let (sender, abandoned_output) = oneshot::channel();
        assert!(sender.send(futures::stream::pending::<()>()).is_ok());
        let start = tokio::time::Instant::now();
        deliver(std::future::pending(), abandoned_output).await;
        assert_eq!(start.elapsed(), DELIVERY_TIMEOUT);
    }
}
