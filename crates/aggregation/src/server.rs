//! Serves an API over HTTP/1.1 with TLS.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _};
use http::StatusCode;
use http::header::{CONTENT_TYPE, HeaderValue};
use http::request::Parts;
use http_body_util::{BodyExt as _, Limited, StreamBody};
use hyper::body::Frame;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use serde::Serialize;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tracing::{Instrument as _, Span};
use trireme_client::Client;
use trireme_machinery::gvk::GroupResource;
use trireme_machinery::infallible;
use trireme_machinery::status::Status;
use trireme_service::endpoints::EndpointResponse;
use trireme_service::tls::{self, CaBundle, CertificateDer, ClientAuth, Connection, Identity, Incoming};
use trireme_service::{connect, tasks};
use trireme_telemetry::attributes::{HTTP_METHOD, HTTP_STATUS, URL_PATH};
use trireme_telemetry::{Kind, Parent, SpanExt as _, span};

use crate::{AggregationArgs, ApiGroup, Registrar};

/// How long a connection may wait for its next request.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
const JSON: &str = "application/json";

/// Handles the requests of one server, including their authentication and authorization.
pub trait Handler: Send + Sync + 'static {
    /// The name of a request's span.
    const SPAN: &str;
    /// The name of the counter of requests, by status code.
    const REQUESTS_METRIC: &str;

    /// Responds to a request.
    fn handle(&self, request: Request<'_>) -> impl Future<Output = Result<Response, Status>> + Send;
}

/// A request whose body has not been read.
pub struct Request<'a> {
    /// The method, URI and headers.
    pub head: Parts,
    /// The client's certificates, not verified.
    pub peer_certificates: &'a [CertificateDer<'static>],
    body: hyper::body::Incoming,
}

/// A response.
pub struct Response {
    code: u16,
    content_type: &'static str,
    body: Bytes,
    /// The parts of a body that are not known yet.
    rest: Option<mpsc::Receiver<Bytes>>,
}

/// A bound port.
pub struct Listener {
    incoming: Incoming,
    endpoint: SocketAddr,
    ca: CaBundle,
}

impl Request<'_> {
    /// Reads the body.
    ///
    /// # Errors
    /// It is longer than `limit` bytes, or the connection failed.
    pub async fn body(self, limit: usize) -> Result<Bytes, Status> {
        let body = Limited::new(self.body, limit).collect().await;
        Ok(body.map_err(|error| Status::bad_request(format!("failed to read the body: {error}")))?.to_bytes())
    }
}

impl Response {
    /// A successful response.
    ///
    /// # Errors
    /// The value cannot be serialized.
    pub fn json(value: &impl Serialize) -> Result<Self, Status> {
        Ok(Self {
            code: 200,
            content_type: JSON,
            body: serde_json::to_vec(value).map_err(Status::internal)?.into(),
            rest: None,
        })
    }

    /// A successful response of JSON that is sent part by part, as a watch is. It ends when the sender is dropped.
    #[must_use]
    pub fn stream(parts: mpsc::Receiver<Bytes>) -> Self {
        Self { code: 200, content_type: JSON, body: Bytes::new(), rest: Some(parts) }
    }

    /// A successful response in another format.
    #[must_use]
    pub fn bytes(content_type: &'static str, body: Vec<u8>) -> Self {
        Self { code: 200, content_type, body: body.into(), rest: None }
    }
}

impl From<Status> for Response {
    fn from(status: Status) -> Self {
        Self { code: status.code, content_type: JSON, body: infallible::to_vec(&status).into(), rest: None }
    }
}

impl From<EndpointResponse> for Response {
    fn from(response: EndpointResponse) -> Self {
        Self { code: response.status, content_type: response.content_type, body: response.body.into(), rest: None }
    }
}

