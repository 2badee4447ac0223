//! Validates the spec of a PodCertificateRequest.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use trireme_machinery::field::{self, Error, ErrorList};
use trireme_machinery::names;
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::error::X509Error;
use x509_parser::prelude::FromDer as _;
use x509_parser::public_key::PublicKey;
use x509_parser::x509::SubjectPublicKeyInfo;

use crate::check::JsonField;
use crate::signers;

const MAX_UID_LEN: usize = 128;
const MAX_REQUEST_BYTES: usize = 10 * 1024;
/// An hour, in seconds.
const MIN_LIFETIME_SECONDS: i64 = 3600;

pub(super) fn validate(spec: &JsonField<'_>, errors: &mut ErrorList) {
    signers::validate_name(&spec.get("signerName"), errors);
    signers::validate_annotations(&spec.get("unverifiedUserAnnotations"), errors);
    for prefix in ["pod", "serviceAccount", "node"] {
        spec.validate_name(&format!("{prefix}Name"), names::is_dns1123_subdomain, errors);
        let uid = spec.get(&format!("{prefix}UID"));
        if uid.text().is_empty() {
            errors.push(field::invalid(&uid.path, "", "must not be empty"));
        }
        if uid.text().len() > MAX_UID_LEN {
            errors.push(field::too_long(&uid.path, MAX_UID_LEN));
        }
    }
    let Some(seconds) = spec.opt_int("maxExpirationSeconds") else {
        errors.push(field::required(&spec.path.child("maxExpirationSeconds"), "must be set"));
        return;
    };
    let max = signers::max_lifetime(spec.str("signerName"));
    if !(MIN_LIFETIME_SECONDS..=max).contains(&seconds) {
        spec.invalid("maxExpirationSeconds", format!("must be in the range [{MIN_LIFETIME_SECONDS}, {max}]"), errors);
    }
    if spec.is_empty("stubPKCS10Request") {
        // The other pair of fields belongs to earlier API versions.
        let detail = "exactly one of (stubPKCS10Request) or (pkixPublicKey, proofOfPossession) must be set";
        errors.push(field::invalid(&spec.path, "", detail).without_value());
        return;
    }
    errors.extend(validate_request(&spec.get("stubPKCS10Request")));
}

/// The PKCS#10 request, decoded from base64.
pub(super) fn decode_base64(request: &JsonField<'_>) -> Vec<u8> {
    STANDARD.decode(request.text()).unwrap_or_default()
}

/// Validates the request that carries the key. Its other contents are left to the signer.
fn validate_request(node: &JsonField<'_>) -> Option<Error> {
    let der = decode_base64(node);
    if der.len() > MAX_REQUEST_BYTES {
        return Some(field::too_long(&node.path, MAX_REQUEST_BYTES));
    }
    let invalid = |detail: &str| Some(field::invalid(&node.path, "", detail).without_value());
    let Ok(([], request)) = X509CertificationRequest::from_der(&der) else {
        return invalid("must be a valid PKCS#10 CSR");
    };
    match KeySupport::classify(&request.certification_request_info.subject_pki) {
        KeySupport::Supported => {}
        KeySupport::UnsupportedSize(bits) => {
            let detail = "RSA keys must have modulus size 3072 or 4096";
            return Some(field::invalid(&node.path, &format!("{bits}-bit modulus"), detail));
        }
        KeySupport::UnsupportedCurve(name) => {
            let detail = "elliptic public keys must use curve P256, P384, or P521";
            return Some(field::invalid(&node.path, &format!("curve {name}"), detail));
        }
        KeySupport::Unknown => return invalid("unknown public key type; supported types are Ed25519, ECDSA, and RSA"),
    }
    match request.verify_signature() {
        // The crypto library does not support P-521. The signer will verify it.
        Ok(()) | Err(X509Error::SignatureUnsupportedAlgorithm) => None,
        Err(_) => invalid("invalid signature"),
    }
}

enum KeySupport {
    Supported,
    /// An RSA key of an unsupported size.
    UnsupportedSize(usize),
    /// A key on an unsupported curve.
    UnsupportedCurve(&'static str),
    Unknown,
}

impl KeySupport {
    fn classify(info: &SubjectPublicKeyInfo<'_>) -> Self {
        match info.algorithm.algorithm.to_id_string().as_str() {
            "1.3.101.112" => Self::Supported,
            "1.2.840.113549.1.1.1" => match info.parsed() {
                Ok(PublicKey::RSA(key)) if matches!(key.key_size(), 3072 | 4096) => Self::Supported,
                Ok(key) => Self::UnsupportedSize(key.key_size()),
                Err(_) => Self::Unknown,
            },
            "1.2.840.10045.2.1" => {
                let curve = info.algorithm.parameters.as_ref().and_then(|any| any.as_oid().ok());
                match curve.map(|curve| curve.to_id_string()).as_deref() {
                    Some("1.2.840.10045.3.1.7" | "1.3.132.0.34" | "1.3.132.0.35") => Self::Supported,
                    Some("1.3.132.0.33") => Self::UnsupportedCurve("P-224"),
                    _ => Self::Unknown,
                }
            }
            _ => Self::Unknown,
        }
    }
}
