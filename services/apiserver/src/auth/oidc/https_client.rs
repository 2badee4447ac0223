//! Fetches an issuer's documents.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{AUTHORIZATION, CACHE_CONTROL, HOST, LOCATION, USER_AGENT};
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode};
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use rustls::ClientConfig;
use tokio::time::timeout;
use trireme_machinery::go::quote;
use trireme_service::tls::client_config_with;
use url::Url;

use crate::outbound::dial::{Endpoint, empty_body};
use crate::outbound::trust;

/// The timeout for fetching a document.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum document size.
const MAX_BYTES: usize = 4 << 20;
/// The maximum number of redirects.
const MAX_REDIRECTS: usize = 10;
/// How much of an error response is reported.
const MAX_ERROR_BYTES: usize = 1024;

/// An HTTPS client for one set of trusted CAs.
#[derive(Clone)]
pub(super) struct HttpsClient {
    tls: Arc<ClientConfig>,
}

pub(super) struct Document {
    pub(super) body: Bytes,
    /// How long it may be cached.
    pub(super) ttl: Duration,
}

impl HttpsClient {
    /// Trusts these CAs (PEM), or the system roots if there are none.
    pub(super) fn new(ca_pem: &str) -> Result<Self, String> {
        let verifier = trust::verifier(ca_pem.as_bytes())?;
        let tls = client_config_with(verifier, None, &["http/1.1"]).map_err(|error| error.to_string())?;
        Ok(Self { tls })
    }

    /// Fetches a document, sending `token` unless it is empty.
    pub(super) async fn get(&self, url: &str, token: &str) -> Result<Document, String> {
        let result = timeout(TIMEOUT, self.get_following_redirects(url, token)).await;
        let result = result.unwrap_or_else(|_| Err("context deadline exceeded".to_owned()));
        result.map_err(|reason| format!("Get {}: {reason}", quote(url)))
    }

    async fn get_following_redirects(&self, url: &str, token: &str) -> Result<Document, String> {
        let mut url = Url::parse(url).map_err(|reason| reason.to_string())?;
        for _ in 0..MAX_REDIRECTS {
            let (head, body) = self.call(&url, token).await?.into_parts();
            // Do not follow redirects with a token, which would leak it.
            let redirect = head.headers.get(LOCATION).filter(|_| head.status.is_redirection() && token.is_empty());
            if let Some(location) = redirect.and_then(|location| location.to_str().ok()) {
                url = url.join(location).map_err(|reason| reason.to_string())?;
                continue;
            }
            let body = Limited::new(body, MAX_BYTES).collect().await.map_err(|error| error.to_string())?.to_bytes();
            if head.status != StatusCode::OK {
                return Err(format!(
                    "{}: {}",
                    head.status,
                    String::from_utf8_lossy(&body[..body.len().min(MAX_ERROR_BYTES)])
                ));
            }
            return Ok(Document { body, ttl: ttl(&head.headers) });
        }
        Err(format!("stopped after {MAX_REDIRECTS} redirects"))
    }

    async fn call(&self, url: &Url, token: &str) -> Result<Response<Incoming>, String> {
        if url.scheme() != "https" {
            return Err("URL scheme must be https".to_owned());
        }
        let url_host = url.host_str().unwrap_or_default();
        let host = url_host.trim_matches(['[', ']']);
        let endpoint = Endpoint {
            host,
            port: url.port_or_known_default().unwrap_or(443),
            untrusted: false,
            connect_timeout: TIMEOUT,
            tls: Some((host, self.tls.clone())),
        };
        let value = |text: &str| HeaderValue::from_str(text).map_err(|error| error.to_string());
        let mut headers = HeaderMap::new();
        let port = url.port().map(|port| format!(":{port}")).unwrap_or_default();
        headers.insert(HOST, value(&format!("{url_host}{port}"))?);
        headers.insert(USER_AGENT, HeaderValue::from_static("kube-apiserver"));
        if !token.is_empty() {
            headers.insert(AUTHORIZATION, value(&format!("Bearer {token}"))?);
        }
        let query = url.query().map(|query| format!("?{query}")).unwrap_or_default();
        let response = endpoint.send(Method::GET, &format!("{}{query}", url.path()), headers, empty_body()).await;
        response.map_err(|status| status.message)
    }
}

/// How long a shared cache may keep a response with these headers.
fn ttl(headers: &HeaderMap) -> Duration {
    let text = headers.get(CACHE_CONTROL).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let text = text.to_ascii_lowercase();
    let directives = || text.split(',').map(str::trim);
    if directives().any(|directive| matches!(directive, "no-store" | "no-cache" | "private")) {
        return Duration::ZERO;
    }
    let seconds = |name: &str| {
        directives().find_map(|directive| directive.strip_prefix(name)?.trim_matches('"').parse::<u64>().ok())
    };
    Duration::from_secs(seconds("s-maxage=").or_else(|| seconds("max-age=")).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ttl_follows_cache_headers() {
        for (value, seconds) in [
            ("public, max-age=3600", 3600),
            ("max-age=3600, s-maxage=60", 60),
            ("private, max-age=3600", 0),
            ("no-store", 0),
            ("", 0),
        ] {
            let headers = HeaderMap::from_iter([(CACHE_CONTROL, HeaderValue::from_static(value))]);
            assert_eq!(ttl(&headers), Duration::from_secs(seconds), "{value}");
        }
    }

    /// An attacker who could replace keys in transit could sign tokens for any user.
    #[tokio::test]
    async fn rejects_plain_http() {
        let rejection = HttpsClient::new("").unwrap().get("http://127.0.0.1:1/keys", "").await.err().unwrap();
        assert!(rejection.ends_with("URL scheme must be https"), "{rejection}");
    }
}
