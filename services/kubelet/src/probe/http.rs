//! HTTP GET requests for probes and lifecycle hooks.

use super::check::{Failure, connect, resolve_port};
use super::tls;
use crate::error::{Error, Result};
use http_body_util::{BodyExt as _, Limited};
use k8s_openapi::api::core::v1::{Container, HTTPGetAction};
use std::time::Duration;
use trireme_service::connect::{Body, Stream, send};

const MAX_BODY_BYTES: usize = 10 << 10;
const MAX_REDIRECTS: usize = 10;
const PROBE_USER_AGENT: &str = "kube-probe/1.37";
const HOOK_USER_AGENT: &str = "kube-lifecycle/1.37";

/// The target of a GET.
#[derive(Debug, Clone)]
pub struct Target {
    url: url::Url,
    headers: Vec<(String, String)>,
}

struct Response {
    status: u16,
    location: Option<String>,
    body: bytes::Bytes,
}

impl Target {
    /// Builds the target of an `httpGet` action; `ip` is the Pod's.
    pub fn from_action(get: &HTTPGetAction, container: &Container, ip: &str) -> Result<Self> {
        let scheme = get.scheme.as_deref().unwrap_or("HTTP").to_lowercase();
        let host = get.host.as_deref().filter(|host| !host.is_empty()).unwrap_or(ip);
        let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
        let path = get.path.as_deref().unwrap_or_default();
        let path = if path.starts_with('/') { path.to_owned() } else { format!("/{path}") };
        let text = format!("{scheme}://{host}:{}{path}", resolve_port(&get.port, container)?);
        let url = url::Url::parse(&text).map_err(|error| Error::Pod(format!("{text}: {error}")))?;
        let headers =
            get.http_headers.iter().flatten().map(|header| (header.name.clone(), header.value.clone())).collect();
        Ok(Self { url, headers })
    }
}

/// 2xx and 3xx count as success. Redirects to the same host are followed.
pub async fn probe(target: &Target, timeout: Duration) -> Result<(), Failure> {
    probe_with_warning(target, timeout).await.map(drop)
}

/// Like [`probe`], with a warning if the last response is a redirect.
pub(super) async fn probe_with_warning(target: &Target, timeout: Duration) -> Result<Option<String>, Failure> {
    let timed_out = || {
        Failure::Failed(format!(
            "Get \"{}\": context deadline exceeded (Client.Timeout exceeded while awaiting headers)",
            target.url
        ))
    };
    match tokio::time::timeout(timeout, get_with_redirects(target, PROBE_USER_AGENT, timeout))
        .await
        .map_err(|_| timed_out())?
    {
        Ok(Response { status: 200..=299, .. }) => Ok(None),
        Ok(Response { status: 300..=399, body, .. }) => {
            Ok(Some(format!("Probe terminated redirects, Response body: {}", String::from_utf8_lossy(&body))))
        }
        Ok(Response { status: code, .. }) => Err(Failure::Failed(format!("HTTP probe failed with statuscode: {code}"))),
        Err(error) => Err(Failure::Failed(error)),
    }
}

/// The request of a lifecycle hook, which succeeds with any status code. `timeout` limits only connecting.
///
/// As upstream, an HTTPS hook whose server speaks plain HTTP is repeated without TLS and without its credentials.
pub async fn get(target: &Target, timeout: Duration) -> Result<(), String> {
    let Err(error) = get_with_redirects(target, HOOK_USER_AGENT, timeout).await else { return Ok(()) };
    let mut fallback = target.clone();
    if !error.ends_with(tls::PLAIN_HTTP_ERROR) || fallback.url.set_scheme("http").is_err() {
        return Err(error);
    }
    let _ = fallback.url.set_port(target.url.port_or_known_default());
    fallback.headers.retain(|(name, _)| !name.eq_ignore_ascii_case("authorization"));
    get_with_redirects(&fallback, HOOK_USER_AGENT, timeout).await.map(drop).map_err(|_| error)
}

