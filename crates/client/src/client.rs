//! The client: one identity and one connection to an API server. It is cheap to clone.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::RwLock;
use serde::de::DeserializeOwned;
use tokio::sync::Semaphore;
use tracing::Instrument as _;
use trireme_machinery::codec::deep;
use trireme_machinery::status::cause;
use trireme_service::backoff::Backoff;
use trireme_service::rate_limit::TokenBucket;
use trireme_telemetry::attributes::{ERROR_TYPE, HTTP_METHOD, HTTP_STATUS, NAMESPACE, OBJECT, RESOURCE};
use trireme_telemetry::{Hop, Kind, Parent, SpanExt as _, TraceParent};

use crate::config::Config;
use crate::context::{self, Effect, Write};
use crate::decode::decode_name;
use crate::error::Error;
use crate::key::ObjectKey;
use crate::object::ApiResource;
use crate::request_metrics::RequestMetrics;
use crate::token::Bearer;
use crate::transport::grpc::Grpc;
use crate::transport::rest::Rest;
use crate::transport::{ListResponse, Request, Response, Transport, WatchStream};

/// How many informers list at once, and for how long one keeps its turn.
const CONCURRENT_LISTS: usize = 8;
const LIST_TURN: Duration = Duration::from_secs(2);

/// A component's client of its API server.
#[derive(Debug, Clone)]
pub struct Client {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    rest: Rest,
    /// The gRPC transport, if configured. It then carries everything except raw paths.
    grpc: Option<Grpc>,
    bearer: Option<Arc<Bearer>>,
    /// `--kube-api-qps`. The mutex is fair, so requests get their tokens in order and only the first one sleeps.
    limiter: Option<Arc<tokio::sync::Mutex<TokenBucket>>>,
    /// The turns of informers to list.
    list_turns: Arc<Semaphore>,
    config: Config,
    metrics: RequestMetrics,
    /// The groups and versions of extension API servers, which only REST reaches.
    aggregated: RwLock<BTreeSet<(String, String)>>,
}

impl Client {
    /// Uses gRPC if the configuration has an endpoint for it, and REST otherwise. It connects lazily.
    ///
    /// # Errors
    /// The certificates or addresses are invalid.
    pub fn new(config: Config) -> Result<Self, Error> {
        let bearer = config.token.clone().map(Bearer::new).map(Arc::new);
        let rest = Rest::new(&config, bearer.clone())?;
        let endpoint = config.resources_endpoint.as_deref();
        let grpc = endpoint.map(|endpoint| Grpc::new(&config, endpoint, bearer.clone())).transpose()?;
        let limiter =
            config.qps.filter(|qps| *qps > 0.0).map(|qps| Arc::new(TokenBucket::new(qps, config.burst).into()));
        let (metrics, aggregated) = (RequestMetrics::new(&config), RwLock::default());
        let list_turns = Arc::new(Semaphore::new(CONCURRENT_LISTS));
        Ok(Self { inner: Arc::new(Inner { rest, grpc, bearer, limiter, list_turns, config, metrics, aggregated }) })
    }

    /// A client with another token, which shares this one's connections and rate limit.
    pub(crate) fn with_bearer(&self, bearer: Bearer) -> Self {
        let (base, bearer) = (&self.inner, Arc::new(bearer));
        let inner = Inner {
            rest: base.rest.with_bearer(bearer.clone()),
            grpc: base.grpc.as_ref().map(|grpc| grpc.with_bearer(bearer.clone())),
            bearer: Some(bearer),
            limiter: base.limiter.clone(),
            list_turns: base.list_turns.clone(),
            config: base.config.clone(),
            metrics: base.metrics.clone(),
            aggregated: RwLock::default(),
        };
        Self { inner: Arc::new(inner) }
    }

    pub(crate) fn rest(&self) -> &Rest {
        &self.inner.rest
    }

    fn transport(&self, resource: &ApiResource) -> &dyn Transport {
        // This runs for every call and the set is almost always empty, so it avoids cloning a key.
        let differs = |(group, version): &(String, String)| *group != resource.group || *version != resource.version;
        match &self.inner.grpc {
            Some(grpc) if self.inner.aggregated.read().iter().all(differs) => grpc,
            _ => &self.inner.rest,
        }
    }

    /// Whether the gRPC endpoint responded that an extension API server serves the resource. If so, later requests use
    /// REST.
    fn detect_aggregated<T>(&self, resource: &ApiResource, result: &Result<T, Error>) -> bool {
        let is_aggregated = result.as_ref().is_err_and(|error| error.has_cause(cause::SERVED_ELSEWHERE));
        if is_aggregated {
            self.inner.aggregated.write().insert(group_version(resource));
        }
        is_aggregated
    }

    /// The configuration, from which a client with another identity can be built.
    #[must_use]
    pub fn config(&self) -> &Config {
        &self.inner.config
    }

