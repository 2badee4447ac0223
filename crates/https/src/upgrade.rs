//! Forwards upgrade requests to a backend.

use std::time::Duration;

use actix_web::body::BodyStream;
use actix_web::http::StatusCode;
use actix_web::http::header;
use actix_web::web::Payload;
use actix_web::{HttpRequest, HttpResponse};
use bytes::Bytes;
use futures::StreamExt as _;
use http::{HeaderMap, HeaderName, HeaderValue};
use http_body_util::{BodyExt as _, Collected, Limited};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use tokio::io::AsyncWriteExt as _;
use tokio::time::{Instant, sleep_until};
use tokio_util::io::ReaderStream;

use crate::heard::Spdy;

/// The header by which the ends of a SPDY connection agree on what its streams mean.
pub const PROTOCOL_VERSION: &str = "x-stream-protocol-version";
/// What both ends of an upgraded connection must have said alike, request and answer.
const AGREED: [&str; 7] = [
    "sec-websocket-key",
    "sec-websocket-version",
    "sec-websocket-protocol",
    "sec-websocket-extensions",
    "sec-websocket-accept",
    "origin",
    PROTOCOL_VERSION,
];
/// What is kept of a refusal beside its body.
const REFUSAL: [&str; 2] = ["content-type", "x-accepted-stream-protocol-versions"];
/// The text of a refusal that is longer is left out.
const LONGEST: usize = 1 << 20;
/// How much is read from a backend at once.
const CHUNK: usize = 32 << 10;
/// How much of the time in which nothing passed is made up for. Timers are late, too, and small pieces would pass ever slower.
const CREDIT: Duration = Duration::from_millis(100);

/// What a connection may become.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Upgrade {
    /// WebSocket (RFC 6455).
    WebSocket,
    /// SPDY/3.1.
    Spdy,
}

/// How many bytes a second pass a joined connection each way; 0: as many as come.
#[derive(Debug, Clone, Copy, Default)]
pub struct Pace(pub u64);

/// Keeps the pace of a connection one way.
struct Gate {
    pace: Pace,
    /// When all that came is through.
    free: Instant,
}

/// Why a backend's answer could not be followed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// It neither switched protocols nor refused.
    #[error("invalid upgrade response: status code {0}")]
    Answer(u16),
    /// The connection to it was lost.
    #[error("unable to upgrade connection: {0}")]
    Lost(#[from] hyper::Error),
}

// === impl Gate ===

impl Gate {
    fn new(pace: Pace) -> Self {
        Self { pace, free: Instant::now() }
    }

    /// Waits until so many bytes are through.
    fn pass(&mut self, bytes: usize) -> impl Future<Output = ()> + use<> {
        let until = (self.pace.0 > 0).then(|| self.take(Instant::now(), bytes));
        async move {
            if let Some(until) = until {
                sleep_until(until).await;
            }
        }
    }

    /// When so many bytes are through that come `now`.
    fn take(&mut self, now: Instant, bytes: usize) -> Instant {
        let from = now.checked_sub(CREDIT).map_or(now, |least| self.free.max(least));
        self.free = from + Duration::from_secs_f64(bytes as f64 / self.pace.0 as f64);
        self.free
    }
}

// === impl Upgrade ===

impl Upgrade {
    /// What a request asks its connection to become, if anything. SPDY is seen only behind [`serve`](crate::serve).
    #[must_use]
    pub fn asked(http: &HttpRequest) -> Option<Self> {
        let lower = |name: header::HeaderName| {
            let value = http.headers().get(name).and_then(|value| value.to_str().ok());
            value.unwrap_or_default().to_ascii_lowercase()
        };
        if !lower(header::CONNECTION).contains("upgrade") || lower(header::UPGRADE) != "websocket" {
            return None;
        }
        let spdy = http.conn_data::<Spdy>().is_some_and(Spdy::asked);
        Some(if spdy { Self::Spdy } else { Self::WebSocket })
    }

