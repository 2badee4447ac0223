//! Verifies certificate chains. It accepts what Go accepts, except for RSA keys below 2048 bits.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use rustls::CertificateError;
use rustls::client::danger::ServerCertVerifier;
use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName, SignatureVerificationAlgorithm, TrustAnchor, UnixTime};
use rustls::server::ParsedCertificate;
use webpki::{EndEntityCert, ExtendedKeyUsageValidator, KeyPurposeIdIter, KeyUsage, VerifiedPath};
use x509_parser::parse_x509_certificate;
use x509_parser::time::ASN1Time;

use super::leaf::Leaf;
use super::{ServerTrustPolicy, provider, refusal, server_verifier};

const ANY_EXTENDED_KEY_USAGE: &[usize] = &[2, 5, 29, 37, 0];

/// Trusts the certificates in `bundle`, and those that they have signed. A server's certificate is often its own CA.
#[must_use]
pub fn bundle_verifier(bundle: Vec<CertificateDer<'static>>) -> Arc<dyn ServerCertVerifier> {
    server_verifier(TrustedCas::new(bundle))
}

/// A fixed set of trusted certificates.
pub struct TrustedCas {
    cas: Vec<Ca>,
    /// The same certificates in the same order, as webpki takes them.
    anchors: Vec<TrustAnchor<'static>>,
}

struct Ca {
    certificate: CertificateDer<'static>,
    validity: RangeInclusive<UnixTime>,
}

/// What a peer's certificate must be meant for.
#[derive(Clone, Copy)]
enum Usage {
    Server,
    Client,
}

// === impl TrustedCas ===

impl TrustedCas {
    /// Trusts these certificates. Like Go, it skips those that it cannot parse.
    #[must_use]
    pub fn new(certificates: impl IntoIterator<Item = CertificateDer<'static>>) -> Self {
        let mut trusted = Self { cas: Vec::new(), anchors: Vec::new() };
        for certificate in certificates {
            let Ok(anchor) = webpki::anchor_from_trusted_cert(&certificate) else { continue };
            let Some(validity) = validity(&certificate) else { continue };

            trusted.anchors.push(anchor.to_owned());
            trusted.cas.push(Ca { certificate, validity });
        }
        trusted
    }