    /// Whether the server supports fences, and so rejects writes under a shard lease that has moved.
    #[must_use]
    pub fn supports_fencing(&self) -> bool {
        self.inner.grpc.as_ref().is_some_and(Transport::supports_fences)
    }

    /// Sends a GET to any REST path, such as discovery, the version or logs.
    ///
    /// # Errors
    /// The request failed or was rejected.
    pub fn get_path<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Bytes, Error>> {
        Box::pin(async { self.discard_rejected_token(self.inner.rest.get_path(path, "application/json").await).await })
    }

    /// Like [`Self::get_path`], and decodes JSON.
    ///
    /// # Errors
    /// The request failed or was rejected, or the response is not a `T`.
    pub async fn get_json<T: DeserializeOwned>(&self, path: &str) -> Result<T, Error> {
        let body = self.get_path(path).await?;
        deep::from_slice(&body).map_err(|e| Error::decode(path, e))
    }

    /// Waits without a timeout until the API server responds.
    pub async fn wait_until_reachable(&self) {
        let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));
        let mut logged = false;
        while let Err(error) = self.get_path("/version").await {
            if error.code().is_some_and(|c| c == 401 || c == 403) {
                return;
            }
            if !logged {
                tracing::info!(%error, "waiting for the API server");
                logged = true;
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }

    /// Sends a raw request, for what `Api` does not offer.
    ///
    /// # Errors
    /// The request failed or was rejected.
    pub fn request(&self, request: Request) -> BoxFuture<'_, Result<Response, Error>> {
        Box::pin(self.call(request))
    }

    async fn call(&self, mut request: Request) -> Result<Response, Error> {
        request.fence = request.fence.or_else(context::current_fence);
        let can_renew_token = self.inner.bearer.as_ref().is_some_and(|bearer| bearer.is_requested());

        // A token can end early: a test advances the cluster's clock, or its account or signing key is replaced. The
        // rejected request has had no effect, so it is sent again with a new token.
        match self.call_once(&request).await {
            Err(error) if can_renew_token && error.code() == Some(401) => {}
            result => return result,
        }
        self.call_once(&request).await
    }

    async fn call_once(&self, request: &Request) -> Result<Response, Error> {
        let started = Instant::now();
        self.throttle().await;
        if request.is_write() {
            context::check_lease()?;
        }
        let (span, trace) = start_span(request);
        let mut result = self.transport(&request.resource).call(request, trace).instrument(span.clone()).await;
        if self.detect_aggregated(&request.resource, &result) {
            result = self.inner.rest.call(request, trace).instrument(span.clone()).await;
        }
        self.inner.metrics.record(request, &result, started);
        match &result {
            Ok(response) => {
                for warning in self.warnings_to_log(response) {
                    tracing::warn!(verb = request.verb, resource = request.resource.plural, "{warning}");
                }
                if request.is_write() {
                    record_write(request, response);
                }
            }
            Err(error) => record_error(&span, error),
        }
        self.discard_rejected_token(result).await
    }

    /// After a 401, the next request gets a new token.
    async fn discard_rejected_token<T>(&self, result: Result<T, Error>) -> Result<T, Error> {
        let is_rejected = result.as_ref().is_err_and(|error| error.code() == Some(401));
        if let Some(bearer) = self.inner.bearer.as_ref().filter(|_| is_rejected) {
            bearer.invalidate().await;
        }
        result
    }

    /// The response's warnings, or none if logging them is disabled.
    fn warnings_to_log<'a>(&self, response: &'a Response) -> &'a [String] {
        if self.inner.config.warnings { &response.warnings } else { &[] }
    }

    pub(crate) fn list<'a>(&'a self, request: &'a Request) -> BoxFuture<'a, Result<ListResponse, Error>> {
        Box::pin(self.call_list(request))
    }

    /// Like [`Self::list`], for an informer. All informers list at the same moment when a shard is acquired or the API
    /// server returns, so they take turns.
    pub(crate) async fn list_in_turn(&self, request: &Request) -> Result<ListResponse, Error> {
        let turn = self.inner.list_turns.acquire().await;
        let mut list = self.list(request);
        if let Ok(result) = tokio::time::timeout(LIST_TURN, &mut list).await {
            return result;
        }

        // A list that hangs, as on a dead conversion webhook, must not hold up the others.
        drop(turn);
        list.await
    }

    async fn call_list(&self, request: &Request) -> Result<ListResponse, Error> {
        let started = Instant::now();
        self.throttle().await;
        let (span, trace) = start_span(request);
        let mut result = self.transport(&request.resource).list(request, trace).instrument(span.clone()).await;
        if self.detect_aggregated(&request.resource, &result) {
            result = self.inner.rest.list(request, trace).instrument(span.clone()).await;
        }
        self.inner.metrics.record(request, &result, started);
        if let Err(error) = &result {
            record_error(&span, error);
        }
        self.discard_rejected_token(result).await
    }

    pub(crate) async fn watch(&self, request: &Request) -> Result<WatchStream, Error> {
        let started = Instant::now();
        self.throttle().await;
        let result = self.transport(&request.resource).watch(request).await;
        self.inner.metrics.record(request, &result, started);
        self.discard_rejected_token(result).await
    }

    /// Applies the rate limit, except to heartbeats.
    async fn throttle(&self) {
        if let Some(limiter) = self.inner.limiter.as_ref().filter(|_| !context::is_untraced()) {
            limiter.lock().await.take().await;
        }
    }
}

