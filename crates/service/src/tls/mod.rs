//! TLS for servers and clients, with certificates and CAs that are reloaded when their files change.

mod ca_bundle;
mod connection;
mod https;
mod identity;
mod leaf;
mod peer;
mod provider;
mod refusal;
mod reload;
mod trusted_cas;
mod verify;

use std::sync::Arc;

use rustls::client::danger::ServerCertVerifier;
use rustls::{ClientConfig, ServerConfig};

pub use ca_bundle::{CaBundle, accept_any_client, accept_any_server};
pub use connection::{ConnectInfo, Connection, Incoming, channel, incoming};
pub use https::{Https, HttpsConnector};
pub use identity::Identity;
pub use peer::{Peer, decode_string};
pub use provider::{provider, ring_provider};
pub use reload::Reloading;
pub use rustls::pki_types::CertificateDer;
pub use trusted_cas::{TrustedCas, bundle_verifier};
pub use verify::{ServerTrustPolicy, server_verifier};

use crate::Error;

/// The ALPN protocols for gRPC.
pub const ALPN_H2: &[&str] = &["h2"];
/// The ALPN protocols for HTTPS.
pub const ALPN_HTTP: &[&str] = &["h2", "http/1.1"];

/// A server's policy for client certificates.
#[derive(Clone, Debug)]
pub enum ClientAuth {
    /// No certificate is requested.
    None,
    /// A certificate is requested but not verified. The handler verifies it, so that it can respond with a proper 401.
    Request,
    /// A certificate is optional, but must be signed by these CAs.
    Optional(CaBundle),
    /// A certificate signed by these CAs is required.
    Required(CaBundle),
}

/// Builds a server configuration.
///
/// # Errors
/// The identity or the CAs are unusable.
pub fn server_config(identity: &Identity, client_auth: &ClientAuth, alpn: &[&str]) -> Result<Arc<ServerConfig>, Error> {
    let builder = ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions()?;
    let mut config = match client_auth {
        ClientAuth::None => builder.with_no_client_auth(),
        ClientAuth::Request => builder.with_client_cert_verifier(accept_any_client()),
        ClientAuth::Optional(ca_bundle) => builder.with_client_cert_verifier(ca_bundle.client_verifier(false)),
        ClientAuth::Required(ca_bundle) => builder.with_client_cert_verifier(ca_bundle.client_verifier(true)),
    }
    .with_cert_resolver(identity.server_resolver());
    config.alpn_protocols = protocols(alpn);
    Ok(Arc::new(config))
}

/// Builds a client configuration that trusts `ca_bundle`, and presents `identity` on request.
///
/// # Errors
/// Either is unusable.
pub fn client_config(
    ca_bundle: &CaBundle,
    identity: Option<&Identity>,
    alpn: &[&str],
) -> Result<Arc<ClientConfig>, Error> {
    client_config_with(ca_bundle.server_verifier(), identity, alpn)
}

/// Builds a client configuration that trusts any server. Only for Kubernetes' `insecure-skip-tls-verify`.
///
/// # Errors
/// The identity is unusable.
pub fn insecure_client_config(identity: Option<&Identity>, alpn: &[&str]) -> Result<Arc<ClientConfig>, Error> {
    client_config_with(accept_any_server(), identity, alpn)
}

/// Builds a client configuration that verifies servers with `verifier`.
///
/// # Errors
/// The identity is unusable.
pub fn client_config_with(
    verifier: Arc<dyn ServerCertVerifier>,
    identity: Option<&Identity>,
    alpn: &[&str],
) -> Result<Arc<ClientConfig>, Error> {
    let builder = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(verifier);
    let mut config = match identity {
        Some(identity) => builder.with_client_cert_resolver(identity.client_resolver()),
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = protocols(alpn);
    Ok(Arc::new(config))
}

fn protocols(alpn: &[&str]) -> Vec<Vec<u8>> {
    alpn.iter().map(|name| name.as_bytes().to_vec()).collect()
}
