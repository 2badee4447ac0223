//! Verifies servers as Go does, which also trusts the certificates of the bundle themselves.

use std::sync::Arc;

use rustls::client::danger::ServerCertVerifier;
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, RootCertStore};
use x509_parser::time::ASN1Time;

use super::{ServerTrustPolicy, provider, server_verifier};

/// Trusts the certificates in `bundle`, and those that they have signed. A server's certificate is often its own CA.
#[must_use]
pub fn bundle_verifier(bundle: Vec<CertificateDer<'static>>) -> Arc<dyn ServerCertVerifier> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(bundle.iter().cloned());
    // An empty bundle has no verifier.
    let chain_verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider()).build().ok();
    server_verifier(BundleVerifier { pinned: bundle, chain_verifier })
}

struct BundleVerifier {
    pinned: Vec<CertificateDer<'static>>,
    chain_verifier: Option<Arc<WebPkiServerVerifier>>,
}

impl ServerTrustPolicy for BundleVerifier {
    fn judge(
        &self,
        cert: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<(), rustls::Error> {
        if !self.pinned.iter().any(|pinned_cert| pinned_cert == cert) {
            let chain_verifier = self.chain_verifier.as_ref().ok_or(CertificateError::UnknownIssuer)?;
            return chain_verifier.verify_server_cert(cert, intermediates, name, &[], now).map(|_| ());
        }
        verify_server_name(&ParsedCertificate::try_from(cert)?, name)?;
        let (_, parsed) = x509_parser::parse_x509_certificate(cert).map_err(|_| CertificateError::BadEncoding)?;
        let now = i64::try_from(now.as_secs()).ok().and_then(|now| ASN1Time::from_timestamp(now).ok());
        if now.is_some_and(|now| parsed.validity().is_valid_at(now)) {
            Ok(())
        } else {
            Err(CertificateError::Expired.into())
        }
    }
}
