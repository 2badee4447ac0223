//! Fetches an issuer's documents.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use http::header::{ACCEPT_ENCODING, AUTHORIZATION, CACHE_CONTROL, HOST, LOCATION, USER_AGENT};
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use rustls::ClientConfig;
use tokio::time::timeout;
use trireme_machinery::go::quote;
use trireme_machinery::status::Status;
use trireme_service::tls::client_config_with;
use url::Url;

use crate::outbound::dial::{Endpoint, empty_body};
use crate::outbound::trust;
use crate::webhooks::response::Response;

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
    pub(super) body: Vec<u8>,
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

    /// Fetches a discovery document or a key set.
    pub(super) async fn get(&self, url: &str) -> Result<Document, String> {
        self.fetch(url, "", StatusCode::OK..=StatusCode::OK).await
    }

    /// Fetches distributed claims, sending `token` unless it is empty.
    pub(super) async fn get_claims(&self, url: &str, token: &str) -> Result<Document, String> {
        self.fetch(url, token, StatusCode::OK..=StatusCode::IM_USED).await
    }

    async fn fetch(&self, url: &str, token: &str, accepted: RangeInclusive<StatusCode>) -> Result<Document, String> {
        let result = timeout(TIMEOUT, self.get_following_redirects(url, token)).await;
        let reason = match result {
            Ok(Ok(Response { status, headers, body })) if accepted.contains(&status) => {
                return Ok(Document { body, ttl: ttl(&headers) });
            }
            Ok(Ok(Response { status, body, .. })) => {
                format!("{status}: {}", String::from_utf8_lossy(&body[..body.len().min(MAX_ERROR_BYTES)]))
            }
            Ok(Err(reason)) => reason,
            Err(_) => "context deadline exceeded".to_owned(),
        };
        Err(format!("Get {}: {reason}", quote(url)))
    }

    async fn get_following_redirects(&self, url: &str, token: &str) -> Result<Response, String> {
        let mut url = Url::parse(url).map_err(|reason| reason.to_string())?;
        for _ in 0..MAX_REDIRECTS {
            let response = self.call(&url, token).await?;
            let next = match response.headers.get(LOCATION).and_then(|location| location.to_str().ok()) {
                Some(location) if response.status.is_redirection() => url.join(location),
                _ => return Ok(response),
            };

            let next = next.map_err(|reason| reason.to_string())?;
            if !token.is_empty() && next.origin() != url.origin() {
                let origin = next.origin().ascii_serialization();
                return Err(format!("refusing to send the access token to another origin, {origin}"));
            }
            url = next;
        }
        Err(format!("stopped after {MAX_REDIRECTS} redirects"))
    }

    async fn call(&self, url: &Url, token: &str) -> Result<Response, String> {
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
        headers.insert(ACCEPT_ENCODING, HeaderValue::from_static("gzip"));
        if !token.is_empty() {
            headers.insert(AUTHORIZATION, value(&format!("Bearer {token}"))?);
        }
        let query = url.query().map(|query| format!("?{query}")).unwrap_or_default();
        let response = endpoint.send(Method::GET, &format!("{}{query}", url.path()), headers, empty_body()).await;
        let response = response.map_err(|error| Status::from(error).message)?;
        Response::read(response, MAX_BYTES).await.map_err(|error| error.to_string())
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
    use crate::auth::test_server::{TestServer, gzip_response, http_response};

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

    #[tokio::test]
    async fn the_size_limit_applies_after_decompression() {
        let server = TestServer::start_raw(|_, request| match request.path.as_str() {
            "/largest" => gzip_response(&vec![b' '; MAX_BYTES]),
            _ => gzip_response(&vec![b' '; MAX_BYTES + 1]),
        })
        .await;
        let client = HttpsClient::new(&server.ca_pem).unwrap();

        assert_eq!(client.get(&format!("{}/largest", server.origin)).await.unwrap().body.len(), MAX_BYTES);
        let rejection = client.get(&server.origin).await.err().unwrap();
        assert!(rejection.ends_with("the response is larger than 4194304 bytes"), "{rejection}");
    }

    #[tokio::test]
    async fn an_access_token_is_redirected_only_within_its_origin() {
        let other = TestServer::start(|_, _| (200, String::new())).await;
        let elsewhere = format!("location: {}\r\n", other.origin);
        let server = TestServer::start_raw(move |_, request| match request.path.as_str() {
            "/near" => http_response(302, "location: /near/\r\n", ""),
            "/far" => http_response(302, &elsewhere, ""),
            _ => http_response(201, "", &request.authorization),
        })
        .await;
        let client = HttpsClient::new(&format!("{}{}", server.ca_pem, other.ca_pem)).unwrap();

        let document = client.get_claims(&format!("{}/near", server.origin), "secret").await.unwrap();
        assert_eq!(document.body, b"Bearer secret");
        let rejection = client.get_claims(&format!("{}/far", server.origin), "secret").await.err().unwrap();
        assert!(rejection.contains("refusing to send the access token to another origin"), "{rejection}");
        assert!(other.requests().is_empty());
    }

    /// An attacker who could replace keys in transit could sign tokens for any user.
    #[tokio::test]
    async fn rejects_plain_http() {
        let rejection = HttpsClient::new("").unwrap().get("http://127.0.0.1:1/keys").await.err().unwrap();
        assert!(rejection.ends_with("URL scheme must be https"), "{rejection}");
    }
}
