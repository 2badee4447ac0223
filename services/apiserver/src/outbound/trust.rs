//! The CAs trusted for webhooks and extension API servers.

use std::sync::Arc;

use rustls::client::danger::ServerCertVerifier;
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, RootCertStore};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use trireme_service::tls::{ServerTrustPolicy, provider, server_verifier};
use x509_parser::time::ASN1Time;

/// Returns a verifier that trusts these CAs (PEM), or the system's if none are given.
pub(crate) fn verifier(ca_pem: &[u8]) -> Result<Arc<dyn ServerCertVerifier>, String> {
    let bundle: Vec<CertificateDer<'static>> = if ca_pem.is_empty() {
        rustls_native_certs::load_native_certs().certs
    } else {
        CertificateDer::pem_slice_iter(ca_pem).filter_map(Result::ok).collect()
    };
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(bundle.iter().cloned());
    if !ca_pem.is_empty() && roots.is_empty() {
        return Err("unable to load root certificates: unable to parse bytes as PEM block".to_owned());
    }
    // A system without trusted CAs has no verifier.
    let chain_verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider()).build().ok();
    let pinned = if ca_pem.is_empty() { Vec::new() } else { bundle };
    Ok(server_verifier(BundleVerifier { pinned, chain_verifier }))
}

/// Trusts certificates signed by the CAs, and the certificates of a configured bundle themselves. A server's
/// certificate is often its own CA, and Go accepts it as both.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trusts_a_certificate_in_the_bundle() {
        let generate = || rcgen::generate_simple_self_signed(["api.a.svc".to_owned()]).unwrap().cert;
        let (trusted, other) = (generate(), generate());
        let bundle_verifier = verifier(trusted.pem().as_bytes()).unwrap();
        let is_trusted = |certificate: &rcgen::Certificate, name: &str| {
            let name = ServerName::try_from(name.to_owned()).unwrap();
            bundle_verifier.verify_server_cert(certificate.der(), &[], &name, &[], UnixTime::now()).is_ok()
        };
        assert!(is_trusted(&trusted, "api.a.svc"));
        assert!(!is_trusted(&trusted, "other.a.svc"));
        assert!(!is_trusted(&other, "api.a.svc"));
        assert!(verifier(b"no certificate").unwrap_err().contains("unable to parse bytes as PEM block"));
    }
}
