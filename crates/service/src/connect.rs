//! HTTP and gRPC connections.
//!
//! hyper and tonic are generic over the connection and the body, and each combination compiles the whole protocol
//! again. These functions erase both types, so that all services share one copy.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt as _, TryFutureExt as _};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, Uri};
use hyper_util::client::legacy::{self, Client};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tonic::transport::{Channel, Endpoint};

use crate::tasks;
use crate::tls::HttpsConnector;

/// A bidirectional byte stream.
pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// A connection of any type.
pub type Stream = Box<dyn Duplex>;
/// Opens a connection to the server of a URI.
pub(crate) type Dial = Box<dyn Fn(Uri) -> BoxFuture<'static, io::Result<Stream>> + Send>;
/// The body of a request for [`send`].
pub type Body = UnsyncBoxBody<Bytes, io::Error>;
/// Responds to the requests of a connection.
pub type Handler<'a> = Box<dyn Fn(Request<Incoming>) -> BoxFuture<'a, Response<Full<Bytes>>> + Send + 'a>;

// === gRPC ===

/// A channel that connects when it is used, and again after the connection breaks. It adds the endpoint's TLS.
#[inline(never)]
pub(crate) fn channel(endpoint: &Endpoint, dial: Dial) -> Channel {
    endpoint.connect_with_connector_lazy(tower::service_fn(move |uri| dial(uri).map_ok(TokioIo::new)))
}

/// A lazily connected channel over TCP. Unlike tonic's own, its connect timeout includes the TLS handshake.
#[must_use]
pub fn tcp_channel(endpoint: &Endpoint, keepalive: Duration) -> Channel {
    let mut tcp = legacy::connect::HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    tcp.set_keepalive(Some(keepalive));
    let boxed = |stream: TokioIo<TcpStream>| Box::new(stream.into_inner()) as Stream;
    let dial = move |uri| tower::ServiceExt::oneshot(tcp.clone(), uri).map_ok(boxed).map_err(io::Error::other).boxed();
    channel(endpoint, Box::new(dial))
}

/// A lazily connected channel to a Unix socket. The endpoint's address is only sent as the authority.
#[must_use]
pub fn unix_channel(endpoint: &Endpoint, socket: PathBuf) -> Channel {
    let dial = move |_| UnixStream::connect(socket.clone()).map_ok(|stream| Box::new(stream) as Stream).boxed();
    channel(endpoint, Box::new(dial))
}

// === HTTP ===

/// A complete, in-memory body.
#[must_use]
pub fn full_body(bytes: Bytes) -> Body {
    Full::new(bytes).map_err(|never| match never {}).boxed_unsync()
}

/// Sends one HTTP/1.1 request. The connection closes when the response's body is read or dropped, unless it is upgraded.
#[inline(never)]
pub fn send(stream: Stream, request: Request<Body>) -> BoxFuture<'static, hyper::Result<Response<Incoming>>> {
    Box::pin(async move {
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        tasks::detach(async move {
            if let Err(error) = connection.with_upgrades().await {
                tracing::debug!(%error, "HTTP connection failed");
            }
        });
        sender.send_request(request).await
    })
}

/// Serves HTTP/1.1 on a connection until it closes.
#[inline(never)]
pub fn serve<'a>(stream: Stream, settings: &http1::Builder, handler: Handler<'a>) -> BoxFuture<'a, hyper::Result<()>> {
    let service = service_fn(move |request| handler(request).never_error());
    Box::pin(settings.serve_connection(TokioIo::new(stream), service))
}

/// An HTTP client that reuses its connections. Clones share them.
#[derive(Clone, Debug)]
pub struct Pool(std::sync::Arc<dyn Sender>);

/// Hides the client's type, so that its users do not compile its destructor either.
trait Sender: Send + Sync + std::fmt::Debug {
    fn send(&self, request: Request<Body>) -> legacy::ResponseFuture;
}

impl Sender for Client<HttpsConnector, Body> {
    fn send(&self, request: Request<Body>) -> legacy::ResponseFuture {
        self.request(request)
    }
}

impl Pool {
    /// Creates a client without connections. Those that use HTTP/2 are checked with pings.
    #[must_use]
    pub fn new(connector: HttpsConnector) -> Self {
        let mut builder = Client::builder(TokioExecutor::new());
        builder.timer(TokioTimer::new()).pool_timer(TokioTimer::new());
        // Hand-written servers were tested against Go's client, which writes and reads headers this way.
        builder.http1_title_case_headers(true);
        builder.http1_allow_obsolete_multiline_headers_in_responses(true);
        builder.http1_allow_spaces_after_header_name_in_responses(true);
        builder.http2_keep_alive_interval(Duration::from_secs(30)).http2_keep_alive_timeout(Duration::from_secs(15));
        Self(std::sync::Arc::new(builder.build(connector)))
    }

    /// Sends a request.
    pub fn request(&self, request: Request<Full<Bytes>>) -> legacy::ResponseFuture {
        self.0.send(request.map(|body| body.map_err(|never| match never {}).boxed_unsync()))
    }

    /// Sends a request whose body may be a stream.
    pub fn stream(&self, request: Request<Body>) -> legacy::ResponseFuture {
        self.0.send(request)
    }
}