    /// Whether no certificate is trusted.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.cas.is_empty()
    }

    /// Verifies a client's certificate. Returns when the first certificate between it and the CA expires.
    ///
    /// # Errors
    /// The chain does not lead to a trusted CA, is not valid at `now`, or is not meant for clients.
    pub fn verify_client(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<UnixTime, rustls::Error> {
        Ok(self.verify(certificate, intermediates, Usage::Client, now)?)
    }

    /// Verifies a chain, and returns when it expires.
    fn verify(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        usage: Usage,
        now: UnixTime,
    ) -> Result<UnixTime, CertificateError> {
        if let Some(refusal) = refusal::short_key(certificate) {
            return Err(refusal);
        }

        // A trusted certificate needs no issuer.
        if let Some(ca) = self.cas.iter().find(|ca| ca.certificate == *certificate) {
            ca.check_validity(now).map_err(refusal::from_webpki)?;
            usage.check(certificate)?;
            return Ok(*ca.validity.end());
        }

        let leaf = Leaf::parse(certificate)?;
        self.find_path(&leaf, intermediates, usage, now).map_err(|error| {
            let presented = std::iter::once(certificate).chain(intermediates).map(|certificate| &certificate[..]);
            let trusted = self.cas.iter().map(|ca| &ca.certificate[..]);
            refusal::weak_signature(&error, presented, trusted).unwrap_or_else(|| refusal::from_webpki(error))
        })
    }

    /// Finds a valid path from a certificate to a CA, and returns when it expires.
    fn find_path(
        &self,
        leaf: &Leaf<'_>,
        intermediates: &[CertificateDer<'_>],
        usage: Usage,
        now: UnixTime,
    ) -> Result<UnixTime, webpki::Error> {
        let end_entity = EndEntityCert::try_from(&leaf.copy)?;

        let supported = provider().signature_verification_algorithms.all;
        let adapted: Vec<_> = supported.iter().map(|algorithm| leaf.adapt(*algorithm)).collect();
        let algorithms: Vec<&dyn SignatureVerificationAlgorithm> = adapted.iter().map(|adapted| adapted as _).collect();

        // webpki does not check whether the CA itself has expired.
        let check_ca = |path: &VerifiedPath<'_>| self.ca_of(path)?.check_validity(now);
        let path = end_entity.verify_for_usage(
            &algorithms,
            &self.anchors,
            intermediates,
            now,
            usage,
            None,
            Some(&check_ca),
        )?;

        let mut expiry = *self.ca_of(&path)?.validity.end();
        for link in path.intermediate_certificates().map(|link| link.der()).chain([end_entity.der()]) {
            expiry = expiry.min(*validity(&link).ok_or(webpki::Error::BadDer)?.end());
        }
        Ok(expiry)
    }

    /// The CA at the end of a path. A renewed CA has an anchor equal to its predecessor's, so the address decides.
    fn ca_of(&self, path: &VerifiedPath<'_>) -> Result<&Ca, webpki::Error> {
        let position = self.anchors.iter().position(|anchor| std::ptr::addr_eq(anchor, path.anchor()));
        position.map(|position| &self.cas[position]).ok_or(webpki::Error::UnknownIssuer)
    }
}

impl ServerTrustPolicy for TrustedCas {
    fn judge(
        &self,
        cert: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<(), rustls::Error> {
        self.verify(cert, intermediates, Usage::Server, now)?;

        let leaf = Leaf::parse(cert)?;
        verify_server_name(&ParsedCertificate::try_from(&leaf.copy)?, name)
            .map_err(|error| refusal::legacy_common_name(cert, name).map_or(error, Into::into))
    }
}

// === impl Ca ===

impl Ca {
    fn check_validity(&self, time: UnixTime) -> Result<(), webpki::Error> {
        if time < *self.validity.start() {
            return Err(webpki::Error::CertNotValidYet { time, not_before: *self.validity.start() });
        }
        if time > *self.validity.end() {
            return Err(webpki::Error::CertExpired { time, not_after: *self.validity.end() });
        }
        Ok(())
    }
}

fn validity(certificate: &[u8]) -> Option<RangeInclusive<UnixTime>> {
    let (_, parsed) = parse_x509_certificate(certificate).ok()?;
    Some(unix_time(parsed.validity().not_before)..=unix_time(parsed.validity().not_after))
}

/// Converts a time. One before 1970 becomes the start of that year, which is as much in the past.
fn unix_time(time: ASN1Time) -> UnixTime {
    UnixTime::since_unix_epoch(Duration::from_secs(time.timestamp().max(0).unsigned_abs()))
}

// === impl Usage ===

impl Usage {
    /// Checks the extended key usage of a certificate that has no path for webpki to check.
    fn check(self, certificate: &CertificateDer<'_>) -> Result<(), CertificateError> {
        let (_, parsed) = parse_x509_certificate(certificate).map_err(|_| CertificateError::BadEncoding)?;
        let Some(allowed) = parsed.extended_key_usage().map_err(|_| CertificateError::BadEncoding)? else {
            return Ok(());
        };

        let is_named = match self {
            Self::Server => allowed.value.server_auth,
            Self::Client => allowed.value.client_auth,
        };
        if is_named || allowed.value.any { Ok(()) } else { Err(refusal::incompatible_usage()) }
    }
}

impl ExtendedKeyUsageValidator for Usage {
    fn validate(&self, allowed: KeyPurposeIdIter<'_, '_>) -> Result<(), webpki::Error> {
        let required = match self {
            Self::Server => KeyUsage::server_auth(),
            Self::Client => KeyUsage::client_auth(),
        };

        match required.validate(allowed) {
            Err(webpki::Error::RequiredEkuNotFoundContext(found))
                if found.present.iter().any(|usage| usage == ANY_EXTENDED_KEY_USAGE) =>
            {
                Ok(())
            }
            result => result,
        }
    }
}
