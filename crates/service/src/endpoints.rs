//! The health, metrics and span endpoints, and a small server for them.
//!
//! A service with its own HTTP server mounts [`handle`]; the others call [`serve`].

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http_body_util::Full;
use hyper::{Method, Request, Response, StatusCode};
use parking_lot::RwLock;
use serde::Serialize;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use trireme_telemetry::spans::Recent;

use crate::access::Guard;
use crate::connect::{self, Duplex};
use crate::evicting_tasks::EvictingTasks;
use crate::health::Health;
use crate::tls::CertificateDer;
use crate::{KUBERNETES_VERSION, process};

/// The maximum number of connections; beyond it, the oldest is closed.
const MAX_CONNECTIONS: usize = 256;
/// The maximum number of concurrent readers of metrics and spans, which are large. Health checks need no slot.
const MAX_READERS: usize = 64;
/// The timeout for the TLS handshake and the request headers.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for the request and the whole response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// The prefix of the endpoints that expose object names.
const DEBUG_PREFIX: &str = "/debug/";

/// An endpoint's response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EndpointResponse {
    /// HTTP status.
    pub status: u16,
    /// Media type.
    pub content_type: &'static str,
    /// Body.
    pub body: String,
}

impl EndpointResponse {
    /// A plain text response.
    pub fn text(status: u16, body: impl Into<String>) -> Self {
        Self { status, content_type: "text/plain; charset=utf-8", body: body.into() }
    }

    /// A response in Prometheus' text format.
    #[must_use]
    pub fn metrics(body: String) -> Self {
        Self { status: 200, content_type: "text/plain; version=0.0.4; charset=utf-8", body }
    }

    /// A JSON response.
    pub fn json(value: &impl Serialize) -> Self {
        match serde_json::to_string(value) {
            Ok(body) => Self { status: 200, content_type: "application/json", body },
            Err(error) => Self::text(500, format!("internal server error: {error}\n")),
        }
    }
}

type Handler = Arc<dyn Fn() -> EndpointResponse + Send + Sync>;

/// A service's additional endpoints under `/debug/`, with the same access rules as its metrics. Clones share them.
#[derive(Clone, Default)]
pub struct DebugEndpoints {
    handlers: Arc<RwLock<BTreeMap<&'static str, Handler>>>,
}

impl std::fmt::Debug for DebugEndpoints {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.handlers.read().keys()).finish()
    }
}

impl DebugEndpoints {
    /// Adds `/debug/<name>`, which is rendered on every request.
    pub fn add(&self, name: &'static str, handler: impl Fn() -> EndpointResponse + Send + Sync + 'static) {
        self.handlers.write().insert(name, Arc::new(handler));
    }

    fn render(&self, path: &str) -> Option<EndpointResponse> {
        let handler = self.handlers.read().get(path.strip_prefix(DEBUG_PREFIX)?).cloned()?;
        Some(handler())
    }
}

/// The TLS settings of the endpoints.
#[derive(Clone, Debug)]
pub struct Tls {
    /// The server's configuration.
    pub config: Arc<rustls::ServerConfig>,
    /// Authorizes requests. Without it, health is public, and metrics and spans require a client certificate that the
    /// configuration accepts.
    pub guard: Option<Guard>,
}

/// Serves `/livez`, `/readyz`, `/healthz` (each with `/<check>`), `/metrics`, `/metrics/slis` and `/debug/spans`
/// (`?trace=<id>`). Returns `None` for other paths.
pub async fn handle(health: &Health, path: &str, query: &str) -> Option<EndpointResponse> {
    match path {
        "/metrics" => Some(metrics()),
        "/metrics/slis" => Some(EndpointResponse::metrics(health.sli_metrics())),
        "/debug/spans" => Some(spans(query)),
        _ => health.handle(path, query).await,
    }
}

/// The metrics of this process.
#[must_use]
pub fn metrics() -> EndpointResponse {
    let mut numbers = KUBERNETES_VERSION.trim_start_matches('v').split('.');
    let (major, minor) = (numbers.next().unwrap_or_default(), numbers.next().unwrap_or_default());
    let body = format!(
        "{}{}# TYPE trireme_build_info gauge\ntrireme_build_info{{version=\"{}\"}} 1\n\
         # TYPE kubernetes_build_info gauge\n\
         kubernetes_build_info{{git_version={KUBERNETES_VERSION:?},major={major:?},minor={minor:?}}} 1\n",
        trireme_telemetry::metrics_text(),
        process::metrics(),
        env!("CARGO_PKG_VERSION")
    );
    EndpointResponse::metrics(body)
}

fn spans(query: &str) -> EndpointResponse {
    let trace =
        url::form_urlencoded::parse(query.as_bytes()).find(|(key, _)| key == "trace").map(|(_, id)| id.into_owned());
    EndpointResponse::json(&Recent::global().spans(trace.as_deref()))
}

