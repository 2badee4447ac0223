//! Posts JSON to webhooks.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, Request, StatusCode, header};
use http_body_util::Full;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep, timeout_at};
use trireme_machinery::gvk::GroupVersionKind;
use trireme_machinery::status::{Reason, Status};
use trireme_service::connect::Pool;
use trireme_service::tls::{Https, Identity, accept_any_server, client_config_with};
use trireme_telemetry::Hop;
use url::{Position, Url};

use super::identity::ClientCredentials;
use super::response::Response;
use super::{Identities, Target, errors};
use crate::outbound::trust;
use crate::outbound::{self, dial::authority};
use crate::types::Reader;
use trireme_service::cache::LookupCache;

/// The default webhook timeout.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum response size.
const MAX_RESPONSE_BYTES: usize = 64 << 20;
/// The maximum number of webhooks with cached connections.
const MAX_CLIENTS: usize = 200;
/// The maximum number of requests in a chain of redirects, as in Go.
const MAX_REQUESTS: usize = 10;
/// How many times a request is repeated because of a `Retry-After` header, as in client-go.
const MAX_RETRIES: usize = 10;
/// The user agent sent to webhooks.
const USER_AGENT: HeaderValue = HeaderValue::from_static("kube-apiserver-admission");

/// Calls webhooks. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Clients {
    reader: Arc<dyn Reader>,
    identities: Arc<Identities>,
    /// One client per target and credentials, since they differ in trusted CAs and client identity.
    client: Arc<LookupCache<Pool, (Target, ClientCredentials)>>,
}

/// Why a call failed.
#[derive(Debug)]
pub(crate) struct CallError {
    /// The message, in Kubernetes' wording.
    pub(crate) reason: String,
    /// The HTTP code, if the webhook responded with an error.
    pub(crate) code: Option<u16>,
    /// Whether a retry may succeed.
    pub(super) retryable: bool,
    /// Whether the deadline has passed before the response.
    pub(crate) timed_out: bool,
}

impl From<String> for CallError {
    fn from(reason: String) -> Self {
        Self { reason, code: None, retryable: false, timed_out: false }
    }
}

impl From<Status> for CallError {
    /// Classifies an error response as upstream's `DefaultShouldRetry` does.
    fn from(status: Status) -> Self {
        let is_internal = match status.reason {
            Reason::InternalError => true,
            Reason::Unknown | Reason::Other(_) => status.code == 500,
            _ => false,
        };
        let retryable = is_internal
            || status.is_timeout()
            || status.is_too_many_requests()
            || status.retry_after_seconds().is_some();
        Self { reason: status.message, code: Some(status.code), retryable, timed_out: false }
    }
}

// === impl Clients ===

impl Clients {
    /// Creates clients that resolve Service endpoints from the cache.
    #[must_use]
    pub(crate) fn new(reader: Arc<dyn Reader>) -> Self {
        Self { reader, identities: Arc::default(), client: Arc::new(LookupCache::new(MAX_CLIENTS)) }
    }

    /// Returns clients that present these credentials. Without them, calls are anonymous.
    #[must_use]
    pub(crate) fn with_identities(&self, identities: Identities) -> Self {
        Self { identities: Arc::new(identities), ..self.clone() }
    }

    /// Posts a review of this kind, and decodes the response.
    pub(crate) async fn post<T: DeserializeOwned>(
        &self,
        target: &Target,
        kind: &GroupVersionKind,
        body: Bytes,
        deadline: Instant,
    ) -> Result<T, CallError> {
        let response = self.post_raw(target, body, deadline).await?;
        response.decode(kind).map_err(CallError::from)
    }

    /// Posts a body and returns a successful response.
    pub(super) async fn post_raw(
        &self,
        target: &Target,
        body: Bytes,
        deadline: Instant,
    ) -> Result<Response, CallError> {
        let seconds = deadline.saturating_duration_since(Instant::now()).as_secs_f64().ceil();
        let query = if seconds > 0.0 { format!("?timeout={seconds}s") } else { String::new() };
        let path = format!("{}{query}", target.path);

        let result = timeout_at(deadline, self.exchange_with_retries(target, &path, body)).await;
        let result = result
            .unwrap_or_else(|_| Err(CallError { timed_out: true, .."context deadline exceeded".to_owned().into() }));
        let response = result.map_err(|error| CallError {
            reason: format!("Post \"{}{path}\": {}", target.origin, error.reason),
            ..error
        })?;

        match response.failure() {
            Some(status) => Err(status.into()),
            None => Ok(response),
        }
    }

    /// Repeats a request for as long as an overloaded or failing webhook responds with `Retry-After`.
    async fn exchange_with_retries(&self, target: &Target, path: &str, body: Bytes) -> Result<Response, CallError> {
        for _ in 0..MAX_RETRIES {
            let response = self.exchange_following_redirects(target, path.to_owned(), body.clone()).await?;

            let is_transient = response.status == StatusCode::TOO_MANY_REQUESTS || response.status.is_server_error();
            match response.retry_after_seconds() {
                Some(seconds) if is_transient => sleep(Duration::from_secs(u64::try_from(seconds).unwrap_or(0))).await,
                _ => return Ok(response),
            }
        }

        self.exchange_following_redirects(target, path.to_owned(), body).await
    }

