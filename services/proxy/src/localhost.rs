//! kube-proxy's unauthenticated endpoints, for `--localhost-endpoints` and `--metrics-bind-address`.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use k8s_openapi::jiff::Timestamp;
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use trireme_service::endpoints::{self, EndpointResponse};

use crate::mode::Mode;
use crate::sync::Progress;

/// kube-proxy's health port and metrics port. Both serve every path.
pub(crate) const PORTS: [u16; 2] = [10256, 10249];
const MAX_REQUEST_BYTES: u64 = 8 << 10;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone)]
pub(crate) struct Endpoints {
    pub(crate) mode: Mode,
    pub(crate) progress: Progress,
    pub(crate) max_lag: Duration,
}

impl Endpoints {
    /// Serves one request at a time. Another cluster on this host may have the port, which is no reason to stop.
    pub(crate) async fn serve(self, address: SocketAddr) {
        match TcpListener::bind(address).await {
            Err(error) => tracing::info!(%address, %error, "not serving kube-proxy's endpoints"),
            Ok(listener) => loop {
                match listener.accept().await {
                    Ok((stream, _)) => drop(tokio::time::timeout(REQUEST_TIMEOUT, self.respond(stream)).await),
                    Err(_) => tokio::time::sleep(REQUEST_TIMEOUT).await,
                }
            },
        }
    }

    async fn respond(&self, mut stream: TcpStream) -> io::Result<()> {
        let mut lines = BufReader::new((&mut stream).take(MAX_REQUEST_BYTES)).lines();
        let request = lines.next_line().await?.unwrap_or_default();
        while lines.next_line().await?.is_some_and(|line| !line.is_empty()) {}
        let EndpointResponse { status, content_type, body } = self.response(request.split([' ', '?']).nth(1));
        let reason = match status {
            200 => "OK",
            404 => "Not Found",
            _ => "Service Unavailable",
        };
        let head = format!("HTTP/1.1 {status} {reason}\r\nContent-Type: {content_type}\r\nConnection: close");
        stream.write_all(format!("{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).as_bytes()).await
    }

    fn response(&self, path: Option<&str>) -> EndpointResponse {
        match path {
            Some("/proxyMode") => EndpointResponse::text(200, self.mode.to_string()),
            Some("/metrics") => endpoints::metrics(),
            Some("/healthz" | "/livez") => {
                let is_healthy = self.progress.check(self.max_lag).is_ok();
                let (last, now) = (self.progress.synced_at().unwrap_or_default(), Timestamp::now());
                let body =
                    json!({"lastUpdated": last.to_string(), "currentTime": now.to_string(), "healthy": is_healthy});
                EndpointResponse { status: if is_healthy { 200 } else { 503 }, ..EndpointResponse::json(&body) }
            }
            _ => EndpointResponse::text(404, "404 page not found\n"),
        }
    }
}
