//! The HTTPS server.

use std::net::{SocketAddr, TcpListener};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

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
use rustls_pki_types::CertificateDer;
use tracing::Instrument as _;
use trireme_https::Settings;
use trireme_machinery::status::Status;

use super::accept::{self, Form, Objects};
use super::encode::Style;
use super::held;
use super::middleware::Middleware;
use super::request::{is_too_large, read_body, read_head};
use super::{respond, websocket};
use crate::contract::{Context, Request, UserInfo};
use crate::pipeline::{Engine, PANICKED, Served};
use crate::tables::IncludeObject;

/// Proxies requests: streams to a Pod (exec, attach, port-forward, proxy), and requests for aggregated API servers.
pub(crate) trait Connect: Send + Sync {
    /// Whether it handles this request.
    fn wants(&self, request: &Request) -> bool;
    /// Handles a request that has been authenticated and authorized.
    fn connect(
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
    pub(crate) running: LocalBoxFuture<'static, std::io::Result<()>>,
}

/// The peer of a connection.
pub(super) struct Peer {
    pub(super) address: Option<SocketAddr>,
    pub(super) certificates: Arc<[CertificateDer<'static>]>,
}

#[derive(Clone)]
struct State {
    engine: Engine,
    connect: Option<Arc<dyn Connect>>,
    middleware: Arc<Middleware>,
}

// === impl Listener ===

impl Listener {
    /// Starts the listener with the given number of worker threads. It is listening when this returns.
    pub(crate) fn open(
        engine: Engine,
        connect: Option<Arc<dyn Connect>>,
        listener: TcpListener,
        tls: &Arc<ServerConfig>,
        middleware: Middleware,
        workers: usize,
    ) -> anyhow::Result<Self> {
        let address = listener.local_addr()?;
        let settings = Settings {
            workers,
            keep_alive: Duration::from_secs(90),
            head: Duration::from_secs(32),
            shutdown: 5,
            retires: middleware.retires(),
        };
        let state = State { engine, connect, middleware: Arc::new(middleware) };
        let server = trireme_https::serve(listener, tls, settings, note_peer, move || {
            App::new().app_data(web::Data::new(state.clone())).default_service(web::to(handle))
        })?;
        Ok(Self { address, handle: server.handle(), running: server.boxed_local() })
    }
}

fn note_peer(connection: &TlsStream<TcpStream>, data: &mut Extensions) {
    let (tcp, tls) = connection.get_ref();
    let certificates = tls.peer_certificates().unwrap_or_default().iter().map(|c| c.clone().into_owned()).collect();
    data.insert(Peer { address: tcp.peer_addr().ok(), certificates });
}

async fn handle(state: web::Data<State>, http: HttpRequest, payload: Payload) -> HttpResponse {
    if is_too_large(&http) {
        return HttpResponse::RequestHeaderFieldsTooLarge().finish();
    }
    let head = read_head(&http, &state.engine);
    let _active = match state.middleware.enter(&http, &head) {
        Ok(guest) => guest,
        Err(too_late) => return too_late,
    };
    let headers = state.middleware.headers(&http);
    let mut response = if state.middleware.is_preflight(&http) {
        respond::start(&Context::new(head.info, UserInfo::default()), 204).finish()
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
    let served = AssertUnwindSafe(serve(state, http, payload, head)).catch_unwind().await;
    match served {
        Ok(Outcome::Responded(response)) => response,
        Ok(Outcome::Served(all)) => {
            let (served, request, style, rest) = *all;
            let response = respond::respond(served, &request, style, gzip);
            if chunked { held(response, rest) } else { response }
        }
        Err(_) => {
            // The panic's own message is in the log.
            let context = Context::new(Default::default(), UserInfo::default());
            let style = style(Form::default());
            respond::rejected(&context, &Request::default(), &Status::internal(PANICKED), &style)
        }
    }
}

enum Outcome {
    Responded(HttpResponse),
    /// Includes the unread rest of the request's body.
    Served(Box<(Served, Request, Style, Payload)>),
}

async fn serve(state: &State, http: HttpRequest, mut payload: Payload, mut request: Request) -> Outcome {
    let early = async |request: Request, rejection: Status, style: Style, payload: Payload| {
        let served = state.engine.reject(&request, rejection).await;
        Outcome::Served(Box::new((served, request, style, payload)))
    };
    let (mut style, rejection) = negotiate(&state.engine, &request);
    // The response comes from another server, so any media type may be requested.
    if let Some(connect) = state.connect.as_ref().filter(|connect| connect.wants(&request)) {
        return match state.engine.admit(&request).await {
            Ok(admitted) => {
                let pending = connect.connect(admitted.call.context.clone(), http, payload);
                let response = pending.instrument(admitted.call.span.clone()).await;
                let ending = state.engine.passed(&admitted, &request, response.status().as_u16()).await;
                Outcome::Responded(held(response, ending))
            }
            Err(served) => Outcome::Served(Box::new((*served, request, style, payload))),
        };
    }
    if let Some(rejection) = rejection {
        return early(request, rejection, style, payload).await;
    }
    match IncludeObject::parse(request.param("includeObject")) {
        Ok(include) => style.include = include,
        Err(rejection) => return early(request, rejection, style, payload).await,
    }
    let socket = match websocket::Negotiated::of(&http, &request.info, style.form.format) {
        Ok(socket) => socket,
        Err(rejection) => return early(request, rejection, style, payload).await,
    };
    let body = takes_body(&request);
    let body = async { if body { read_body(&http, &mut payload).await } else { Ok(Bytes::new()) } };
    let served = state.engine.serve_with(&mut request, body).await;
    style.now = served.context.now;
    match socket {
        Some(socket) => Outcome::Responded(respond::over_websocket(served, &request, style, socket, payload)),
        None => Outcome::Served(Box::new((served, request, style, payload))),
    }
}

/// Whether the request's body is used. Unused bodies are not read.
fn takes_body(request: &Request) -> bool {
    let info = &request.info;
    info.is_resource && matches!(info.verb.as_str(), "create" | "update" | "patch" | "delete" | "deletecollection")
}

/// Negotiates the forms of the response and of errors. Also returns an error if the client accepts no form of the
/// response.
fn negotiate(engine: &Engine, request: &Request) -> (Style, Option<Status>) {
    let info = &request.info;
    // A client that accepts no error format gets pretty-printed text.
    let mut rejection = accept::plain(&request.accept).unwrap_or(Form { pretty: true, ..Form::default() });
    rejection.pretty |= wants_pretty(request);
    let style = |form: Form| Style { form, rejection: rejection.clone(), ..style(Form::default()) };
    let kind =
        if info.is_resource { engine.kinds().by_resource(&info.group, &info.version, &info.resource) } else { None };
    let Some(kind) = kind else { return (style(rejection.clone()), None) };
    let objects = match kind.custom {
        Some(_) => Objects::Custom,
        None => Objects::Builtin {
            streams: matches!(info.verb.as_str(), "list" | "watch"),
            // Kinds and subresources that are never stored have no Table.
            tables: (!kind.storage.is_empty() || kind.verbs.iter().any(|verb| verb == "list"))
                && !matches!(info.subresource.as_str(), "binding" | "eviction" | "token"),
        },
    };
    let form = accept::objects(&request.accept, objects)
        .and_then(|form| if info.verb == "watch" { accept::streams(&form).map(|()| form) } else { Ok(form) });
    match form {
        Ok(form) => (style(Form { pretty: form.pretty || wants_pretty(request), ..form }), None),
        Err(reason) => (style(rejection.clone()), Some(reason)),
    }
}

fn style(form: Form) -> Style {
    Style { rejection: form.clone(), form, include: IncludeObject::default(), now: jiff::Timestamp::now() }
}

/// Whether to pretty-print: on request, and for browsers and curl.
fn wants_pretty(request: &Request) -> bool {
    match request.param("pretty").unwrap_or_default() {
        "" => ["curl", "Wget", "Mozilla/5.0"].iter().any(|name| request.user_agent.starts_with(name)),
        // Like Go's `strconv.ParseBool`; an invalid value is false.
        value => matches!(value, "1" | "t" | "T" | "true" | "TRUE" | "True"),
    }
}

/// Matches only the bare name, as upstream does: a quality value could be a refusal (`gzip;q=0`).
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
        for (requested, is_taken) in [("gzip", true), ("br, gzip", true), ("gzip;q=0", false), ("identity", false)] {
            let request = actix_web::test::TestRequest::default().insert_header((header::ACCEPT_ENCODING, requested));
            assert_eq!(accepts_gzip(&request.to_http_request()), is_taken, "{requested}");
        }
    }

    /// Like upstream's `isPrettyPrint`.
    #[test]
    fn pretty_prints_for_browsers_and_curl() {
        for (requested, program, pretty) in [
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
            let request = Request { query, user_agent: program.to_owned(), ..Request::default() };
            assert_eq!(wants_pretty(&request), pretty, "{requested:?} by {program}");
        }
    }
}
