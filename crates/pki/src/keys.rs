//! Converts private keys to PKCS#8.
//!
//! kubeadm and older tools write PKCS#1 (`RSA PRIVATE KEY`) and SEC 1 (`EC PRIVATE KEY`), and openssl precedes the
//! latter with the curve's parameters. The signer takes only PKCS#8 (`PRIVATE KEY`), which wraps either.

use rcgen::KeyPair;
use rustls_pki_types::pem::{PemObject as _, SectionKind};
use yasna::Tag;
use yasna::models::ObjectIdentifier;

/// The key algorithms (RFC 3279, 2.3), and the default curve for a key that names none.
const RSA: &[u64] = &[1, 2, 840, 113_549, 1, 1, 1];
const EC: &[u64] = &[1, 2, 840, 10045, 2, 1];
const P256: &[u64] = &[1, 2, 840, 10045, 3, 1, 7];

/// The private key in a section of a PEM file, as PKCS#8; none if the section holds something else.
#[must_use]
pub fn private_key(kind: SectionKind, der: &[u8]) -> Option<Vec<u8>> {
    match kind {
        SectionKind::PrivateKey => Some(der.to_vec()),
        SectionKind::RsaPrivateKey => Some(wrap_pkcs8(RSA, None, der)),
        SectionKind::EcPrivateKey => Some(wrap_pkcs8(EC, Some(&named_curve(der)), der)),
        _ => None,
    }
}

/// The first private key of a PEM file.
pub(crate) fn parse_pem(pem: &str) -> Result<KeyPair, rcgen::Error> {
    for section in <(SectionKind, Vec<u8>)>::pem_slice_iter(pem.as_bytes()) {
        let (kind, der) = section.map_err(|error| rcgen::Error::PemError(error.to_string()))?;
        if let Some(key) = private_key(kind, &der) {
            return KeyPair::try_from(key);
        }
    }
    Err(rcgen::Error::PemError("no private key found".to_owned()))
}

/// PrivateKeyInfo (RFC 5208, 5).
fn wrap_pkcs8(algorithm: &[u64], curve: Option<&ObjectIdentifier>, key: &[u8]) -> Vec<u8> {
    yasna::construct_der(|writer| {
        writer.write_sequence(|writer| {
            writer.next().write_u8(0);
            writer.next().write_sequence(|writer| {
                writer.next().write_oid(&ObjectIdentifier::from_slice(algorithm));
                match curve {
                    Some(curve) => writer.next().write_oid(curve),
                    None => writer.next().write_null(),
                }
            });
            writer.next().write_bytes(key);
        });
    })
}

/// The curve that an ECPrivateKey names (RFC 5915, 3).
fn named_curve(key: &[u8]) -> ObjectIdentifier {
    let parsed = yasna::parse_der(key, |reader| {
        reader.read_sequence(|reader| {
            reader.next().read_u8()?;
            reader.next().read_bytes()?;
            let curve = reader.next().read_tagged(Tag::context(0), |reader| reader.read_oid())?;
            reader.read_optional(|reader| reader.read_tagged(Tag::context(1), |reader| reader.read_der()))?;
            Ok(curve)
        })
    });
    parsed.unwrap_or_else(|_| ObjectIdentifier::from_slice(P256))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use std::path::Path;

    use super::*;
    use crate::{Ca, Identity};

    /// Keys from `openssl genrsa -traditional` and `openssl ecparam -genkey`, and their conversions by `openssl pkcs8
    /// -topk8`.
    #[test]
    fn legacy_and_pkcs8_keys_are_equal() {
        for (name, old, new) in [
            ("RSA", include_str!("../testdata/rsa.key"), include_str!("../testdata/rsa.pkcs8.key")),
            ("P-384", include_str!("../testdata/ec.key"), include_str!("../testdata/ec.pkcs8.key")),
        ] {
            assert_eq!(parse_pem(old).unwrap().public_key_raw(), parse_pem(new).unwrap().public_key_raw(), "{name}");
        }
        assert!(parse_pem(include_str!("../testdata/rsa.crt")).is_err());
    }

    /// kubeadm's `ca.key` is PKCS#1.
    #[test]
    fn kubeadm_ca_can_sign() {
        let testdata = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata");
        let ca = Ca::load(&testdata.join("rsa.crt"), &testdata.join("rsa.key")).unwrap();
        let dir = tempfile::tempdir().unwrap();
        ca.issue(dir.path(), &Identity::user("ann", None)).unwrap();
        let issued = std::fs::read(dir.path().join("user-ann.crt")).unwrap();
        let (_, issued) = x509_parser::pem::parse_x509_pem(&issued).unwrap();
        let (_, signer) = x509_parser::pem::parse_x509_pem(include_bytes!("../testdata/rsa.crt")).unwrap();
        let (issued, signer) = (issued.parse_x509().unwrap(), signer.parse_x509().unwrap());
        assert!(issued.verify_signature(Some(signer.public_key())).is_ok());
    }
}