    /// As the `Upgrade` header has it.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::WebSocket => "websocket",
            Self::Spdy => "SPDY/3.1",
        }
    }

    /// The method that asks for it.
    #[must_use]
    pub fn method(self) -> http::Method {
        match self {
            Self::WebSocket => http::Method::GET,
            Self::Spdy => http::Method::POST,
        }
    }

    /// The headers that ask for it.
    #[must_use]
    pub fn headers(self) -> HeaderMap {
        let mut headers = HeaderMap::new();
        headers.insert(http::header::CONNECTION, HeaderValue::from_static("Upgrade"));
        headers.insert(http::header::UPGRADE, HeaderValue::from_static(self.name()));
        headers
    }

    /// The headers that ask a backend for it as `http` did: in the same protocols.
    #[must_use]
    pub fn headers_of(self, http: &HttpRequest) -> HeaderMap {
        let mut headers = self.headers();
        for name in AGREED {
            for value in http.headers().get_all(name) {
                if let Ok(value) = HeaderValue::from_bytes(value.as_bytes()) {
                    headers.append(HeaderName::from_static(name), value);
                }
            }
        }
        headers
    }
}

/// Answers a request to upgrade as the backend did that was asked for the same: with its refusal, or by joining the two
/// connections. `payload` is the request's.
///
/// # Errors
/// When the backend did neither, or was lost.
pub async fn follow(answer: http::Response<Incoming>, payload: Payload, pace: Pace) -> Result<HttpResponse, Error> {
    match answer.status().as_u16() {
        101 => join(answer, payload, pace).await,
        code if code >= 400 => {
            let code = StatusCode::from_u16(code).unwrap_or(StatusCode::BAD_GATEWAY);
            let mut response = HttpResponse::build(code);
            copy(answer.headers(), &REFUSAL, |name, value| {
                response.append_header((name, value));
            });
            // As a whole: actix writes no chunks to who asked for an upgrade.
            let text = Limited::new(answer.into_body(), LONGEST).collect().await;
            Ok(response.body(text.map(Collected::to_bytes).unwrap_or_default()))
        }
        code => Err(Error::Answer(code)),
    }
}

/// Joins a request's connection with that of a backend that has switched protocols: what comes on either goes out on the
/// other, until one of them ends.
///
/// # Errors
/// When the backend was lost.
pub async fn join(
    mut answer: http::Response<Incoming>,
    mut payload: Payload,
    pace: Pace,
) -> Result<HttpResponse, Error> {
    let upgraded = hyper::upgrade::on(&mut answer).await?;
    let (from_backend, mut to_backend) = tokio::io::split(TokioIo::new(upgraded));
    let mut gate = Gate::new(pace);
    // The payload is bound to this thread; the task ends when either side closes.
    actix_web::rt::spawn(async move {
        while let Some(Ok(chunk)) = payload.next().await {
            gate.pass(chunk.len()).await;
            if to_backend.write_all(&chunk).await.is_err() || to_backend.flush().await.is_err() {
                break;
            }
        }
        // The backend may be gone already.
        let _ = to_backend.shutdown().await;
    });
    let mut response = HttpResponse::SwitchingProtocols();
    let protocol = answer.headers().get(http::header::UPGRADE).and_then(|value| value.to_str().ok());
    response.upgrade(protocol.unwrap_or(Upgrade::WebSocket.name()).to_owned());
    copy(answer.headers(), &AGREED, |name, value| {
        response.append_header((name, value));
    });
    let mut gate = Gate::new(pace);
    let pieces = ReaderStream::with_capacity(from_backend, CHUNK).then(move |piece| {
        let passing = gate.pass(piece.as_ref().map_or(0, Bytes::len));
        async move {
            passing.await;
            piece
        }
    });
    Ok(response.body(BodyStream::new(pieces)))
}

/// Hands over the values that a backend gave these headers.
fn copy(from: &HeaderMap, names: &[&str], mut to: impl FnMut(&str, &[u8])) {
    for name in names {
        for value in from.get_all(*name) {
            to(name, value.as_bytes());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use super::*;

    #[tokio::test]
    async fn only_a_slow_connection_takes_its_time() {
        let mut slow = pin!(Gate::new(Pace(1)).pass(1000));
        assert!(futures::poll!(&mut slow).is_pending());
        let mut fast = pin!(Gate::new(Pace::default()).pass(usize::MAX));
        assert!(futures::poll!(&mut fast).is_ready());
    }

    #[test]
    fn small_pieces_are_as_fast_as_large_ones() {
        let begun = Instant::now();
        let mut gate = Gate { pace: Pace(1000), free: begun };
        let mut now = begun;
        for _ in 0..1000 {
            // Every timer is late.
            now = gate.take(now, 1) + Duration::from_millis(1);
        }
        assert_eq!(gate.free, begun + Duration::from_secs(1));
        // And a long pause is no reason to be fast for as long.
        now += Duration::from_secs(10);
        assert_eq!(gate.take(now, 1000), now + Duration::from_secs(1) - CREDIT);
    }
}
