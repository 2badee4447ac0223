//! The TLS configuration of the REST transport, and reconnection after a client certificate is renewed.

use std::sync::Arc;

use rustls::ClientConfig;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use trireme_service::tls::{Identity, Reloading, accept_any_server, bundle_verifier, client_config_with};

use crate::config::{Config, read};
use crate::error::Error;

fn config_error(subject: &str, error: impl std::fmt::Display) -> Error {
    Error::Config(format!("{subject}: {error}"))
}

fn parse_certificates(subject: &str, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, Error> {
    let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    let certificates = certificates.map_err(|e| config_error(subject, e))?;
    if certificates.is_empty() {
        Err(Error::Config(format!("{subject}: no certificate found")))
    } else {
        Ok(certificates)
    }
}

/// Builds the TLS configuration.
pub(crate) fn client_config(config: &Config) -> Result<ClientConfig, Error> {
    let verifier = match &config.certificate_authority {
        _ if config.insecure_skip_tls_verify => accept_any_server(),
        Some(pem) => bundle_verifier(parse_certificates("certificate authority", pem)?),
        None => bundle_verifier(Vec::new()),
    };

    let identity = config.identity.as_ref().map(|(chain, key)| Identity::from_pem(chain, key));
    let identity = identity.transpose().map_err(|e| config_error("client certificate", e))?;

    let tls = client_config_with(verifier, identity.as_ref(), &[]).map_err(|e| config_error("TLS", e))?;
    Ok(Arc::unwrap_or_clone(tls))
}

/// A connection pool that `connect` replaces whenever the files of the client certificate change.
///
/// The API server checks a connection's certificate for every request, so a connection is useless once that has
/// expired. Requests and watches in progress finish on the previous pool.
pub(crate) fn reconnecting<T>(
    config: &Config,
    connect: impl Fn(&Config) -> Result<T, Error> + Send + Sync + 'static,
) -> Result<Arc<Reloading<T>>, Error> {
    let config = config.clone();
    let files = config.identity_files.clone().filter(|_| config.identity.is_some());
    let watched = files.iter().flat_map(|(certificate, key)| [certificate.clone(), key.clone()]).collect();
    let connect_current = move || match &files {
        Some((certificate, key)) => {
            connect(&Config { identity: Some((read(certificate)?, read(key)?)), ..config.clone() })
        }
        None => connect(&config),
    };
    Reloading::new(watched, move || {
        connect_current().map_err(|error| trireme_service::Error::Certificate(error.to_string()))
    })
    .map_err(|error| match error {
        trireme_service::Error::Certificate(reason) => Error::Config(reason),
        other => Error::Config(other.to_string()),
    })
}