fn group_version(resource: &ApiResource) -> (String, String) {
    (resource.group.clone(), resource.version.clone())
}

/// A call continues the current span. Its own span would only repeat the API server's, so it has one only in full detail.
/// Heartbeats and calls outside any span are not traced.
fn start_span(request: &Request) -> (tracing::Span, Option<TraceParent>) {
    let parent = match context::continued().or_else(trireme_telemetry::current) {
        _ if context::is_untraced() => return (tracing::Span::none(), None),
        Some(parent) if trireme_telemetry::detail::is_full() => Parent::Remote(parent),
        parent @ Some(_) => return (tracing::Span::none(), Hop::Apiserver.propagate(parent)),
        None if context::is_span_skipped() && request.is_write() => Parent::Root,
        None => return (tracing::Span::none(), None),
    };
    let verb = request.http_method();
    let mut name = format!("{verb} {}", request.resource.plural);
    if !request.subresource.is_empty() {
        name = format!("{name}/{}", request.subresource);
    }
    let span = trireme_telemetry::span(name)
        .kind(Kind::Client)
        .parent(parent)
        .attribute(HTTP_METHOD, verb)
        .attribute(RESOURCE, request.resource.group_resource())
        .attribute(NAMESPACE, request.namespace.clone())
        .attribute(OBJECT, request.name.clone())
        .start();
    let trace = Hop::Apiserver.propagate(span.trace_parent());
    (span, trace)
}

fn record_error(span: &tracing::Span, error: &Error) {
    if let Some(code) = error.code() {
        span.attribute(HTTP_STATUS, i64::from(code));
        span.attribute(ERROR_TYPE, code.to_string());
    }
    span.fail(error.to_string());
}

fn record_write(request: &Request, response: &Response) {
    let name = match request.name.as_str() {
        // A created object's name is only in the response.
        "" => decode_name(&response.body),
        name => Some(name.to_owned()),
    };
    let name = name.unwrap_or_default();
    let effect = if request.verb == "delete" {
        let uid = request.options.pointer("/preconditions/uid").and_then(|u| u.as_str()).map(str::to_owned);
        Effect::Deleted { uid, revision: response.revision }
    } else if response.revision > 0 {
        // This holds for subresources too. One that stores nothing, such as a token, has no revision.
        Effect::Revision(response.revision)
    } else {
        return;
    };
    context::record_write(Write {
        resource: request.resource.clone(),
        key: ObjectKey::new(&request.namespace, name),
        effect,
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    const KUBECONFIG: &str = "current-context: c\ncontexts: [{name: c, context: {cluster: c}}]\nclusters: [{name: c, cluster: {server: 'http://127.0.0.1:1'}}]\n";

    #[tokio::test]
    async fn subresource_writes_are_recorded() {
        let namespaces = ApiResource::of::<k8s_openapi::api::core::v1::Namespace>();
        let record_writes = async {
            for (subresource, revision) in [("", 4), ("status", 5), ("finalize", 6), ("token", 0)] {
                let mut request = Request::new("update", &namespaces, "", "a");
                subresource.clone_into(&mut request.subresource);
                record_write(&request, &Response { revision, ..Response::default() });
            }
        };
        let ((), writes) = context::scoped(None, None, false, record_writes).await;
        let revisions = writes.iter().map(|write| match write.effect {
            Effect::Revision(revision) | Effect::Deleted { revision, .. } => revision,
        });
        assert_eq!(revisions.collect::<Vec<_>>(), [4, 5, 6]);
    }

    #[tokio::test]
    async fn warnings_are_logged_unless_disabled() {
        let config = Config::parse(KUBECONFIG.as_bytes(), std::path::Path::new("/"), None).unwrap();
        let response = Response { warnings: vec!["v1 Endpoints is deprecated".to_owned()], ..Response::default() };
        assert_eq!(Client::new(config.clone()).unwrap().warnings_to_log(&response).len(), 1);
        let quiet = Client::new(config.without_warnings()).unwrap();
        assert!(quiet.warnings_to_log(&response).is_empty());
        // Controllers write as service accounts.
        assert!(
            quiet
                .service_accounts()
                .unwrap()
                .client("kube-system", "endpoint-controller")
                .warnings_to_log(&response)
                .is_empty()
        );
    }
}
