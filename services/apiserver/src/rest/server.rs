//! The HTTPS server.

use std::net::{SocketAddr, TcpListener};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use actix_tls::accept::rustls_0_23::TlsStream;
use actix_web::dev::{Extensions, ServerHandle};
use actix_web::http::header;
use actix_web::rt::net::TcpStream;
use actix_web::web::{self, Payload};
use actix_web::{App, HttpRequest, HttpResponse};
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::LocalBoxFuture;
use rustls::ServerConfig;
use tracing::Instrument as _;
use trireme_https::Settings;
use trireme_machinery::status::Status;

use super::accept::{self, Encoding, ObjectType};
use super::encode::EncodeOptions;
use super::hold_until_sent;
use super::middleware::Middleware;
use super::request::{is_too_large, read_body, read_head};
use super::{respond, websocket};
use crate::error::panicked;
use crate::pipeline::{Completion, Engine};
use crate::tables::IncludeObject;
use crate::types::{ClientChain, Context, Request, UserInfo};

/// Proxies requests: streams to a Pod (exec, attach, port-forward, proxy), and requests for aggregated API servers.
pub(crate) trait Proxy: Send + Sync {
    /// Whether it handles this request.
    fn handles(&self, request: &Request) -> bool;
    /// Handles a request that has been authenticated and authorized.
    fn forward(
        &self,
        context: Arc<Context>,
        http: HttpRequest,
        payload: Payload,
    ) -> LocalBoxFuture<'static, HttpResponse>;
}

/// The REST listener.
pub(crate) struct Listener {
    /// The listen address.
    pub(crate) address: SocketAddr,
    /// The handle that stops it.
    pub(crate) handle: ServerHandle,
    /// Runs until it is stopped.
    pub(crate) task: LocalBoxFuture<'static, std::io::Result<()>>,
}

/// The peer of a connection.
pub(super) struct Peer {
    pub(super) address: Option<SocketAddr>,
    pub(super) chain: ClientChain,
    pub(super) connected_at: SystemTime,
    /// It is dropped when the connection closes.
    pub(super) open: Arc<()>,
}

#[derive(Clone)]
struct State {
    engine: Engine,
    proxy: Option<Arc<dyn Proxy>>,
    middleware: Arc<Middleware>,
}

// === impl Listener ===

impl Listener {
    /// Starts the listener with the given number of worker threads. It is listening when this returns.
    pub(crate) fn open(
        engine: Engine,
        proxy: Option<Arc<dyn Proxy>>,
        listener: TcpListener,
        tls: &Arc<ServerConfig>,
        middleware: Middleware,
        workers: usize,
    ) -> anyhow::Result<Self> {
        let address = listener.local_addr()?;
        let settings = Settings {
            workers,
            keep_alive: Duration::from_secs(90),
            head_timeout: Duration::from_secs(32),
            shutdown_seconds: 5,
            sends_goaway: middleware.sends_goaway(),
        };
        let state = State { engine, proxy, middleware: Arc::new(middleware) };
        let server = trireme_https::serve(listener, tls, settings, record_peer, move || {
            App::new().app_data(web::Data::new(state.clone())).default_service(web::to(handle))
        })?;
        Ok(Self { address, handle: server.handle(), task: server.boxed_local() })
    }
}

fn record_peer(connection: &TlsStream<TcpStream>, data: &mut Extensions) {
    let (tcp, tls) = connection.get_ref();
    let chain = ClientChain::new(tls.peer_certificates().unwrap_or_default());
    // A listener on `::` sees an IPv4 client at a mapped address.
    let address = tcp.peer_addr().ok().map(|address| (address.ip().to_canonical(), address.port()).into());
    data.insert(Peer { address, chain, connected_at: SystemTime::now(), open: Arc::default() });
}

