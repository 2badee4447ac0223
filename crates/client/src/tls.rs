//! TLS of the REST transport.

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};
use trireme_service::tls::{any_server, provider};

use crate::config::Config;
use crate::error::Error;

fn bad(what: &str, error: impl std::fmt::Display) -> Error {
    Error::Config(format!("{what}: {error}"))
}

fn certificates(what: &str, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, Error> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    let all = all.map_err(|e| bad(what, e))?;
    if all.is_empty() { Err(Error::Config(format!("{what}: no certificate in it"))) } else { Ok(all) }
}

/// Builds the TLS configuration.
pub(crate) fn client_config(config: &Config) -> Result<ClientConfig, Error> {
    let builder = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(|e| bad("TLS", e))?;
    let builder = if config.insecure_skip_tls_verify {
        builder.dangerous().with_custom_certificate_verifier(any_server())
    } else {
        let mut roots = RootCertStore::empty();
        if let Some(pem) = &config.certificate_authority {
            for certificate in certificates("certificate authority", pem)? {
                roots.add(certificate).map_err(|e| bad("certificate authority", e))?;
            }
        }
        builder.with_root_certificates(roots)
    };
    match &config.identity {
        None => Ok(builder.with_no_client_auth()),
        Some((chain, key)) => {
            let chain = certificates("client certificate", chain)?;
            let key = PrivateKeyDer::from_pem_slice(key).map_err(|e| bad("client key", e))?;
            builder.with_client_auth_cert(chain, key).map_err(|e| bad("client certificate", e))
        }
    }
}