impl Listener {
    /// Binds `port` at the address that the flags specify.
    ///
    /// # Errors
    /// A certificate cannot be read, the port is in use, or there is no address to advertise.
    pub async fn bind(args: &AggregationArgs, port: u16) -> anyhow::Result<Self> {
        let identity = Identity::from_files(&args.tls_cert_file, &args.tls_private_key_file)?;
        let tls = tls::server_config(&identity, &ClientAuth::Request, &["http/1.1"])?;
        let address = SocketAddr::new(args.bind_address, port);
        let listener = TcpListener::bind(address).await.with_context(|| format!("failed to listen on {address}"))?;
        let loopback = Some(args.bind_address).filter(IpAddr::is_loopback);
        let advertised = trireme_service::reachable_address(args.advertise_address.or(loopback), args.bind_address)
            .context("found no address at which API servers can reach this server: set --advertise-address")?;
        Ok(Self {
            endpoint: SocketAddr::new(advertised, listener.local_addr()?.port()),
            ca: CaBundle::from_file(&args.tls_ca_file)?,
            incoming: tls::incoming(listener, Some(tls)),
        })
    }

    /// The address at which API servers reach this server.
    #[must_use]
    pub fn endpoint(&self) -> SocketAddr {
        self.endpoint
    }

    /// A registrar that points the group's APIServices to this port.
    #[must_use]
    pub fn registrar(&self, client: &Client, group: &'static ApiGroup) -> Registrar {
        Registrar::new(client, group, self.endpoint, self.ca.clone())
    }

    /// Serves connections until the future is dropped.
    pub async fn serve(mut self, handler: impl Handler) {
        let handler = Arc::new(handler);
        while let Some(accepted) = self.incoming.next().await {
            if let Ok(connection) = accepted {
                tasks::detach(serve_connection(connection, handler.clone()));
            }
        }
    }
}

/// The first value of a query parameter.
#[must_use]
pub fn query_param(request: &Parts, name: &str) -> Option<String> {
    let mut parameters = url::form_urlencoded::parse(request.uri.query()?.as_bytes());
    parameters.find(|(key, _)| key == name).map(|(_, value)| value.into_owned())
}

/// Upstream's 405.
#[must_use]
pub fn method_not_allowed() -> Status {
    Status::generic(405, "", &GroupResource::new("", ""), "", "")
}

async fn serve_connection<H: Handler>(connection: Connection, handler: Arc<H>) {
    let chain = connection.info().chain.clone();
    let (handler, chain) = (&*handler, chain.as_slice());
    let service = service_fn(move |request: http::Request<hyper::body::Incoming>| {
        let (head, body) = request.into_parts();
        let span = server_span(H::SPAN, &head);
        respond(handler, Request { head, peer_certificates: chain, body }).instrument(span).never_error()
    });
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(IDLE_TIMEOUT);
    if let Err(error) = http.serve_connection(TokioIo::new(connection), service).await {
        tracing::debug!(%error, "connection failed");
    }
}

async fn respond<H: Handler>(handler: &H, request: Request<'_>) -> http::Response<connect::Body> {
    let Response { code, content_type, body, rest } = handler.handle(request).await.unwrap_or_else(Response::from);
    let code = StatusCode::from_u16(code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    Span::current().attribute(HTTP_STATUS, i64::from(code.as_u16()));
    metrics::counter!(H::REQUESTS_METRIC, "code" => code.as_str().to_owned()).increment(1);
    let mut response = http::Response::new(match rest {
        Some(mut parts) => {
            let parts = futures::stream::poll_fn(move |context| parts.poll_recv(context));
            StreamBody::new(parts.map(|part| Ok(Frame::data(part)))).boxed_unsync()
        }
        None => connect::full_body(body),
    });
    *response.status_mut() = code;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

/// Continues the API server's trace. The aggregator's periodic checks have none, and get no span.
fn server_span(name: &'static str, request: &Parts) -> Span {
    let Some(parent) = trireme_telemetry::http::extract(&request.headers) else { return Span::none() };
    span(name)
        .parent(Parent::Remote(parent))
        .kind(Kind::Server)
        .attribute(HTTP_METHOD, request.method.to_string())
        .attribute(URL_PATH, request.uri.path().to_owned())
        .start()
}
