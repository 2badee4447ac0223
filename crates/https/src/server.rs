//! An HTTPS server like actix-web's `HttpServer`, which also inspects the head of each request.

use std::fmt;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use actix_http::{HttpService, Protocol, Request, Response};
use actix_server::{GracefulShutdownSignal, Server, ServerBuilder};
use actix_service::{
    IntoServiceFactory, Service, ServiceFactory, ServiceFactoryExt as _, apply_fn_factory, boxed, map_config,
};
use actix_tls::accept::rustls_0_23::{Acceptor, TlsStream};
use actix_tls::accept::{TlsError, max_concurrent_tls_connect};
use actix_web::body::MessageBody;
use actix_web::dev::{AppConfig, Extensions};
use actix_web::rt::net::TcpStream;
use futures::TryFutureExt as _;
use rustls::ServerConfig;

use crate::backlog::Backlog;
use crate::frames::FrameWriter;
use crate::head_timeout::{HeadTimeout, Requests, TrackedBody};
use crate::heads::Withheld;
use crate::inspect::InspectedStream;
use crate::linger::Linger;
use crate::streams::TrackedStreams;
use crate::targets::Targets;

/// A connection after its TLS handshake.
type AcceptedStream = InspectedStream<HeadTimeout<TrackedStreams<Linger<TlsStream<TcpStream>>>>>;

/// The maximum concurrent handshakes per thread, equal to actix's connection limit. With actix's lower default, idle
/// clients soon use up all slots and block new connections.
const MAX_CONCURRENT_HANDSHAKES: usize = 25_600;
/// actix panics with more workers than this, or with none.
const MAX_WORKERS: usize = 512;
/// How long a client has to close a connection after the server has.
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// A server's connection settings.
#[derive(Debug, Clone, Copy)]
pub struct Settings {
    /// The number of worker threads.
    pub workers: usize,
    /// How long an idle connection stays open.
    pub keep_alive: Duration,
    /// The timeout for the TLS handshake, for reading the head of an HTTP/1.1 request, and for the first HTTP/2 request.
    /// Zero disables it.
    pub head_timeout: Duration,
    /// The graceful shutdown timeout, in seconds.
    pub shutdown_seconds: u64,
    /// Whether HTTP/2 clients can be sent a GOAWAY with [`send_goaway`](crate::send_goaway).
    pub sends_goaway: bool,
}

/// Serves an application, without installing signal handlers. `on_connect` is called for each connection after its
/// handshake, and stores data for its requests (`HttpRequest::conn_data`).
///
/// # Errors
/// The listener is unusable.
pub fn serve<F, I, S, B>(
    listener: TcpListener,
    tls: &Arc<ServerConfig>,
    settings: Settings,
    on_connect: fn(&TlsStream<TcpStream>, &mut Extensions),
    app: F,
) -> io::Result<Server>
where
    F: Fn() -> I + Send + Clone + 'static,
    I: IntoServiceFactory<S, Request>,
    S: ServiceFactory<Request, Config = AppConfig> + 'static,
    S::Error: Into<actix_web::Error> + 'static,
    S::InitError: fmt::Debug,
    S::Response: Into<Response<B>> + 'static,
    <S::Service as Service<Request>>::Future: 'static,
    S::Service: 'static,
    B: MessageBody + 'static,
{
    let app = Mutex::new(app);
    let app = move || {
        let app = app.lock().unwrap_or_else(PoisonError::into_inner)().into_factory().map_err(|error| {
            let error: actix_web::Error = error.into();
            error.error_response()
        });
        let app = apply_fn_factory(app, |mut request: Request, app: &_| {
            if let Some(withheld) = request.conn_data::<Withheld>().cloned() {
                withheld.restore(&mut request);
            }
            if let Some(targets) = request.conn_data::<Targets>().cloned() {
                targets.restore(&mut request);
            }

            if request.upgrade()
                && let Some(backlog) = request.conn_data::<Backlog>().cloned()
            {
                backlog.track(&mut request);
            }
            let in_progress = request.conn_data::<Requests>().map(Requests::start);
            Service::call(app, request).map_ok(move |response: S::Response| {
                let response: Response<B> = response.into();
                response.map_body(|_, body| TrackedBody { body: body.boxed(), _request: in_progress })
            })
        });
        boxed::factory(map_config(app, |()| AppConfig::default()).map_init_err(|error| format!("{error:?}")))
    };
    serve_boxed(listener, tls, settings, on_connect, Arc::new(app))
}