/// Serves the endpoints until `shutdown`, with TLS if given.
pub fn serve(
    listener: TcpListener,
    tls: Option<Tls>,
    health: Health,
    debug_endpoints: DebugEndpoints,
    shutdown: CancellationToken,
) -> BoxFuture<'static, ()> {
    let router: Router = Arc::new(move |path, query| {
        let (health, debug_endpoints) = (health.clone(), debug_endpoints.clone());
        Box::pin(async move {
            match debug_endpoints.render(path) {
                None => handle(&health, path, query).await,
                response => response,
            }
        })
    });
    let (config, guard) = tls.map_or((None, None), |tls| (Some(tls.config), tls.guard));
    Box::pin(async move {
        shutdown.run_until_cancelled(accept(listener, config, Access::from(guard), router)).await;
    })
}

/// Responds to a path and a query, or returns `None` for an unknown path.
pub type Router = Arc<dyn for<'a> Fn(&'a str, &'a str) -> BoxFuture<'a, Option<EndpointResponse>> + Send + Sync>;

/// Serves `router` to the callers that `guard` authorizes, with TLS if given, until the future is dropped.
pub fn serve_guarded(
    listener: TcpListener,
    tls: Option<Arc<rustls::ServerConfig>>,
    guard: Guard,
    router: Router,
) -> BoxFuture<'static, ()> {
    Box::pin(accept(listener, tls, Access::Guarded(guard), router))
}

/// Serves `router` to every caller over plain HTTP, until the future is dropped.
pub(crate) async fn serve_public(listener: TcpListener, router: Router) {
    accept(listener, None, Access::Public, router).await;
}

/// Who may read metrics and debug endpoints.
enum Access {
    /// Clients with a certificate, or those on this host if there is no TLS.
    Authenticated,
    Guarded(Guard),
    Public,
}

impl From<Option<Guard>> for Access {
    fn from(guard: Option<Guard>) -> Self {
        guard.map_or(Self::Authenticated, Self::Guarded)
    }
}

async fn accept(listener: TcpListener, tls: Option<Arc<rustls::ServerConfig>>, access: Access, router: Router) {
    let (trusted, guard) = match access {
        Access::Authenticated => (false, None),
        Access::Guarded(guard) => (true, Some(guard)),
        Access::Public => (true, None),
    };
    let mut connections = EvictingTasks::new(MAX_CONNECTIONS);
    let readers = Arc::new(Semaphore::new(MAX_READERS));
    loop {
        let (stream, peer) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                // Most likely out of file descriptors, so accepts will keep failing until some are closed.
                tracing::warn!(%error, "failed to accept a connection");
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        let state = ConnectionState {
            router: Arc::clone(&router),
            trusted,
            guard: guard.clone(),
            chain: Arc::default(),
            readers: Arc::clone(&readers),
            slot: Arc::default(),
        };
        connections.spawn(serve_connection(stream, peer, tls.clone(), state));
    }
}

