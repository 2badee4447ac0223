//! Serves the API over HTTP/1.1.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use http::header::{CONTENT_TYPE, HeaderValue};
use http::request::Parts;
use http::{Request, Response, StatusCode};
use http_body_util::Full;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use serde_json::json;
use tracing::{Instrument as _, Span};
use trireme_service::tls::{CertificateDer, Connection, Incoming};
use trireme_telemetry::attributes::{HTTP_METHOD, HTTP_STATUS, URL_PATH};
use trireme_telemetry::{Kind, Parent, SpanExt as _, span};

use super::Api;

/// How long a connection may wait for its next request.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Serves connections until the future is dropped.
pub(crate) async fn serve(mut incoming: Incoming, api: Api) {
    let api = Arc::new(api);
    while let Some(accepted) = incoming.next().await {
        if let Ok(connection) = accepted {
            tokio::spawn(serve_connection(connection, api.clone()));
        }
    }
}

async fn serve_connection(connection: Connection, api: Arc<Api>) {
    let chain = connection.info().chain.clone();
    let (api, chain) = (&*api, chain.as_slice());
    let service = service_fn(move |request: Request<hyper::body::Incoming>| async move {
        let (request, _) = request.into_parts();
        Ok::<_, Infallible>(respond(api, &request, chain).instrument(server_span(&request)).await)
    });
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(IDLE_TIMEOUT);
    if let Err(error) = http.serve_connection(TokioIo::new(connection), service).await {
        tracing::debug!(%error, "connection failed");
    }
}

async fn respond(api: &Api, request: &Parts, chain: &[CertificateDer<'_>]) -> Response<Full<Bytes>> {
    let (code, body) = match api.handle(request, chain).await {
        Ok(body) => (StatusCode::OK, body),
        Err(status) => (StatusCode::from_u16(status.code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR), json!(status)),
    };
    Span::current().attribute(HTTP_STATUS, i64::from(code.as_u16()));
    metrics::counter!("metrics_server_api_requests_total", "code" => code.as_str().to_owned()).increment(1);
    let mut response = Response::new(Full::from(body.to_string()));
    *response.status_mut() = code;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

/// Continues the API server's trace. The aggregator's periodic checks have none, and get no span.
fn server_span(request: &Parts) -> Span {
    let Some(parent) = trireme_telemetry::http::extract(&request.headers) else { return Span::none() };
    span("serve metrics")
        .parent(Parent::Remote(parent))
        .kind(Kind::Server)
        .attribute(HTTP_METHOD, request.method.to_string())
        .attribute(URL_PATH, request.uri.path().to_owned())
        .start()
}
