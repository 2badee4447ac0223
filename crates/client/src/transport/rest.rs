//! Kubernetes' REST API over hyper and rustls.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, Method, StatusCode, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use trireme_machinery::codec::deep;
use trireme_machinery::gvk;
use trireme_machinery::status::{Reason, Status};
use trireme_service::connect::{Body, Pool};
use trireme_service::tasks::{OnPanic, Tasks};
use trireme_service::tls::{Https, Reloading};
use trireme_telemetry::{Cause, Hop, TraceParent};
use url::Url;

use super::interface::{
    Item, ListResponse, RawEvent, RawObject, Request, Response, ResponseFuture, Transport, WatchStream,
};
use super::json_lines::Lines;
use crate::config::Config;
use crate::error::Error;
use crate::object::{MetaObject, Object};
use crate::tls;
use crate::token::Bearer;

/// The size limit of a response.
const MAX_BODY_BYTES: usize = 512 << 20;
/// The timeout of a call whose options specify none.
const CALL_TIMEOUT: Duration = Duration::from_secs(65);
/// A watch that is idle for this long is considered dead; servers send a bookmark every minute.
const WATCH_IDLE_TIMEOUT: Duration = Duration::from_secs(330);
/// The events buffered for a slow reader before the connection is paused.
const BUFFERED_EVENTS: usize = 256;
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
const ACCEPT_METADATA_LIST: &str = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1,application/json";
const ACCEPT_METADATA: &str = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1,application/json";

/// The REST API of any API server.
pub(crate) struct Rest {
    http: Arc<Reloading<Pool>>,
    server: Url,
    bearer: Option<Arc<Bearer>>,
    user_agent: HeaderValue,
}

impl std::fmt::Debug for Rest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Rest({})", self.server)
    }
}

fn new_pool(config: &Config) -> Result<Pool, Error> {
    let name = config.tls_server_name.clone();
    let https = Https { name, connect_timeout: Duration::from_secs(10), plain: true, http2: true };
    let connector = https.connector(tls::client_config(config)?).map_err(|e| {
        let name = config.tls_server_name.as_deref().unwrap_or_default();
        Error::Config(format!("tls-server-name {name:?}: {e}"))
    })?;
    Ok(Pool::new(connector))
}

impl Rest {
    pub(crate) fn new(config: &Config, bearer: Option<Arc<Bearer>>) -> Result<Self, Error> {
        Ok(Self {
            http: tls::reconnecting(config, new_pool)?,
            server: config.server.clone(),
            bearer,
            user_agent: HeaderValue::from_str(&config.user_agent)
                .map_err(|e| Error::Config(format!("user agent: {e}")))?,
        })
    }

    /// The same API and connections with another token.
    pub(crate) fn with_bearer(&self, bearer: Arc<Bearer>) -> Self {
        Self {
            http: self.http.clone(),
            server: self.server.clone(),
            bearer: Some(bearer),
            user_agent: self.user_agent.clone(),
        }
    }

