//! Trace context in HTTP headers, for both of the `http` crates in use, and middleware for actix-web.

use std::future::{Future, Ready, ready};
use std::pin::Pin;
use std::task::{Context, Poll};

use actix_web::Error;
use actix_web::body::MessageBody;
use actix_web::dev::{Service, ServiceRequest, ServiceResponse, Transform};
use tracing::Instrument as _;

use crate::attributes::{ERROR_TYPE, HTTP_METHOD, HTTP_ROUTE, HTTP_STATUS, URL_PATH};
use crate::{Hop, Kind, Parent, SpanExt as _, TraceParent, current, span};

/// The header's name.
pub const TRACEPARENT: &str = "traceparent";

/// The caller's span, from the headers of a request (hyper, tonic).
#[must_use]
pub fn extract(headers: &::http::HeaderMap) -> Option<TraceParent> {
    headers.get(TRACEPARENT)?.to_str().ok().and_then(TraceParent::parse)
}

/// The caller's span, from the headers of an actix-web request.
#[must_use]
pub fn extract_actix(headers: &actix_web::http::header::HeaderMap) -> Option<TraceParent> {
    headers.get(TRACEPARENT)?.to_str().ok().and_then(TraceParent::parse)
}

/// Injects the current span's context into an outgoing request's headers, unless there is none or `hop` is cut.
pub fn inject(hop: Hop, headers: &mut ::http::HeaderMap) {
    if let Some(parent) = hop.propagate(current()) {
        set_traceparent(headers, parent);
    }
}

/// Sets `parent` as the caller's span.
pub fn set_traceparent(headers: &mut ::http::HeaderMap, parent: TraceParent) {
    // Hexadecimal digits and dashes are always a valid header.
    if let Ok(value) = ::http::HeaderValue::try_from(parent.to_string()) {
        headers.insert(TRACEPARENT, value);
    }
}

/// Middleware for actix-web. A request with a trace context gets a SERVER span named `METHOD pattern`.
///
/// The span ends when the response headers are ready, so it does not last as long as a streamed log or exec.
#[derive(Clone, Debug)]
pub struct ServerTrace {
    hop: Hop,
}

impl ServerTrace {
    /// Creates the middleware for requests that arrive over `hop`.
    #[must_use]
    pub fn new(hop: Hop) -> Self {
        Self { hop }
    }
}

impl<S, B> Transform<S, ServiceRequest> for ServerTrace
where
    S: Service<ServiceRequest, Response = ServiceResponse<B>, Error = Error>,
    S::Future: 'static,
    B: MessageBody + 'static,
{
    type Response = ServiceResponse<B>;
    type Error = Error;
    type Transform = ServerTraceService<S>;
    type InitError = ();
    type Future = Ready<Result<Self::Transform, Self::InitError>>;

    fn new_transform(&self, inner: S) -> Self::Future {
        ready(Ok(ServerTraceService { inner, hop: self.hop }))
    }
}

/// The service that [`ServerTrace`] produces.
#[derive(Debug)]
pub struct ServerTraceService<S> {
    inner: S,
    hop: Hop,
}

impl<S, B> Service<ServiceRequest> for ServerTraceService<S>
where
    S: Service<ServiceRequest, Response = ServiceResponse<B>, Error = Error>,
    S::Future: 'static,
    B: MessageBody + 'static,
{
    type Response = ServiceResponse<B>;
    type Error = Error;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Self::Error>>>>;

    fn poll_ready(&self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&self, request: ServiceRequest) -> Self::Future {
        let Some(parent) = self.hop.propagate(extract_actix(request.headers())) else {
            return Box::pin(self.inner.call(request));
        };
        let method = request.method().to_string();
        // A path may contain an object's name, so it cannot stand in for a route.
        let route = request.match_pattern().unwrap_or_else(|| "/*".to_owned());
        let span = span(format!("{method} {route}"))
            .kind(Kind::Server)
            .parent(Parent::Remote(parent))
            .attribute(HTTP_METHOD, method)
            .attribute(HTTP_ROUTE, route)
            .attribute(URL_PATH, request.path().to_owned())
            .start();
        let result = self.inner.call(request).instrument(span.clone());
        Box::pin(async move {
            let result = result.await;
            let code = match &result {
                Ok(response) => response.status(),
                Err(error) => error.as_response_error().status_code(),
            };
            span.attribute(HTTP_STATUS, i64::from(code.as_u16()));
            if code.is_server_error() {
                span.attribute(ERROR_TYPE, code.as_str().to_owned());
                span.fail(code.canonical_reason().unwrap_or("server error"));
            }
            result
        })
    }
}
