//! An HTTPS connector for hyper, with custom rustls configurations.

use std::time::Duration;

use hyper_rustls::{FixedServerNameResolver, HttpsConnectorBuilder};
use hyper_util::client::legacy::connect::HttpConnector;
use rustls::ClientConfig;
use rustls::pki_types::{InvalidDnsNameError, ServerName};

/// The keepalive interval of an idle connection.
const KEEPALIVE: Duration = Duration::from_secs(30);

/// The connector for hyper's client.
pub type HttpsConnector = hyper_rustls::HttpsConnector<HttpConnector>;

/// Connection options for a server.
#[derive(Debug, Clone)]
pub struct Https {
    /// The name to verify in the server's certificate, if it differs from the host.
    pub name: Option<String>,
    /// The connect timeout.
    pub connect_timeout: Duration,
    /// Whether to allow `http://` URLs (no TLS) as well.
    pub plain: bool,
    /// Whether to use HTTP/2 if the server supports it. All requests then share one connection.
    pub http2: bool,
}

impl Https {
    /// Builds the connector, which sets the TLS configuration's ALPN protocols itself.
    ///
    /// # Errors
    /// The server name is invalid.
    pub fn connector(self, tls: ClientConfig) -> Result<HttpsConnector, InvalidDnsNameError> {
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(self.connect_timeout));
        tcp.set_keepalive(Some(KEEPALIVE));
        let builder = HttpsConnectorBuilder::new().with_tls_config(tls);
        let builder = if self.plain { builder.https_or_http() } else { builder.https_only() };
        let builder = match self.name {
            Some(name) => builder.with_server_name_resolver(FixedServerNameResolver::new(ServerName::try_from(name)?)),
            None => builder,
        };
        Ok(if self.http2 {
            builder.enable_all_versions().wrap_connector(tcp)
        } else {
            builder.enable_http1().wrap_connector(tcp)
        })
    }
}
