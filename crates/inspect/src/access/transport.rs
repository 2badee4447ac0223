//! Builds the HTTP client. It does not retry, because a failure is what `why` reports.

use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::Uri;
use hyper_rustls::{FixedServerNameResolver, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::{SocksV5, Tunnel};
use hyper_util::rt::{TokioExecutor, TokioIo};
use kube::client::{Body, ConfigExt as _};
use tokio::net::TcpStream;
use tower::{BoxError, ServiceBuilder, ServiceExt as _};

use super::proxy::Proxy;
use super::{connect_error, tls};

/// A client for `config` that connects through `proxy`, if there is one.
pub(super) fn client(config: &kube::Config, proxy: Option<Proxy>) -> anyhow::Result<kube::Client> {
    let connector = tower::service_fn(move |server| connect(server, proxy.clone()));
    let mut https = HttpsConnectorBuilder::new().with_tls_config(tls::client_config(config)?).https_or_http();
    if let Some(name) = config.tls_server_name.clone() {
        https =
            https.with_server_name_resolver(FixedServerNameResolver::new(name.try_into().context("tls-server-name")?));
    }
    let connector = https.enable_http1().wrap_connector(connector);
    let service = ServiceBuilder::new()
        .layer(config.base_uri_layer())
        .option_layer(config.auth_layer()?)
        .layer(config.extra_headers_layer()?)
        .map_err(BoxError::from)
        .service(Client::builder(TokioExecutor::new()).build::<_, Body>(connector));
    Ok(kube::Client::new(service, &config.default_namespace))
}

async fn connect(server: Uri, proxy: Option<Proxy>) -> Result<TokioIo<TcpStream>, BoxError> {
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    let Some(Proxy { url, is_socks, credentials }) = proxy else { return Ok(tcp.oneshot(server).await?) };
    let result = if is_socks {
        let mut socks = SocksV5::new(url.clone(), tcp);
        if let Some((user, password)) = credentials {
            socks = socks.with_auth(user, password);
        }
        socks.oneshot(server).await.map_err(|error| connect_error::error_chain(&error))
    } else {
        let mut tunnel = Tunnel::new(url.clone(), tcp);
        if let Some((user, password)) = credentials {
            tunnel = tunnel.with_auth(format!("Basic {}", STANDARD.encode(format!("{user}:{password}"))).parse()?);
        }
        tunnel.oneshot(server).await.map_err(|error| connect_error::error_chain(&error))
    };
    result.map_err(|error| format!("proxy {}: {error}", url.host().unwrap_or_default()).into())
}
