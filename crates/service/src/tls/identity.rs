//! A certificate and its key.

use std::path::Path;
use std::sync::Arc;

use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use super::leaf::Leaf;
use super::reload::{Reloading, inline_data_placeholder, read};
use super::{Peer, provider};
use crate::Error;

/// A certificate chain and its key, reloaded when their files change. Clones share it.
#[derive(Clone)]
pub struct Identity {
    key: Arc<Reloading<CertifiedKey>>,
}

impl Identity {
    /// Loads PEM files.
    ///
    /// # Errors
    /// The files cannot be read, or the key does not match the certificate.
    pub fn from_files(cert: impl AsRef<Path>, key: impl AsRef<Path>) -> Result<Self, Error> {
        let (cert, key) = (cert.as_ref().to_owned(), key.as_ref().to_owned());
        let files = vec![cert.clone(), key.clone()];
        let key = Reloading::new(files, move || certified_key(&cert, &read(&cert)?, &key, &read(&key)?))?;
        Ok(Self { key })
    }

    /// Parses PEM data, as found in a kubeconfig.
    ///
    /// # Errors
    /// The data is malformed, or the key does not match the certificate.
    pub fn from_pem(cert: &[u8], key: &[u8]) -> Result<Self, Error> {
        let (cert, key) = (cert.to_vec(), key.to_vec());
        let key = Reloading::new(Vec::new(), move || {
            certified_key(&inline_data_placeholder(), &cert, &inline_data_placeholder(), &key)
        })?;
        Ok(Self { key })
    }

    /// Generates a self-signed certificate, which is good for encryption only.
    ///
    /// # Errors
    /// A name is not valid in a certificate.
    pub fn self_signed(names: &[&str]) -> Result<Self, Error> {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let generated = rcgen::generate_simple_self_signed(names)
            .map_err(|error| Error::Certificate(format!("failed to generate a self-signed certificate: {error}")))?;
        Self::from_pem(generated.cert.pem().as_bytes(), generated.signing_key.serialize_pem().as_bytes())
    }

    /// The certificate's subject.
    ///
    /// # Errors
    /// The certificate cannot be parsed.
    pub fn subject(&self) -> Result<Peer, Error> {
        let key = self.key.get();
        let cert = key.cert.first().ok_or_else(|| Error::Certificate("the chain is empty".to_owned()))?;
        Peer::from_certificate(cert)
    }

    pub(super) fn server_resolver(&self) -> Arc<dyn ResolvesServerCert> {
        Arc::new(Resolver(Arc::clone(&self.key)))
    }

    /// Presents this identity to servers, in a configuration that [`super::client_config`] cannot build.
    #[must_use]
    pub fn client_resolver(&self) -> Arc<dyn ResolvesClientCert> {
        Arc::new(Resolver(Arc::clone(&self.key)))
    }
}

fn certified_key(cert_path: &Path, cert: &[u8], key_path: &Path, key: &[u8]) -> Result<CertifiedKey, Error> {
    let invalid = |path: &Path, reason: String| Error::Content { path: path.to_owned(), reason };
    let chain: Vec<CertificateDer<'static>> = CertificateDer::pem_slice_iter(cert)
        .collect::<Result<_, _>>()
        .map_err(|error| invalid(cert_path, format!("no PEM certificate: {error}")))?;
    if chain.is_empty() {
        return Err(invalid(cert_path, "holds no PEM certificate".to_owned()));
    }
    let key = PrivateKeyDer::from_pem_slice(key)
        .map_err(|error| invalid(key_path, format!("no PEM private key: {error}")))?;

    // rustls checks that the key belongs to the certificate, but cannot read every certificate that Go can.
    let leaf = Leaf::parse(&chain[0]).map_err(|error| invalid(cert_path, format!("invalid certificate: {error}")))?;
    match CertifiedKey::from_der(vec![leaf.copy], key, &provider()) {
        Ok(checked) => Ok(CertifiedKey::new(chain, checked.key)),
        Err(rustls::Error::InconsistentKeys(_)) => {
            Err(invalid(key_path, "the key does not match the certificate".to_owned()))
        }
        Err(error) => Err(invalid(key_path, error.to_string())),
    }
}

struct Resolver(Arc<Reloading<CertifiedKey>>);

impl ResolvesServerCert for Resolver {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.0.get())
    }
}

impl ResolvesClientCert for Resolver {
    fn resolve(&self, _hints: &[&[u8]], _schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.0.get())
    }

    fn has_certs(&self) -> bool {
        true
    }
}

impl std::fmt::Debug for Identity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Identity")
    }
}

impl std::fmt::Debug for Resolver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Resolver")
    }
}