async fn handle(state: web::Data<State>, http: HttpRequest, payload: Payload) -> HttpResponse {
    if is_too_large(&http) {
        return HttpResponse::RequestHeaderFieldsTooLarge().finish();
    }
    let head = read_head(&http, &state.engine);
    let _active = match state.middleware.admit(&http, &head) {
        Ok(active) => active,
        Err(response) => return response,
    };
    let headers = state.middleware.headers(&http);
    let mut response = if state.middleware.is_preflight(&http) {
        respond::builder(&Context::new(head.info, UserInfo::default()), 204).finish()
    } else {
        build_response(&state, http, payload, head).await
    };
    for (name, value) in headers {
        response.headers_mut().insert(name, value);
    }
    response
}

async fn build_response(state: &State, http: HttpRequest, payload: Payload, mut head: Request) -> HttpResponse {
    let gzip = accepts_gzip(&http);
    head.gzip = gzip;
    let chunked = http.headers().contains_key(header::TRANSFER_ENCODING);

    // Boxed, because actix moves a handler's future several times, and this one is large.
    let serving = Box::pin(serve(state, http, payload, head));
    let completion = AssertUnwindSafe(serving).catch_unwind().await;
    match completion {
        Ok(Outcome::Responded(response)) => response,
        Ok(Outcome::Completed(parts)) => {
            let (completion, request, options, rest) = *parts;
            let response = respond::respond(completion, &request, options, gzip);
            if chunked { hold_until_sent(response, rest) } else { response }
        }
        Err(_) => {
            // The panic's own message is in the log.
            let context = Context::new(Default::default(), UserInfo::default());
            let options = default_options(Encoding::default());
            respond::error_response(&context, &Request::default(), &panicked(), &options)
        }
    }
}

enum Outcome {
    Responded(HttpResponse),
    /// Includes the unread rest of the request's body.
    Completed(Box<(Completion, Request, EncodeOptions, Payload)>),
}

async fn serve(state: &State, http: HttpRequest, mut payload: Payload, mut request: Request) -> Outcome {
    let reject = async |request: Request, rejection: Status, options: EncodeOptions, payload: Payload| {
        let completion = state.engine.reject(&request, rejection).await;
        Outcome::Completed(Box::new((completion, request, options, payload)))
    };
    let (mut options, rejection) = negotiate(&state.engine, &request);
    // The response comes from another server, so any media type may be requested.
    if let Some(proxy) = state.proxy.as_ref().filter(|proxy| proxy.handles(&request)) {
        return match state.engine.admit(&request).await {
            Ok(admitted) => {
                let pending = proxy.forward(admitted.call.context.clone(), http, payload);
                let response = pending.instrument(admitted.call.span.clone()).await;
                let guard = state.engine.response_started(&admitted, &request, response.status().as_u16()).await;
                Outcome::Responded(hold_until_sent(response, guard))
            }
            Err(completion) => Outcome::Completed(Box::new((*completion, request, options, payload))),
        };
    }
    if let Some(rejection) = rejection {
        return reject(request, rejection, options, payload).await;
    }
    match IncludeObject::parse(request.param("includeObject")) {
        Ok(include) => options.include = include,
        Err(rejection) => return reject(request, rejection, options, payload).await,
    }
    let socket = match websocket::WebSocketUpgrade::negotiate(&http, &request.info, options.encoding.format) {
        Ok(socket) => socket,
        Err(rejection) => return reject(request, rejection, options, payload).await,
    };
    let has_body = uses_body(&request);
    let body = async { if has_body { read_body(&state.engine, &http, &mut payload).await } else { Ok(Bytes::new()) } };
    let completion = state.engine.serve_with_body(&mut request, body).await;
    options.now = completion.context.now;
    match socket {
        Some(socket) => Outcome::Responded(respond::over_websocket(completion, &request, options, socket, payload)),
        None => Outcome::Completed(Box::new((completion, request, options, payload))),
    }
}

/// Whether the request's body is used. Unused bodies are not read.
fn uses_body(request: &Request) -> bool {
    let info = &request.info;
    info.is_resource && matches!(info.verb.as_str(), "create" | "update" | "patch" | "delete" | "deletecollection")
}

