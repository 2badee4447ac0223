//! The TLS configuration. It accepts the certificates that kubectl accepts, which kube-rs' own does not.

use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use kube::client::ConfigExt as _;
use kube::config::AuthInfo;
use rustls::ClientConfig;
use trireme_service::tls::{Identity, bundle_verifier};

pub(super) fn client_config(config: &kube::Config) -> anyhow::Result<ClientConfig> {
    let mut anonymous = config.clone();
    anonymous.auth_info = AuthInfo::default();
    let mut tls = anonymous.rustls_client_config()?;

    if let Some(roots) = config.root_cert.clone()
        && !config.accept_invalid_certs
    {
        tls.dangerous().set_certificate_verifier(bundle_verifier(roots.into_iter().map(Into::into).collect()));
    }
    if let Some(identity) = identity(&config.auth_info).context("the client certificate")? {
        tls.client_auth_cert_resolver = identity.client_resolver();
    }
    Ok(tls)
}

fn identity(user: &AuthInfo) -> anyhow::Result<Option<Identity>> {
    // Its secrets are readable only in this form.
    let fields = serde_json::to_value(user)?;
    let data = |key: &str| fields[key].as_str().map(|data| STANDARD.decode(data)).transpose();
    let Some((chain, key)) = data("client-certificate-data")?.zip(data("client-key-data")?) else { return Ok(None) };
    Ok(Some(Identity::from_pem(&chain, &key)?))
}