/// An application without its type, so that the HTTP server is compiled once.
type BoxedApp = boxed::BoxServiceFactory<(), Request, Response<TrackedBody>, actix_web::HttpResponse, String>;

fn serve_boxed(
    listener: TcpListener,
    tls: &Arc<ServerConfig>,
    settings: Settings,
    on_connect: fn(&TlsStream<TcpStream>, &mut Extensions),
    app: Arc<dyn Fn() -> BoxedApp + Send + Sync>,
) -> io::Result<Server> {
    max_concurrent_tls_connect(MAX_CONCURRENT_HANDSHAKES);
    let workers = settings.workers.clamp(1, MAX_WORKERS);
    let builder =
        ServerBuilder::default().workers(workers).disable_signals().shutdown_timeout(settings.shutdown_seconds);
    let shutdown_signal = builder.graceful_shutdown_signal();
    let tls = (**tls).clone();
    let builder = builder.listen("https", listener, move || {
        // Actix waits for an idle HTTP/2 client to answer a ping, so those connections get the signal too.
        let (shutdown_signal, http2_shutdown_signal) = (shutdown_signal.clone(), shutdown_signal.clone());
        let http = HttpService::build()
            .graceful_shutdown_signal(move || {
                let shutdown_signal = shutdown_signal.clone();
                async move { shutdown_signal.notified().await }
            })
            .keep_alive(settings.keep_alive)
            .client_request_timeout(settings.head_timeout)
            .client_disconnect_timeout(DISCONNECT_TIMEOUT)
            .on_connect_ext(move |io: &AcceptedStream, data: &mut Extensions| {
                io.share_with(data);
                if let Some(goaway_handle) = io.goaway_handle() {
                    data.insert(goaway_handle);
                }
                let streams = io.stream().get_ref();
                if let Some(requests) = io.stream().requests() {
                    data.insert(requests);
                }
                data.insert(streams.get_ref().backlog());
                if let Some(tls) = streams.get_ref().get_ref() {
                    on_connect(tls, data);
                }
            })
            .finish(app());
        let mut acceptor = Acceptor::new(tls.clone());
        acceptor.set_handshake_timeout(if settings.head_timeout.is_zero() {
            Duration::MAX
        } else {
            settings.head_timeout
        });
        acceptor
            .map_err(TlsError::into_service_error)
            .map(move |io| wrap_connection(io, settings, http2_shutdown_signal.clone()))
            .and_then(http.map_err(TlsError::Service))
    })?;
    Ok(builder.run())
}

/// Wraps a connection after its handshake.
fn wrap_connection(
    io: TlsStream<TcpStream>,
    settings: Settings,
    shutdown: GracefulShutdownSignal,
) -> (AcceptedStream, Protocol, Option<SocketAddr>) {
    let (tcp, session) = io.get_ref();
    let http2 = session.alpn_protocol() == Some(b"h2".as_slice());
    // A failure only makes the connection slower.
    let _ = tcp.set_nodelay(true);
    let peer = tcp.peer_addr().ok();
    let protocol = if http2 { Protocol::Http2 } else { Protocol::Http1 };
    let head = if http2 { Duration::ZERO } else { settings.head_timeout };
    let io = TrackedStreams::new(Linger::new(io), http2, async move { shutdown.notified().await });
    let io = HeadTimeout::new(io, head, settings.keep_alive);
    (InspectedStream::new(io, http2, (http2 && settings.sends_goaway).then(FrameWriter::new)), protocol, peer)
}
