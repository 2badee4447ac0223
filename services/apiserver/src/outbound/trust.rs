//! The CAs trusted for webhooks and extension API servers.

use std::sync::Arc;

use rustls::client::danger::ServerCertVerifier;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;
use trireme_service::tls::{TrustedCas, server_verifier};

/// Returns a verifier that trusts these CAs (PEM), or the system's if none are given.
pub(crate) fn verifier(ca_pem: &[u8]) -> Result<Arc<dyn ServerCertVerifier>, String> {
    let bundle: Vec<CertificateDer<'static>> = if ca_pem.is_empty() {
        rustls_native_certs::load_native_certs().certs
    } else {
        CertificateDer::pem_slice_iter(ca_pem).filter_map(Result::ok).collect()
    };

    let trusted = TrustedCas::new(bundle);
    if !ca_pem.is_empty() && trusted.is_empty() {
        return Err("unable to load root certificates: unable to parse bytes as PEM block".to_owned());
    }
    Ok(server_verifier(trusted))
}

#[cfg(test)]
mod tests {
    use rustls_pki_types::{ServerName, UnixTime};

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