    /// Follows the redirects that keep a request's body, as Go's client does. Web frameworks send them for a path that
    /// lacks its trailing slash.
    async fn exchange_following_redirects(
        &self,
        target: &Target,
        mut path: String,
        body: Bytes,
    ) -> Result<Response, CallError> {
        for _ in 0..MAX_REQUESTS {
            let response = self.exchange(target, &path, body.clone()).await?;

            let keeps_body = matches!(response.status, StatusCode::TEMPORARY_REDIRECT | StatusCode::PERMANENT_REDIRECT);
            match response.headers.get(header::LOCATION) {
                Some(location) if keeps_body => path = redirected_path(&target.origin, &path, location)?,
                _ => return Ok(response),
            }
        }

        Err(format!("stopped after {MAX_REQUESTS} redirects").into())
    }

    /// `path` includes the query.
    async fn exchange(&self, target: &Target, path: &str, body: Bytes) -> Result<Response, CallError> {
        if outbound::is_isolated() {
            return Err(outbound::ISOLATED.to_owned().into());
        }
        let origin = match &target.service {
            Some(service) => {
                let (host, port) = service.resolve(&*self.reader).map_err(|status| status.message)?;
                format!("https://{}", authority(&host, port))
            }
            None => target.origin.clone(),
        };
        let host = target.origin.split_once("://").map_or("", |(_, host)| host);
        let mut request = Request::post(format!("{origin}{path}"))
            .header(header::HOST, host)
            .header(header::CONTENT_TYPE, "application/json")
            .header(header::ACCEPT, "application/json, */*")
            .header(header::ACCEPT_ENCODING, "gzip")
            .header(header::USER_AGENT, USER_AGENT)
            .body(Full::new(body))
            .map_err(|error| error.to_string())?;
        trireme_telemetry::http::inject(Hop::Webhook, request.headers_mut());
        let credentials = self.identities.for_target(target)?;
        if let Some(authorization) = &credentials.authorization {
            let mut value = HeaderValue::from_str(authorization).map_err(|error| error.to_string())?;
            value.set_sensitive(true);
            request.headers_mut().insert(header::AUTHORIZATION, value);
        }
        let address = match request.uri().port() {
            Some(_) => request.uri().authority().map(ToString::to_string).unwrap_or_default(),
            None => {
                let port = if target.connection.plaintext { 80 } else { 443 };
                format!("{}:{port}", request.uri().host().unwrap_or_default())
            }
        };
        let transport_error = |error: &(dyn std::error::Error + 'static)| CallError {
            reason: errors::describe(error, &address),
            timed_out: false,
            code: None,
            // A retry may reach another endpoint.
            retryable: errors::has_kind(error, io::ErrorKind::ConnectionReset),
        };
        let response =
            self.client(target, credentials)?.request(request).await.map_err(|error| transport_error(&error))?;
        Response::read(response, MAX_RESPONSE_BYTES).await.map_err(|error| transport_error(&error))
    }

    fn client(&self, target: &Target, credentials: ClientCredentials) -> Result<Pool, String> {
        let key = (target.clone(), credentials);
        if let Some(client) = self.client.get(&key) {
            return Ok(client);
        }
        let connection = &target.connection;
        let verifier =
            if connection.insecure_skip_verify { accept_any_server() } else { trust::verifier(&target.ca_bundle)? };
        let identity = key.1.certificate.as_ref().map(|(certificate, key)| Identity::from_pem(certificate, key));
        let identity = identity.transpose().map_err(|error| error.to_string())?;
        let tls = client_config_with(verifier, identity.as_ref(), &[]).map_err(|error| error.to_string())?;
        let name = target.service.as_ref().map(|service| service.host()).or_else(|| connection.server_name.clone());
        // Use one connection per concurrent request. HTTP/2 would send all of them to the endpoint that responded
        // first.
        let settings = Https { name, connect_timeout: TIMEOUT, plain: connection.plaintext, http2: false };
        let connector = settings.connector(Arc::unwrap_or_clone(tls)).map_err(|error| error.to_string())?;
        let client = Pool::new(connector);
        self.client.put_without_ttl(key, client.clone());
        Ok(client)
    }
}

/// The path and query that a redirect names. Another origin is refused, since it would get the object and the
/// credentials that were meant for the webhook.
fn redirected_path(origin: &str, path: &str, location: &HeaderValue) -> Result<String, String> {
    let current = Url::parse(&format!("{origin}{path}")).map_err(|error| error.to_string())?;
    let next = current.join(&String::from_utf8_lossy(location.as_bytes()));
    let next = next.map_err(|error| format!("failed to parse Location header {location:?}: {error}"))?;

    if next.origin() != current.origin() {
        return Err(format!(
            "refusing to follow a redirect to another origin, {}",
            next.origin().ascii_serialization()
        ));
    }
    Ok(next[Position::BeforePath..Position::AfterQuery].to_owned())
}