/// Negotiates the encodings of the response and of errors. Also returns an error if the client accepts no encoding of
/// the response.
fn negotiate(engine: &Engine, request: &Request) -> (EncodeOptions, Option<Status>) {
    let info = &request.info;
    // A client that accepts no error format gets pretty-printed text.
    let mut error_encoding =
        accept::negotiate_format(&request.accept).unwrap_or(Encoding { pretty: true, ..Encoding::default() });
    error_encoding.pretty |= wants_pretty(request);
    let options_for = |encoding: Encoding| EncodeOptions {
        encoding,
        error_encoding: error_encoding.clone(),
        ..default_options(Encoding::default())
    };
    let kind =
        if info.is_resource { engine.kinds().by_resource(&info.group, &info.version, &info.resource) } else { None };
    let Some(kind) = kind else { return (options_for(error_encoding.clone()), None) };
    let object_type = match kind.custom {
        Some(_) => ObjectType::Custom,
        None => ObjectType::Builtin {
            can_stream: matches!(info.verb.as_str(), "list" | "watch"),
            // Kinds and subresources that are never stored have no Table.
            has_table: (!kind.storage.is_empty() || kind.verbs.iter().any(|verb| verb == "list"))
                && !matches!(info.subresource.as_str(), "binding" | "eviction" | "token"),
        },
    };
    let encoding = accept::negotiate_objects(&request.accept, object_type).and_then(|encoding| {
        if info.verb == "watch" { accept::check_streamable(&encoding).map(|()| encoding) } else { Ok(encoding) }
    });
    match encoding {
        Ok(encoding) => (options_for(Encoding { pretty: encoding.pretty || wants_pretty(request), ..encoding }), None),
        Err(reason) => (options_for(error_encoding.clone()), Some(reason)),
    }
}

fn default_options(encoding: Encoding) -> EncodeOptions {
    EncodeOptions {
        error_encoding: encoding.clone(),
        encoding,
        include: IncludeObject::default(),
        now: jiff::Timestamp::now(),
    }
}

/// Whether to pretty-print: on request, and for browsers and curl.
fn wants_pretty(request: &Request) -> bool {
    match request.param("pretty").unwrap_or_default() {
        "" => ["curl", "Wget", "Mozilla/5.0"].iter().any(|name| request.user_agent.starts_with(name)),
        // Like Go's `strconv.ParseBool`; an invalid value is false.
        value => matches!(value, "1" | "t" | "T" | "true" | "TRUE" | "True"),
    }
}

/// Matches only the bare name, as upstream does: a quality value could be an opt-out (`gzip;q=0`).
fn accepts_gzip(http: &HttpRequest) -> bool {
    let header = http.headers().get(header::ACCEPT_ENCODING).and_then(|value| value.to_str().ok()).unwrap_or_default();
    header.split(',').any(|coding| coding.trim() == "gzip")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Like upstream's `ContentEncodingSupported`.
    #[test]
    fn honors_a_gzip_opt_out() {
        for (requested, expected) in [("gzip", true), ("br, gzip", true), ("gzip;q=0", false), ("identity", false)] {
            let request = actix_web::test::TestRequest::default().insert_header((header::ACCEPT_ENCODING, requested));
            assert_eq!(accepts_gzip(&request.to_http_request()), expected, "{requested}");
        }
    }

    /// Like upstream's `isPrettyPrint`.
    #[test]
    fn pretty_prints_for_browsers_and_curl() {
        for (requested, user_agent, pretty) in [
            (None, "curl/8.5.0", true),
            (None, "kubectl/v1.37.2", false),
            (Some("true"), "kubectl/v1.37.2", true),
            (Some("1"), "kubectl/v1.37.2", true),
            (Some("false"), "curl/8.5.0", false),
            (Some("yes"), "curl/8.5.0", false),
            (Some(""), "curl/8.5.0", true),
            (Some(""), "kubectl/v1.37.2", false),
        ] {
            let query = requested.map(|value| ("pretty".to_owned(), value.to_owned())).into_iter().collect();
            let request = Request { query, user_agent: user_agent.to_owned(), ..Request::default() };
            assert_eq!(wants_pretty(&request), pretty, "{requested:?} from {user_agent}");
        }
    }
}
