//! Tower layers that propagate the trace context over tonic.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use tower::{Layer, Service};
use tracing::Instrument as _;

use crate::attributes::{ERROR_TYPE, RPC_METHOD, RPC_SERVICE, RPC_STATUS, RPC_SYSTEM};
use crate::http::{extract, set_traceparent};
use crate::{Hop, Kind, SpanExt as _, TraceParent, current, span};

type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// The layer for a tonic server: a call that carries a trace gets a SERVER span named `Service/Method`.
#[must_use]
pub fn server_layer(hop: Hop) -> ServerTrace {
    ServerTrace { hop }
}

/// See [`server_layer`]. Calls without a trace context, such as heartbeats, watches and health checks, are not traced.
#[derive(Clone, Copy, Debug)]
pub struct ServerTrace {
    hop: Hop,
}

/// The layer for a tonic client. Inside a span, a call gets a CLIENT span, which is propagated to the server.
///
/// The span ends when the response headers arrive: with the response of a unary call, or at the start of a stream.
#[derive(Clone, Copy, Debug)]
pub struct ClientTrace {
    hop: Hop,
}

impl ClientTrace {
    /// Creates the layer for calls over `hop`.
    #[must_use]
    pub fn new(hop: Hop) -> Self {
        Self { hop }
    }
}

/// The service that [`ServerTrace`] produces.
#[derive(Clone, Debug)]
pub struct ServerTraceService<S> {
    inner: S,
    layer: ServerTrace,
}

/// The service that [`ClientTrace`] produces.
#[derive(Clone, Debug)]
pub struct ClientTraceService<S> {
    inner: S,
    layer: ClientTrace,
}

// === impl ServerTrace ===

impl<S> Layer<S> for ServerTrace {
    type Service = ServerTraceService<S>;

    fn layer(&self, inner: S) -> Self::Service {
        ServerTraceService { inner, layer: *self }
    }
}

impl<S, B, R> Service<::http::Request<B>> for ServerTraceService<S>
where
    S: Service<::http::Request<B>, Response = ::http::Response<R>>,
    S::Future: Send + 'static,
    S::Error: Send + std::fmt::Display + 'static,
    R: Send + 'static,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = BoxFuture<Result<S::Response, S::Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: ::http::Request<B>) -> Self::Future {
        let Some(parent) = self.layer.hop.propagate(extract(request.headers())) else {
            return Box::pin(self.inner.call(request));
        };
        let span = rpc_span(request.uri().path(), Kind::Server, parent);
        let result = self.inner.call(request).instrument(span.clone());
        Box::pin(async move {
            let result = result.await;
            record_status(&span, &result, Kind::Server);
            result
        })
    }
}

// === impl ClientTrace ===

impl<S> Layer<S> for ClientTrace {
    type Service = ClientTraceService<S>;

    fn layer(&self, inner: S) -> Self::Service {
        ClientTraceService { inner, layer: *self }
    }
}

impl<S, B, R> Service<::http::Request<B>> for ClientTraceService<S>
where
    S: Service<::http::Request<B>, Response = ::http::Response<R>>,
    S::Future: Send + 'static,
    S::Error: Send + std::fmt::Display + 'static,
    R: Send + 'static,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = BoxFuture<Result<S::Response, S::Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, mut request: ::http::Request<B>) -> Self::Future {
        let Some(caller) = current() else {
            return Box::pin(self.inner.call(request));
        };
        // An unsampled trace is propagated, but needs no span.
        if !caller.sampled() {
            if let Some(parent) = self.layer.hop.propagate(Some(caller)) {
                set_traceparent(request.headers_mut(), parent);
            }
            return Box::pin(self.inner.call(request));
        }
        let span = rpc_span(request.uri().path(), Kind::Client, caller);
        if let Some(parent) = self.layer.hop.propagate(span.trace_parent()) {
            set_traceparent(request.headers_mut(), parent);
        }
        let result = self.inner.call(request).instrument(span.clone());
        Box::pin(async move {
            let result = result.await;
            record_status(&span, &result, Kind::Client);
            result
        })
    }
}

// === spans ===

fn rpc_span(path: &str, kind: Kind, parent: TraceParent) -> tracing::Span {
    let (service, method) = split_path(path);
    span(span_name(service, method))
        .kind(kind)
        .detail_of(parent)
        .attribute(RPC_SYSTEM, "grpc")
        .attribute(RPC_SERVICE, service.to_owned())
        .attribute(RPC_METHOD, method.to_owned())
        .start()
}

/// `/etcdserverpb.KV/Txn` is service `etcdserverpb.KV`, method `Txn`.
fn split_path(path: &str) -> (&str, &str) {
    path.trim_start_matches('/').split_once('/').unwrap_or(("", path))
}

/// The span's name: the service without its package, in lower case, and the method: `kv.Txn`.
fn span_name(service: &str, method: &str) -> String {
    let service = service.rsplit('.').next().unwrap_or(service).to_ascii_lowercase();
    if service.is_empty() { method.to_owned() } else { format!("{service}.{method}") }
}

/// The codes that count as server errors. For a client span, every code but OK is a failure.
const SERVER_ERROR_CODES: [tonic::Code; 6] = [
    tonic::Code::Unknown,
    tonic::Code::DeadlineExceeded,
    tonic::Code::Unimplemented,
    tonic::Code::Internal,
    tonic::Code::Unavailable,
    tonic::Code::DataLoss,
];

fn record_status<R, E: std::fmt::Display>(span: &tracing::Span, result: &Result<::http::Response<R>, E>, kind: Kind) {
    match result {
        Ok(response) => {
            // An error without a response message arrives in the headers. An error after a message arrives in the
            // trailers, which are not inspected here.
            let Some(status) = tonic::Status::from_header_map(response.headers()) else { return };
            let code = status.code();
            span.attribute(RPC_STATUS, i64::from(i32::from(code)));
            let is_error = code != tonic::Code::Ok && (kind == Kind::Client || SERVER_ERROR_CODES.contains(&code));
            if is_error {
                span.attribute(ERROR_TYPE, format!("{code:?}"));
                span.fail(format!("{code:?}: {}", status.message()));
            }
        }
        Err(error) => span.fail(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn derives_span_names_from_paths() {
        assert_eq!(split_path("/etcdserverpb.KV/Txn"), ("etcdserverpb.KV", "Txn"));
        assert_eq!(span_name("etcdserverpb.KV", "Txn"), "kv.Txn");
        assert_eq!(span_name("runtime.v1.RuntimeService", "RunPodSandbox"), "runtimeservice.RunPodSandbox");
        assert_eq!(split_path("odd"), ("", "odd"));
    }
}
