//! HTTP GET requests for probes and lifecycle hooks.

use super::check::{Failure, connect, resolve_port};
use super::exchange::{self, Response};
use super::request::{self, Request};
use super::tls::{self, HandshakeError};
use crate::error::Result;
use k8s_openapi::api::core::v1::{Container, HTTPGetAction};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

const MAX_REDIRECTS: usize = 10;
pub(super) const PROBE_USER_AGENT: &str = "kube-probe/1.37";

/// The target of a GET.
#[derive(Debug, Clone)]
pub(crate) struct Target(Request);

/// A failed GET.
#[derive(Debug, thiserror::Error)]
#[error("Get \"{request}\": {cause}")]
struct GetError {
    request: String,
    cause: Cause,
}

#[derive(Debug, thiserror::Error)]
enum Cause {
    #[error(transparent)]
    Handshake(HandshakeError),
    #[error("{0}")]
    Other(String),
}

/// What differs between the requests of probes and those of hooks.
struct Client {
    user_agent: &'static str,
    /// The protocols to offer in a TLS handshake.
    protocols: &'static [&'static str],
    connect_timeout: Duration,
}

impl Target {
    /// Builds the target of an `httpGet` action; `ip` is the Pod's.
    pub(crate) fn from_action(get: &HTTPGetAction, container: &Container, ip: &str) -> Result<Self> {
        let headers = get.http_headers.iter().flatten().map(|header| (header.name.clone(), header.value.clone()));
        Ok(Self(Request {
            is_https: get.scheme.as_deref().is_some_and(|scheme| scheme.eq_ignore_ascii_case("https")),
            host: get.host.as_deref().filter(|host| !host.is_empty()).unwrap_or(ip).to_owned(),
            port: resolve_port(&get.port, container)?,
            target: request::target(get.path.as_deref().unwrap_or_default()),
            headers: headers.collect(),
        }))
    }
}

/// 2xx and 3xx count as success. Redirects to the same host are followed. Returns a warning if the last
/// response is a redirect.
pub(super) async fn probe(target: &Target, timeout: Duration) -> Result<Option<String>, Failure> {
    let Target(request) = target;
    let client = Client { user_agent: PROBE_USER_AGENT, protocols: &["h2", "http/1.1"], connect_timeout: timeout };
    let deadline = Instant::now() + timeout;

    let Ok(response) = timeout_at(deadline, client.get(request)).await else {
        let reason = "context deadline exceeded (Client.Timeout exceeded while awaiting headers)";
        return Err(Failure::Failed(format!("Get \"{request}\": {reason}")));
    };
    let Response { status, body, .. } = response.map_err(|error| Failure::Failed(error.to_string()))?;

    // As upstream, a body that stalls or is cut off counts neither for nor against the container.
    let Ok(body) = timeout_at(deadline, body).await else {
        let reason = "context deadline exceeded (Client.Timeout or context cancellation while reading body)";
        return Err(Failure::Errored(reason.to_owned()));
    };
    let body = body.map_err(Failure::Errored)?;

    match status {
        200..=299 => Ok(None),
        300..=399 => Ok(Some(format!("Probe terminated redirects, Response body: {}", String::from_utf8_lossy(&body)))),
        _ => Err(Failure::Failed(format!("HTTP probe failed with statuscode: {status}"))),
    }
}

/// The request of a lifecycle hook, which succeeds with any status code. `timeout` limits only connecting.
///
/// As upstream, an HTTPS hook whose server speaks plain HTTP is repeated without TLS and without its credentials.
pub(crate) async fn get(target: &Target, timeout: Duration) -> Result<(), String> {
    let Target(request) = target;
    let client = Client { user_agent: "kube-lifecycle/1.37", protocols: &[], connect_timeout: timeout };

    let first = client.get(request).await;
    let response = match first {
        Err(error @ GetError { cause: Cause::Handshake(HandshakeError::PlainHttp), .. }) => {
            let mut fallback = Request { is_https: false, ..request.clone() };
            fallback.headers.retain(|(name, _)| !name.eq_ignore_ascii_case("authorization"));
            client.get(&fallback).await.map_err(|_| error.to_string())?
        }
        other => other.map_err(|error| error.to_string())?,
    };

    // The container may still be working until its body ends, but it has received the request either way.
    let _ = response.body.await;
    Ok(())
}

// === impl GetError ===

impl GetError {
    fn new(request: &Request, cause: Cause) -> Self {
        Self { request: request.to_string(), cause }
    }
}

// === impl Client ===

impl Client {
    /// The response after redirects on the same host.
    async fn get(&self, request: &Request) -> Result<Response, GetError> {
        let mut request = request.clone();
        for _ in 0..MAX_REDIRECTS {
            let response = self.send(&request).await.map_err(|cause| GetError::new(&request, cause))?;

            let location = response.location.clone().unwrap_or_default();
            if location.is_empty() || !matches!(response.status, 301 | 302 | 303 | 307 | 308) {
                return Ok(response);
            }
            let next = request.redirected(&location).map_err(|reason| GetError::new(&request, Cause::Other(reason)))?;
            let Some(next) = next else { return Ok(response) };

            // The body is read only so that the container does not see its connection reset.
            let _ = response.body.await;
            request = next;
        }
        Err(GetError::new(&request, Cause::Other(format!("stopped after {MAX_REDIRECTS} redirects"))))
    }

    async fn send(&self, request: &Request) -> Result<Response, Cause> {
        let stream = connect(&request.host, request.port, self.connect_timeout).await.map_err(Cause::Other)?;
        if !request.is_https {
            return exchange::http1(Box::new(stream), request, self.user_agent).await.map_err(Cause::Other);
        }

        let stream = tls::handshake(&request.host, stream, self.protocols).await.map_err(Cause::Handshake)?;
        if stream.get_ref().1.alpn_protocol() == Some(b"h2".as_slice()) {
            return exchange::http2(stream, request, self.user_agent).await.map_err(Cause::Other);
        }
        exchange::http1(Box::new(stream), request, self.user_agent).await.map_err(Cause::Other)
    }
}

#[cfg(test)]
#[path = "http_tests.rs"]
mod tests;