/// The state for serving one connection.
#[derive(Clone)]
struct ConnectionState {
    router: Router,
    /// Whether the client may read the private endpoints.
    trusted: bool,
    guard: Option<Guard>,
    /// The client's certificate chain.
    chain: Arc<[CertificateDer<'static>]>,
    readers: Arc<Semaphore>,
    /// The connection's reader slot for large responses, held until it closes.
    slot: Arc<OnceLock<OwnedSemaphorePermit>>,
}

async fn serve_connection(
    stream: TcpStream,
    peer: SocketAddr,
    tls: Option<Arc<rustls::ServerConfig>>,
    mut state: ConnectionState,
) {
    let served = async {
        let Some(config) = tls else {
            state.trusted |= stream.local_addr().is_ok_and(|local| is_local(peer.ip(), local.ip()));
            return serve_http(stream, state).await;
        };
        let stream = tokio::time::timeout(HANDSHAKE_TIMEOUT, TlsAcceptor::from(config).accept(stream))
            .await
            .map_err(|_| "TLS handshake timed out".to_owned())?
            .map_err(|error| error.to_string())?;
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
        state.trusted |= !chain.is_empty();
        state.chain = Arc::from(chain);
        serve_http(stream, state).await
    };
    if let Err(error) = served.await {
        tracing::debug!(%peer, error, "health or metrics connection failed");
    }
}

/// Without TLS or a guard clients cannot authenticate, so metrics and spans, which expose object names, are served only
/// to this host.
fn is_local(peer: IpAddr, local: IpAddr) -> bool {
    peer.is_loopback() || peer == local
}

/// Serves one request. There is no keep-alive, because the timeout runs from the start of the connection.
async fn serve_http(stream: impl Duplex + 'static, state: ConnectionState) -> Result<(), String> {
    let handler = move |request| {
        let state = state.clone();
        async move { respond(&request, &state).await }.boxed()
    };
    let mut settings = hyper::server::conn::http1::Builder::new();
    settings.keep_alive(false).timer(hyper_util::rt::TokioTimer::new()).header_read_timeout(HANDSHAKE_TIMEOUT);
    let served = connect::serve(Box::new(stream), &settings, Box::new(handler));
    match tokio::time::timeout(RESPONSE_TIMEOUT, served).await {
        Ok(served) => served.map_err(|error| error.to_string()),
        Err(_) => Err("request timed out".to_owned()),
    }
}

async fn respond(request: &Request<hyper::body::Incoming>, state: &ConnectionState) -> Response<Full<Bytes>> {
    let path = request.uri().path();
    let query = request.uri().query().unwrap_or("");
    let private = path.starts_with("/metrics") || path.starts_with(DEBUG_PREFIX);
    let reply = if let Some(denial) = state.check_access(request).await {
        denial
    } else if request.method() != Method::GET && request.method() != Method::HEAD {
        EndpointResponse::text(405, "method not allowed\n")
    } else if private && !state.trusted {
        EndpointResponse::text(403, "this endpoint requires a client certificate, or a local client over plain HTTP\n")
    } else if private && !state.acquire_slot() {
        EndpointResponse::text(503, "too many concurrent requests for this endpoint\n")
    } else {
        (state.router)(path, query).await.unwrap_or_else(|| EndpointResponse::text(404, "404 page not found\n"))
    };
    let body = if request.method() == Method::HEAD { String::new() } else { reply.body };
    let mut response = Response::new(Full::new(Bytes::from(body)));
    *response.status_mut() = StatusCode::from_u16(reply.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let headers = response.headers_mut();
    headers.insert("content-type", hyper::header::HeaderValue::from_static(reply.content_type));
    headers.insert("x-content-type-options", hyper::header::HeaderValue::from_static("nosniff"));
    response
}

impl ConnectionState {
    /// Returns the guard's error response if it denies the request.
    async fn check_access(&self, request: &Request<hyper::body::Incoming>) -> Option<EndpointResponse> {
        self.guard.as_ref()?.check(&self.chain, request.method(), request.uri().path(), request.headers()).await
    }

    fn acquire_slot(&self) -> bool {
        let Ok(slot) = Arc::clone(&self.readers).try_acquire_owned() else { return false };
        self.slot.set(slot).is_ok()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};

    use super::*;

    fn connection_state(readers: &Arc<Semaphore>) -> ConnectionState {
        let health = Health::new(CancellationToken::new());
        ConnectionState {
            router: Arc::new(move |path, query| {
                let health = health.clone();
                Box::pin(async move { handle(&health, path, query).await })
            }),
            trusted: true,
            guard: None,
            chain: Arc::default(),
            readers: Arc::clone(readers),
            slot: Arc::default(),
        }
    }

    #[test]
    fn recognizes_local_clients() {
        let check = |peer: &str, local: &str| is_local(peer.parse().unwrap(), local.parse().unwrap());
        assert!(check("127.0.0.1", "127.0.0.1") && check("10.200.1.1", "10.200.1.1") && check("::1", "::1"));
        assert!(!check("10.244.0.7", "10.200.1.1") && !check("192.0.2.1", "0.0.0.0"));
    }

    /// Sends a request over a connection that buffers 64 bytes of the response until the client reads.
    async fn send_request(path: &str, readers: &Arc<Semaphore>) -> DuplexStream {
        let (mut client, server) = tokio::io::duplex(64);
        tokio::spawn(serve_http(server, connection_state(readers)));
        client.write_all(format!("GET {path} HTTP/1.1\r\nhost: x\r\n\r\n").as_bytes()).await.unwrap();
        client
    }

    async fn read(mut client: DuplexStream) -> String {
        let mut response = String::new();
        client.read_to_string(&mut response).await.unwrap();
        response
    }

    #[tokio::test]
    async fn stalled_readers_do_not_block_health_checks() {
        let readers = Arc::new(Semaphore::new(2));
        let mut stalled = Vec::new();
        for _ in 0..2 {
            let mut client = send_request("/metrics", &readers).await;
            // Read one byte, to be sure that the response has started.
            client.read_u8().await.unwrap();
            stalled.push(client);
        }
        assert!(read(send_request("/metrics", &readers).await).await.starts_with("HTTP/1.1 503 "));
        assert!(read(send_request("/livez", &readers).await).await.ends_with("\r\n\r\nok"));
        drop(stalled);
        // Their slots are released when their connections close.
        assert!(tokio::time::timeout(HANDSHAKE_TIMEOUT, readers.acquire_many(2)).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_reader_times_out() {
        let readers = Arc::new(Semaphore::new(1));
        let (mut client, server) = tokio::io::duplex(64);
        let served = tokio::spawn(serve_http(server, connection_state(&readers)));
        client.write_all(b"GET /metrics HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
        // The client reads very slowly, one byte at a time.
        let reading = async {
            while client.read_u8().await.is_ok() {
                tokio::time::sleep(HANDSHAKE_TIMEOUT / 2).await;
            }
        };
        tokio::time::timeout(2 * RESPONSE_TIMEOUT, reading).await.unwrap_err();
        assert!(served.is_finished());
        assert!(served.await.unwrap().is_err());
        assert_eq!(readers.available_permits(), 1);
    }
}
