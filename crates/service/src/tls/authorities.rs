//! The CAs that a server or a client trusts.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::RootCertStore;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;

use super::reload::{Reloading, inline, read};
use super::verify::{ClientTrustPolicy, ServerJudge, client_verifier, server_verifier};
use super::{Peer, provider};
use crate::Error;

/// A CA bundle that is reloaded when its file changes. Clones share it.
#[derive(Clone)]
pub struct Authorities {
    bundle: Arc<Reloading<Bundle>>,
}

/// The values derived from a bundle.
struct Bundle {
    clients: Arc<dyn ClientCertVerifier>,
    servers: Arc<WebPkiServerVerifier>,
    pem: Vec<u8>,
}

impl Authorities {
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
        let bundle = Reloading::new(Vec::new(), move || Bundle::new(&inline(), pem.clone()))?;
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
            chain.split_first().ok_or_else(|| Error::Certificate("the client presented none".to_owned()))?;
        self.bundle
            .get()
            .clients
            .verify_client_cert(cert, intermediates, UnixTime::now())
            .map_err(|error| Error::Certificate(error.to_string()))?;
        Peer::from_certificate(cert)
    }

    pub(super) fn client_verifier(&self, mandatory: bool) -> Arc<dyn ClientCertVerifier> {
        client_verifier(Clients { bundle: Arc::clone(&self.bundle), mandatory })
    }

    pub(super) fn server_verifier(&self) -> Arc<dyn ServerCertVerifier> {
        server_verifier(Arc::clone(&self.bundle))
    }
}

impl Bundle {
    fn new(path: &Path, pem: Vec<u8>) -> Result<Self, Error> {
        let bad = |reason: String| Error::Content { path: path.to_owned(), reason };
        let mut roots = RootCertStore::empty();
        for cert in CertificateDer::pem_slice_iter(&pem) {
            let cert = cert.map_err(|error| bad(format!("no PEM certificate: {error}")))?;
            roots.add(cert).map_err(|error| bad(error.to_string()))?;
        }
        if roots.is_empty() {
            return Err(bad("holds no PEM certificate".to_owned()));
        }
        let roots = Arc::new(roots);
        let clients = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), provider())
            .build()
            .map_err(|error| bad(error.to_string()))?;
        let servers = WebPkiServerVerifier::builder_with_provider(roots, provider())
            .build()
            .map_err(|error| bad(error.to_string()))?;
        Ok(Self { clients, servers, pem })
    }
}

impl std::fmt::Debug for Authorities {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Authorities")
    }
}

/// Verifies clients against the bundle that is current at the handshake.
struct Clients {
    bundle: Arc<Reloading<Bundle>>,
    mandatory: bool,
}

impl ClientTrustPolicy for Clients {
    fn is_mandatory(&self) -> bool {
        self.mandatory
    }

    fn judge(
        &self,
        cert: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), rustls::Error> {
        self.bundle.get().clients.verify_client_cert(cert, intermediates, now).map(|_| ())
    }
}

/// Verifies servers against the bundle that is current at the handshake.
impl ServerJudge for Arc<Reloading<Bundle>> {
    fn judge(
        &self,
        cert: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<(), rustls::Error> {
        self.get().servers.verify_server_cert(cert, intermediates, name, &[], now).map(|_| ())
    }
}

/// Trusts any peer.
struct Any;

/// Accepts every client, with any certificate or none.
#[must_use]
pub fn any_client() -> Arc<dyn ClientCertVerifier> {
    client_verifier(Any)
}

/// Accepts every server, as needed for `insecure-skip-tls-verify` and probes.
#[must_use]
pub fn any_server() -> Arc<dyn ServerCertVerifier> {
    server_verifier(Any)
}

impl ClientTrustPolicy for Any {
    fn is_mandatory(&self) -> bool {
        false
    }

    fn judge(
        &self,
        _cert: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<(), rustls::Error> {
        Ok(())
    }
}

impl ServerJudge for Any {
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
