//! An HTTPS connector for hyper, with custom rustls configurations.

use std::time::Duration;

use hyper_rustls::{FixedServerNameResolver, HttpsConnectorBuilder};
use hyper_util::client::legacy::connect::HttpConnector;
use rustls::ClientConfig;
use rustls::pki_types::{InvalidDnsNameError, ServerName};

/// A silent connection is asked for a sign of life this often.
const KEEPALIVE: Duration = Duration::from_secs(30);

/// What hyper's client connects by.
pub type HttpsConnector = hyper_rustls::HttpsConnector<HttpConnector>;

/// How a server is reached.
#[derive(Debug, Clone)]
pub struct Https {
    /// The name that its certificate has to bear, if not that of its address.
    pub name: Option<String>,
    /// How long a connection may take to stand.
    pub patience: Duration,
    /// Whether an address without TLS will do.
    pub plain: bool,
    /// Whether HTTP/2 is spoken if the server can. All requests share one connection then.
    pub http2: bool,
}

impl Https {
    /// A connector for such a server. The protocols of the TLS configuration are left to it.
    ///
    /// # Errors
    /// The name is none.
    pub fn connector(self, tls: ClientConfig) -> Result<HttpsConnector, InvalidDnsNameError> {
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(self.patience));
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