    fn unreachable(&self, source: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Error {
        Error::unreachable(self.server.as_str(), source)
    }

    /// The head of a request, with the credentials.
    async fn head(&self, method: Method, path: &str, accept: &'static str) -> Result<http::request::Builder, Error> {
        let base = self.server.as_str().trim_end_matches('/');
        let mut request = http::Request::builder()
            .method(method)
            .uri(format!("{base}{path}"))
            .header(header::ACCEPT, accept)
            .header(header::USER_AGENT, self.user_agent.clone());
        if let Some(bearer) = &self.bearer {
            request = request.header(header::AUTHORIZATION, bearer.header().await?);
        }
        Ok(request)
    }

    async fn send(
        &self,
        method: Method,
        path: &str,
        accept: &'static str,
        body: Option<(&'static str, Bytes)>,
        trace: Option<TraceParent>,
    ) -> Result<http::Response<Incoming>, Error> {
        let mut request = self.head(method, path, accept).await?;
        if let Some(trace) = trace {
            request = request.header("traceparent", trace.to_string());
        }
        let body = match body {
            Some((content_type, bytes)) => {
                request = request.header(header::CONTENT_TYPE, content_type);
                bytes
            }
            None => Bytes::new(),
        };
        let request = request.body(Full::new(body)).map_err(|e| Error::encode("request", e))?;
        self.http.get().request(request).await.map_err(|e| self.unreachable(e))
    }

    /// A GET of any path: discovery, logs, health.
    pub(crate) async fn get_path(&self, path: &str, accept: &'static str) -> Result<Bytes, Error> {
        let response = with_timeout(CALL_TIMEOUT, self.send(Method::GET, path, accept, None, None)).await?;
        let (status, body, _) = self.read(response).await?;
        if status.is_success() { Ok(body) } else { Err(status_error(status, "get", path, &body)) }
    }

    /// A POST to any path. Returns the status code.
    pub(crate) async fn post_path(&self, path: &str, media_type: &'static str, body: Bytes) -> Result<u16, Error> {
        let call =
            async { self.read(self.send(Method::POST, path, "*/*", Some((media_type, body)), None).await?).await };
        Ok(with_timeout(CALL_TIMEOUT, call).await?.0.as_u16())
    }

    /// A POST whose request and response are both streams. Returns the body of the response.
    pub(crate) async fn post_stream(&self, path: &str, body: Body) -> Result<Incoming, Error> {
        let request = self.head(Method::POST, path, "*/*").await?.body(body);
        let request = request.map_err(|e| Error::encode("request", e))?;
        let call = async { self.http.get().stream(request).await.map_err(|e| self.unreachable(e)) };
        let response = with_timeout(CALL_TIMEOUT, call).await?;
        if !response.status().is_success() {
            return Err(status_error(response.status(), "post", path, &[]));
        }
        Ok(response.into_body())
    }

    async fn read(&self, response: http::Response<Incoming>) -> Result<(StatusCode, Bytes, Vec<String>), Error> {
        let (head, body) = response.into_parts();
        let warnings = warnings(&head.headers);
        let body = Limited::new(body, MAX_BODY_BYTES).collect().await.map_err(|e| self.unreachable(e))?;
        Ok((head.status, body.to_bytes(), warnings))
    }

    async fn exchange(&self, request: &Request, trace: Option<TraceParent>) -> Result<(Bytes, Vec<String>), Error> {
        let http_request = HttpRequest::new(request)?;
        let timeout = request
            .options
            .get("timeoutSeconds")
            .and_then(Value::as_u64)
            .map_or(CALL_TIMEOUT, |s| Duration::from_secs(s.saturating_add(5)));
        let call = async {
            let response = self
                .send(http_request.method, &http_request.path, http_request.accept, http_request.body, trace)
                .await?;
            self.read(response).await
        };
        let (status, body, warnings) = with_timeout(timeout, call).await?;
        if status.is_success() {
            Ok((body, warnings))
        } else {
            Err(status_error(status, request.verb, &http_request.path, &body))
        }
    }
}

async fn with_timeout<T>(timeout: Duration, call: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    match tokio::time::timeout(timeout, call).await {
        Ok(result) => result,
        Err(_) => Err(Error::unreachable("the API server", format!("no response within {} s", timeout.as_secs()))),
    }
}

fn warnings(headers: &http::HeaderMap) -> Vec<String> {
    headers
        .get_all(header::WARNING)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .map(|value| {
            let text = value.split_once('"').map_or(value, |(_, rest)| rest.strip_suffix('"').unwrap_or(rest));
            text.replace("\\\"", "\"")
        })
        .collect()
}

fn status_error(status: StatusCode, verb: &str, path: &str, body: &[u8]) -> Error {
    match serde_json::from_slice::<Status>(body) {
        Ok(response) if response.code() != 0 => response.into(),
        _ => {
            let text = String::from_utf8_lossy(&body[..body.len().min(2048)]).trim().to_owned();
            let reason = match status.as_u16() {
                401 => Reason::Unauthorized,
                403 => Reason::Forbidden,
                404 => Reason::NotFound,
                429 => Reason::TooManyRequests,
                503 => Reason::ServiceUnavailable,
                _ => Reason::Unknown,
            };
            Status::failure(status.as_u16(), reason, format!("{verb} {path}: {status}: {text}")).into()
        }
    }
}

/// An HTTP request.
struct HttpRequest {
    method: Method,
    path: String,
    accept: &'static str,
    body: Option<(&'static str, Bytes)>,
}

impl HttpRequest {
    fn new(request: &Request) -> Result<Self, Error> {
        let method = match request.verb {
            "create" => Method::POST,
            "update" => Method::PUT,
            "patch" => Method::PATCH,
            "delete" | "deletecollection" => Method::DELETE,
            _ => Method::GET,
        };
        let mut path = path(request);
        // A delete's options go in its body, and other verbs' in the query.
        let body = if request.verb == "delete" {
            if request.options.is_null() {
                None
            } else {
                let body = serde_json::to_vec(&request.options).map_err(|e| Error::encode("options", e))?;
                Some(("application/json", Bytes::from(body)))
            }
        } else {
            append_query(&mut path, &request.options, request.verb == "watch");
            (!request.body.is_empty()).then(|| (request.content_type, request.body.clone()))
        };
        let accept = match (request.metadata_only, request.verb) {
            (true, "list") => ACCEPT_METADATA_LIST,
            (true, _) => ACCEPT_METADATA,
            _ => "application/json",
        };
        Ok(Self { method, path, accept, body })
    }
}

fn path(request: &Request) -> String {
    let resource = &request.resource;
    let mut path = gvk::path(&resource.group, &resource.version);
    if !request.namespace.is_empty() {
        path.push_str("/namespaces/");
        path.push_str(&request.namespace);
    }
    path.push('/');
    path.push_str(&resource.plural);
    for part in [&request.name, &request.subresource] {
        if !part.is_empty() {
            path.push('/');
            path.extend(utf8_percent_encode(part, ESCAPED));
        }
    }
    path
}

fn append_query(path: &mut String, options: &Value, watch: bool) {
    let mut separator = '?';
    let mut add = |name: &str, value: &str| {
        path.push(separator);
        separator = '&';
        path.push_str(name);
        path.push('=');
        path.extend(utf8_percent_encode(value, ESCAPED));
    };
    if watch {
        add("watch", "true");
        // Other API servers ignore this.
        add("triremeCauses", "true");
    }
    for (name, value) in options.as_object().into_iter().flatten() {
        match value {
            Value::String(text) => add(name, text),
            Value::Array(values) => values.iter().filter_map(Value::as_str).for_each(|v| add(name, v)),
            Value::Null => {}
            other => add(name, &other.to_string()),
        }
    }
}

#[derive(Deserialize)]
struct RawList<'a> {
    #[serde(borrow, default)]
    items: Option<Vec<&'a RawValue>>,
    #[serde(default)]
    metadata: ListMeta,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", default)]
struct ListMeta {
    resource_version: String,
    #[serde(rename = "continue")]
    continue_token: String,
    remaining_item_count: Option<i64>,
}

#[derive(Deserialize)]
struct RawWatchEvent<'a> {
    r#type: &'a str,
    #[serde(borrow)]
    object: &'a RawValue,
    #[serde(default)]
    cause: Cause,
}

impl Transport for Rest {
    fn call<'a>(&'a self, request: &'a Request, trace: Option<TraceParent>) -> ResponseFuture<'a, Response> {
        Box::pin(async move {
            let (body, warnings) = self.exchange(request, trace).await?;
            let revision = deep::from_slice::<MetaObject>(&body).map_or(0, |o| o.revision());
            Ok(Response { body, revision, warnings, cause: Cause::default() })
        })
    }

    fn list<'a>(&'a self, request: &'a Request, trace: Option<TraceParent>) -> ResponseFuture<'a, ListResponse> {
        Box::pin(async move {
            let (body, _) = self.exchange(request, trace).await?;
            let list: RawList<'_> = deep::from_slice(&body).map_err(|e| Error::decode("list", e))?;
            let items = list.items.unwrap_or_default();
            let items = items
                .into_iter()
                .map(|raw| Item { object: body.slice_ref(raw.get().as_bytes()), cause: Cause::default() })
                .collect();
            Ok(ListResponse {
                items,
                revision: list.metadata.resource_version.parse().unwrap_or(0),
                continue_token: list.metadata.continue_token,
                remaining: list.metadata.remaining_item_count.unwrap_or(0),
            })
        })
    }

    fn watch<'a>(&'a self, request: &'a Request) -> ResponseFuture<'a, WatchStream> {
        Box::pin(async move {
            let http_request = HttpRequest::new(request)?;
            let response = with_timeout(
                CALL_TIMEOUT,
                self.send(http_request.method, &http_request.path, http_request.accept, None, None),
            )
            .await?;
            if !response.status().is_success() {
                let (status, body, _) = with_timeout(CALL_TIMEOUT, self.read(response)).await?;
                return Err(status_error(status, "watch", &http_request.path, &body));
            }
            let (sender, events) = mpsc::channel(BUFFERED_EVENTS);
            // A panic is logged and ends the stream, and its reader opens another.
            let tasks = Tasks::new(CancellationToken::new());
            let reader = tasks.spawn("watch", OnPanic::Log, read_watch(response.into_body(), sender));
            Ok(WatchStream { events, progress: None, _guard: Some(Box::new(AbortOnDrop(reader))) })
        })
    }

    fn supports_fences(&self) -> bool {
        false
    }
}

#[derive(Debug)]
struct AbortOnDrop(tokio::task::AbortHandle);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Reads events until the server or the reader ends the watch.
async fn read_watch(mut body: Incoming, sender: mpsc::Sender<Result<RawEvent, Error>>) {
    let mut lines = Lines::default();
    loop {
        while let Some(line) = lines.next() {
            let event = parse_event(&line);
            let is_last = event.is_err();
            if sender.send(event).await.is_err() || is_last {
                return;
            }
        }
        let frame = match tokio::time::timeout(WATCH_IDLE_TIMEOUT, body.frame()).await {
            Ok(Some(Ok(frame))) => frame,
            Ok(None) => return,
            Ok(Some(Err(error))) => {
                let _ = sender.send(Err(Error::disconnected(error))).await;
                return;
            }
            Err(_) => {
                let _ = sender.send(Err(Error::disconnected("the watch was idle for too long"))).await;
                return;
            }
        };
        if let Some(chunk) = frame.data_ref() {
            lines.push(chunk);
        }
    }
}

fn parse_event(line: &Bytes) -> Result<RawEvent, Error> {
    let event: RawWatchEvent<'_> = deep::from_slice(line).map_err(|e| Error::decode("watch event", e))?;
    let object = line.slice_ref(event.object.get().as_bytes());
    let raw = |object| RawObject { object, revision: 0, cause: event.cause.after_hop(Hop::Watch) };
    match event.r#type {
        "ADDED" => Ok(RawEvent::Added(raw(object))),
        "MODIFIED" => Ok(RawEvent::Modified(raw(object))),
        "DELETED" => Ok(RawEvent::Deleted(raw(object))),
        "BOOKMARK" => {
            let object: MetaObject = deep::from_slice(&object).map_err(|e| Error::decode("bookmark", e))?;
            Ok(RawEvent::Bookmark(object.revision()))
        }
        "ERROR" => {
            let status: Status = deep::from_slice(&object).map_err(|e| Error::decode("watch error", e))?;
            Err(status.into())
        }
        other => Err(Error::decode("watch event", format!("unknown type {other:?}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::ApiResource;
    use k8s_openapi::api::apps::v1::Deployment;
    use serde_json::json;

    #[test]
    fn paths_and_queries() {
        let mut request = Request::new("patch", &ApiResource::of::<Deployment>(), "default", "web");
        request.subresource = "status".into();
        request.options = json!({"fieldManager": "a b", "force": true, "dryRun": ["All"]});
        let http_request = HttpRequest::new(&request).unwrap();
        assert_eq!(
            http_request.path,
            "/apis/apps/v1/namespaces/default/deployments/web/status?dryRun=All&fieldManager=a%20b&force=true"
        );
        assert_eq!(http_request.method, Method::PATCH);
    }

    #[test]
    fn warnings_are_unquoted() {
        let mut headers = http::HeaderMap::new();
        headers.insert(header::WARNING, HeaderValue::from_static("299 - \"unknown field \\\"x\\\"\""));
        assert_eq!(warnings(&headers), vec!["unknown field \"x\"".to_owned()]);
    }

    #[test]
    fn an_error_event_is_its_status() {
        let line = Bytes::from_static(
            br#"{"type":"ERROR","object":{"kind":"Status","apiVersion":"v1","status":"Failure","reason":"Expired","code":410}}"#,
        );
        assert!(parse_event(&line).unwrap_err().is_gone());
    }
}
