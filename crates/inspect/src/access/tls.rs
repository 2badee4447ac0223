//! The TLS configuration. It accepts two kinds of certificate that kubectl accepts and rustls does not: a server's that
//! is its own CA, and a client's of X.509 version 1, which `openssl x509 -req` writes.

use std::sync::Arc;

use anyhow::{Context as _, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use kube::client::ConfigExt as _;
use kube::config::AuthInfo;
use rustls::ClientConfig;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use trireme_service::tls::{bundle_verifier, provider};

pub(super) fn client_config(config: &kube::Config) -> anyhow::Result<ClientConfig> {
    let mut anonymous = config.clone();
    anonymous.auth_info = AuthInfo::default();
    let mut tls = anonymous.rustls_client_config()?;
    if let Some(roots) = config.root_cert.clone().filter(|_| !config.accept_invalid_certs) {
        tls.dangerous().set_certificate_verifier(bundle_verifier(roots.into_iter().map(Into::into).collect()));
    }
    if let Some(key) = certified_key(&config.auth_info).context("the client certificate")? {
        tls.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(key));
    }
    Ok(tls)
}

fn certified_key(user: &AuthInfo) -> anyhow::Result<Option<CertifiedKey>> {
    // Its secrets are readable only in this form.
    let fields = serde_json::to_value(user)?;
    let data = |key: &str| fields[key].as_str().map(|data| STANDARD.decode(data)).transpose();
    let Some((chain, key)) = data("client-certificate-data")?.zip(data("client-key-data")?) else { return Ok(None) };
    let chain = CertificateDer::pem_slice_iter(&chain).collect::<Result<Vec<_>, _>>()?;
    let leaf = x509_parser::parse_x509_certificate(chain.first().context("it is empty")?).ok();
    let (_, leaf) = leaf.context("it is malformed")?;
    let key = provider().key_provider.load_private_key(PrivateKeyDer::from_pem_slice(&key)?)?;
    ensure!(key.public_key().is_none_or(|own| *own == *leaf.public_key().raw), "it does not match the client key");
    Ok(Some(CertifiedKey::new(chain, key)))
}
