//! The CAs that a server or a client trusts.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;

use super::reload::{Reloading, inline_data_placeholder, read};
use super::verify::{ClientTrustPolicy, ServerTrustPolicy, client_verifier, server_verifier};
use super::{Peer, TrustedCas};
use crate::Error;

/// A CA bundle that is reloaded when its file changes. Clones share it.
#[derive(Clone)]
pub struct CaBundle {
    bundle: Arc<Reloading<Bundle>>,
}

/// The values derived from a bundle.
struct Bundle {
    trusted: TrustedCas,
    pem: Vec<u8>,
}

impl CaBundle {
    /// Loads a PEM file.
    ///
    /// # Errors
    /// The file cannot be read or holds no certificate.
    pub fn from_file(path: impl AsRef<Path>) -> Result<Self, Error> {
        let path: PathBuf = path.as_ref().to_owned();
        let bundle = Reloading::new(vec![path.clone()], move || Bundle::new(&path, read(&path)?))?;
        Ok(Self { bundle })
    }

    /// Parses PEM data.
    ///
    /// # Errors
    /// The data holds no certificate.
    pub fn from_pem(pem: &[u8]) -> Result<Self, Error> {
        let pem = pem.to_vec();
        let bundle = Reloading::new(Vec::new(), move || Bundle::new(&inline_data_placeholder(), pem.clone()))?;
        Ok(Self { bundle })
    }

    /// The current bundle.
    #[must_use]
    pub fn pem(&self) -> Vec<u8> {
        self.bundle.get().pem.clone()
    }

    /// Verifies a client certificate (the first of `chain`; the others are intermediates), and returns its identity.
    ///
    /// # Errors
    /// The certificate is not signed by one of the CAs, not currently valid, or not for client authentication.
    pub fn verify_client(&self, chain: &[CertificateDer<'_>]) -> Result<Peer, Error> {
        let (cert, intermediates) =
            chain.split_first().ok_or_else(|| Error::Certificate("the client presented no certificate".to_owned()))?;
        self.bundle
            .get()
            .trusted
            .verify_client(cert, intermediates, UnixTime::now())
            .map_err(|error| Error::Certificate(error.to_string()))?;
        Peer::from_certificate(cert)
    }

    pub(super) fn client_verifier(&self, mandatory: bool) -> Arc<dyn ClientCertVerifier> {
        client_verifier(CaClientPolicy { bundle: Arc::clone(&self.bundle), mandatory })
    }

    pub(super) fn server_verifier(&self) -> Arc<dyn ServerCertVerifier> {
        server_verifier(Arc::clone(&self.bundle))
    }
}

impl Bundle {
    fn new(path: &Path, pem: Vec<u8>) -> Result<Self, Error> {
        let invalid = |reason: String| Error::Content { path: path.to_owned(), reason };
        let mut certificates = Vec::new();
        for cert in CertificateDer::pem_slice_iter(&pem) {
            let cert = cert.map_err(|error| invalid(format!("no PEM certificate: {error}")))?;
            webpki::anchor_from_trusted_cert(&cert)
                .map_err(|error| invalid(format!("invalid certificate: {error}")))?;
            certificates.push(cert);
        }

        let trusted = TrustedCas::new(certificates);
        if trusted.is_empty() {
            return Err(invalid("holds no PEM certificate".to_owned()));
        }
        Ok(Self { trusted, pem })
    }
}

impl std::fmt::Debug for CaBundle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("CaBundle")
    }
}

/// Verifies clients against the bundle that is current at the handshake.
struct CaClientPolicy {
    bundle: Arc<Reloading<Bundle>>,
    mandatory: bool,
}

impl ClientTrustPolicy for CaClientPolicy {
    fn is_mandatory(&self) -> bool {
        self.mandatory
    }

    fn verify(
        &self,
        cert: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), rustls::Error> {
        self.bundle.get().trusted.verify_client(cert, intermediates, now).map(drop)
    }
}

/// Verifies servers against the bundle that is current at the handshake.
impl ServerTrustPolicy for Arc<Reloading<Bundle>> {
    fn judge(
        &self,
        cert: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<(), rustls::Error> {
        self.get().trusted.judge(cert, intermediates, name, now)
    }
}

/// Trusts any peer.
struct TrustAll;

/// Accepts every client, with any certificate or none.
#[must_use]
pub fn accept_any_client() -> Arc<dyn ClientCertVerifier> {
    client_verifier(TrustAll)
}

/// Accepts every server, as needed for `insecure-skip-tls-verify` and probes.
#[must_use]
pub fn accept_any_server() -> Arc<dyn ServerCertVerifier> {
    server_verifier(TrustAll)
}

impl ClientTrustPolicy for TrustAll {
    fn is_mandatory(&self) -> bool {
        false
    }

    fn verify(
        &self,
        _cert: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<(), rustls::Error> {
        Ok(())
    }
}

impl ServerTrustPolicy for TrustAll {
    fn judge(
        &self,
        _cert: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _now: UnixTime,
    ) -> Result<(), rustls::Error> {
        Ok(())
    }
}
