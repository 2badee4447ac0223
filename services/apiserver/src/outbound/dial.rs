//! Sends one request on a new connection, which closes with the response body or continues as an upgraded stream.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Method, Request, Response, Uri};
use hyper::body::Incoming;
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use trireme_machinery::go::quote;
use trireme_machinery::status::Status;
use trireme_service::connect;

pub(crate) use trireme_service::connect::{Body, full_body};

/// An empty body.
#[must_use]
pub(crate) fn empty_body() -> Body {
    full_body(Bytes::new())
}

/// An endpoint to connect to.
#[derive(Debug, Clone)]
pub(crate) struct Endpoint<'a> {
    /// Host name or address.
    pub(crate) host: &'a str,
    /// Port.
    pub(crate) port: u16,
    /// Whether the address comes from an API object, and so must not be a loopback or link-local address.
    pub(crate) untrusted: bool,
    /// The connection timeout.
    pub(crate) connect_timeout: Duration,
    /// The server name to verify and the TLS configuration; `None` for plaintext.
    pub(crate) tls: Option<(&'a str, Arc<ClientConfig>)>,
}

/// The host and port in URL form.
#[must_use]
pub(crate) fn authority(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Why a backend has not responded.
#[derive(Debug)]
pub(crate) enum SendError {
    /// The request may not be sent, or is invalid.
    Rejected(Status),
    /// The connection has failed, for this reason.
    Unreachable(String),
}

impl From<Status> for SendError {
    fn from(status: Status) -> Self {
        Self::Rejected(status)
    }
}

impl From<SendError> for Status {
    fn from(error: SendError) -> Self {
        match error {
            SendError::Rejected(status) => status,
            SendError::Unreachable(reason) => Self::internal(format!("error dialing backend: {reason}")),
        }
    }
}

impl Endpoint<'_> {
    /// Sends the request.
    pub(crate) async fn send(
        &self,
        method: Method,
        path_and_query: &str,
        headers: HeaderMap,
        body: Body,
    ) -> Result<Response<Incoming>, SendError> {
        if super::is_isolated() {
            return Err(Status::bad_request(super::ISOLATED).into());
        }
        let Self { host, port, .. } = self;
        let dial_error = |operation: &str, reason: &dyn std::fmt::Display| {
            SendError::Unreachable(format!("{operation} {host}:{port}: {reason}"))
        };
        let dial = async || -> std::io::Result<Option<TcpStream>> {
            // Dial the addresses that were checked, since a name may resolve differently the next time.
            let addresses: Vec<_> = tokio::net::lookup_host((*host, *port)).await?.collect();
            if self.untrusted && !addresses.iter().all(|address| is_global_unicast(address.ip())) {
                return Ok(None);
            }
            TcpStream::connect(&*addresses).await.map(Some)
        };
        let stream = match timeout(self.connect_timeout, dial()).await {
            Ok(Ok(None)) => return Err(Status::bad_request("address not allowed").into()),
            Ok(Ok(Some(stream))) => stream,
            Ok(Err(reason)) => return Err(dial_error("dial tcp", &reason)),
            Err(_) => return Err(dial_error("dial tcp", &"i/o timeout")),
        };
        let _ = stream.set_nodelay(true);
        let uri: Uri = path_and_query
            .parse()
            .map_err(|reason| Status::bad_request(format!("invalid path {}: {reason}", quote(path_and_query))))?;
        let mut request = Request::new(body);
        *request.method_mut() = method;
        *request.uri_mut() = uri;
        *request.headers_mut() = headers;
        let host_header = authority(host, *port).parse().map_err(|reason| dial_error("host", &reason))?;
        request.headers_mut().entry(http::header::HOST).or_insert(host_header);
        let Some((name, config)) = &self.tls else {
            return connect::send(Box::new(stream), request).await.map_err(|reason| dial_error("http", &reason));
        };
        let name = ServerName::try_from((*name).to_owned()).map_err(|reason| dial_error("tls", &reason))?;
        let handshake = TlsConnector::from(config.clone()).connect(name, stream);
        let stream = match timeout(self.connect_timeout, handshake).await {
            Ok(result) => result.map_err(|reason| dial_error("tls", &reason))?,
            Err(_) => return Err(dial_error("tls", &"i/o timeout")),
        };
        connect::send(Box::new(stream), request).await.map_err(|reason| dial_error("http", &reason))
    }
}

/// Whether a request may be proxied to an address: it must not be loopback, link-local or multicast.
pub(crate) fn is_global_unicast(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(v4) => {
            !(v4.is_unspecified() || v4.is_broadcast() || v4.is_loopback() || v4.is_multicast() || v4.is_link_local())
        }
        IpAddr::V6(v6) => !(v6.is_unspecified() || v6.is_loopback() || v6.is_multicast() || v6.is_unicast_link_local()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_loopback_and_link_local_addresses() {
        for address in [
            "127.0.0.1",
            "127.9.9.9",
            "169.254.169.254",
            "0.0.0.0",
            "255.255.255.255",
            "224.0.0.1",
            "::1",
            "::",
            "fe80::1",
            "ff02::1",
            "::ffff:127.0.0.1",
        ] {
            assert!(!is_global_unicast(address.parse().unwrap()), "{address}");
        }
        for address in ["10.0.0.1", "192.168.1.1", "192.0.2.1", "8.8.8.8", "fd00::1", "2001:db8::1"] {
            assert!(is_global_unicast(address.parse().unwrap()), "{address}");
        }
    }
}