/// The response after redirects on the same host.
async fn get_with_redirects(target: &Target, user_agent: &str, timeout: Duration) -> Result<Response, String> {
    let mut headers = target.headers.clone();
    for (name, default) in [("User-Agent", user_agent), ("Accept", "*/*")] {
        if !headers.iter().any(|(existing, _)| existing.eq_ignore_ascii_case(name)) {
            headers.push((name.to_owned(), default.to_owned()));
        }
        // An empty value removes the default.
        headers.retain(|(existing, value)| !(existing.eq_ignore_ascii_case(name) && value.is_empty()));
    }
    let mut url = target.url.clone();
    for _ in 0..MAX_REDIRECTS {
        let response = get_once(&url, &headers, timeout).await.map_err(|error| format!("Get \"{url}\": {error}"))?;
        match (response.status, response.location.as_ref().and_then(|location| url.join(location).ok())) {
            (301 | 302 | 303 | 307 | 308, Some(next)) if next.host_str() == target.url.host_str() => url = next,
            _ => return Ok(response),
        }
    }
    Err(format!("Get \"{url}\": stopped after {MAX_REDIRECTS} redirects"))
}

async fn get_once(url: &url::Url, headers: &[(String, String)], timeout: Duration) -> Result<Response, String> {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    let port = url.port_or_known_default().unwrap_or(80);
    let stream = connect(host, port, timeout).await?;
    if url.scheme() != "https" {
        return exchange(Box::new(stream), url, headers).await;
    }
    exchange(Box::new(tls::handshake(host, stream).await?), url, headers).await
}

async fn exchange(stream: Stream, url: &url::Url, headers: &[(String, String)]) -> Result<Response, String> {
    let mut request = http::Request::get(&url[url::Position::BeforePath..]);
    let has_header = |name: &str| headers.iter().any(|(existing, _)| existing.eq_ignore_ascii_case(name));
    if !has_header("host") {
        request = request.header("Host", &url[url::Position::BeforeHost..url::Position::AfterPort]);
    }
    for (name, value) in headers {
        request = request.header(name, value);
    }
    let request = request.header("Connection", "close").body(Body::default());
    let response = send(stream, request.map_err(|error| error.to_string())?).await;
    let response = response.map_err(|error| error.to_string())?;
    let status = response.status().as_u16();
    let location = response.headers().get("location").and_then(|value| value.to_str().ok()).map(str::to_owned);
    // Read a few KiB of the body, so that the container does not see a short response cut off.
    let body = Limited::new(response.into_body(), MAX_BODY_BYTES).collect().await.map(|body| body.to_bytes());
    Ok(Response { status, location, body: body.unwrap_or_default() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    async fn serve(responses: &'static [&'static str]) -> u16 {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        tokio::spawn(async move {
            for response in responses {
                let (mut stream, _) = listener.accept().await.unwrap();
                let mut head = [0; 1024];
                let _ = stream.read(&mut head).await.unwrap();
                stream.write_all(response.as_bytes()).await.unwrap();
            }
        });
        port
    }

    fn target(port: u16) -> Target {
        Target { url: format!("http://127.0.0.1:{port}/x").parse().unwrap(), headers: Vec::new() }
    }

    #[tokio::test]
    async fn a_hook_fails_only_without_a_response() {
        const NOT_FOUND: &str = "HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n";
        let timeout = Duration::from_secs(5);
        let port = serve(&[NOT_FOUND; 3]).await;
        assert_eq!(get(&target(port), timeout).await, Ok(()));
        let mut https = target(port);
        https.url.set_scheme("https").unwrap();
        assert_eq!(get(&https, timeout).await, Ok(()), "falls back to plain HTTP");
        get(&target(port), timeout).await.unwrap_err();
    }

    #[tokio::test]
    async fn probe_checks_status_codes_and_follows_redirects() {
        let timeout = Duration::from_secs(5);
        let ok = serve(&[
            "HTTP/1.1 302 Found\r\nLocation: /y\r\nContent-Length: 0\r\n\r\n",
            "HTTP/1.1 204 No Content\r\n\r\n",
        ])
        .await;
        probe(&target(ok), timeout).await.unwrap();
        let other_host =
            serve(&["HTTP/1.1 302 Found\r\nLocation: http://0.0.0.0/\r\nContent-Length: 5\r\n\r\nFound"]).await;
        let warning = probe_with_warning(&target(other_host), timeout).await.unwrap();
        assert_eq!(warning.as_deref(), Some("Probe terminated redirects, Response body: Found"));
        let bad = serve(&["HTTP/1.1 503 No\r\nContent-Length: 0\r\n\r\n"]).await;
        let failure = probe(&target(bad), timeout).await.unwrap_err();
        assert_eq!(failure, Failure::Failed("HTTP probe failed with statuscode: 503".into()));
        let failure = probe(&target(bad), timeout).await.unwrap_err();
        let text = format!("Get \"http://127.0.0.1:{bad}/x\": dial tcp 127.0.0.1:{bad}: connect: connection refused");
        assert_eq!(failure, Failure::Failed(text));
    }
}
