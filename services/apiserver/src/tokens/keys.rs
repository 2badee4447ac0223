//! Loads signing and verification keys from PEM files.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::{DecodingKey, EncodingKey};
use ring::signature::KeyPair as _;
use rustls_pki_types::pem::{PemObject as _, SectionKind};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use x509_parser::prelude::{FromDer, SubjectPublicKeyInfo};
use x509_parser::public_key::{PublicKey, RSAPublicKey};

use trireme_pki::jwt_provider::KeyPair;

/// `SubjectPublicKeyInfo` of a P-256 key, up to the point.
const P256_SPKI_PREFIX: &[u8] = &[
    0x30, 0x59, 0x30, 0x13, 0x06, 0x07, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01, 0x06, 0x08, 0x2a, 0x86, 0x48, 0xce,
    0x3d, 0x03, 0x01, 0x07, 0x03, 0x42, 0x00,
];
/// `AlgorithmIdentifier` of RSA keys.
const RSA_ALGORITHM: &[u8] =
    &[0x30, 0x0d, 0x06, 0x09, 0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01, 0x01, 0x05, 0x00];

/// A signature algorithm.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Algorithm {
    /// ECDSA on P-256 with SHA-256.
    Es256,
    /// RSA PKCS#1 v1.5 with SHA-256.
    Rs256,
}

impl Algorithm {
    /// Its name in a JWT.
    #[must_use]
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Es256 => "ES256",
            Self::Rs256 => "RS256",
        }
    }
}

impl From<Algorithm> for jsonwebtoken::Algorithm {
    fn from(algorithm: Algorithm) -> Self {
        match algorithm {
            Algorithm::Es256 => Self::ES256,
            Algorithm::Rs256 => Self::RS256,
        }
    }
}

/// A public key that verifies signatures.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct VerifyingKey {
    /// The algorithm it belongs to.
    pub(crate) algorithm: Algorithm,
    /// The key ID: the hash of its DER encoding.
    pub(crate) id: String,
    /// The point for P-256, or PKCS#1 for RSA.
    public: Vec<u8>,
}

/// A private key that signs tokens.
pub(crate) struct SigningKey {
    private: EncodingKey,
    public: VerifyingKey,
}

impl fmt::Debug for SigningKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SigningKey").field("id", &self.public.id).finish_non_exhaustive()
    }
}

impl SigningKey {
    /// The first private key of a PEM file.
    pub(crate) fn from_pem(text: &[u8]) -> Result<Self, String> {
        for (kind, der) in pem_sections(text)? {
            if let Some(key) = parse_private_key(kind, &der) {
                return key;
            }
        }
        Err("no private key in the file".into())
    }

    /// Returns the matching public key.
    #[must_use]
    pub(crate) fn verifying_key(&self) -> &VerifyingKey {
        &self.public
    }

    /// The private key, for `jsonwebtoken`.
    pub(super) fn encoding_key(&self) -> &EncodingKey {
        &self.private
    }
}

impl VerifyingKey {
    /// Returns every public key in a PEM file, including those derived from private keys.
    pub(crate) fn all_from_pem(text: &[u8]) -> Result<Vec<Self>, String> {
        let mut keys = Vec::new();
        for (kind, der) in pem_sections(text)? {
            match parse_private_key(kind, &der) {
                Some(key) => keys.push(key?.public),
                None => keys.extend(parse_public_key(kind, &der)?),
            }
        }
        if keys.is_empty() { Err("no key in the file".into()) } else { Ok(keys) }
    }

    fn p256(point: &[u8]) -> Self {
        let spki = [P256_SPKI_PREFIX, point].concat();
        Self { algorithm: Algorithm::Es256, id: key_id(&spki), public: point.to_vec() }
    }

    fn rsa(pkcs1: &[u8]) -> Self {
        let bits = [&[0u8], pkcs1].concat();
        let spki = der_element(0x30, &[RSA_ALGORITHM, &der_element(0x03, &bits)].concat());
        Self { algorithm: Algorithm::Rs256, id: key_id(&spki), public: pkcs1.to_vec() }
    }

    /// The key, for `jsonwebtoken`.
    pub(super) fn decoding_key(&self) -> DecodingKey {
        match self.algorithm {
            Algorithm::Es256 => DecodingKey::from_ec_der(&self.public),
            Algorithm::Rs256 => DecodingKey::from_rsa_der(&self.public),
        }
    }

    /// The key as a JSON Web Key.
    #[must_use]
    pub(crate) fn jwk(&self) -> Option<Value> {
        let encode = |bytes: &[u8]| URL_SAFE_NO_PAD.encode(bytes);
        let (id, alg) = (&self.id, self.algorithm.name());
        match self.algorithm {
            Algorithm::Es256 => {
                let (x, y) = self.public.get(1..)?.split_at_checked(32)?;
                Some(
                    json!({"use": "sig", "kty": "EC", "kid": id, "crv": "P-256", "alg": alg, "x": encode(x), "y": encode(y)}),
                )
            }
            Algorithm::Rs256 => {
                let (_, key) = RSAPublicKey::from_der(&self.public).ok()?;
                let encode_unsigned = |bytes: &[u8]| encode(&bytes[bytes.iter().take_while(|b| **b == 0).count()..]);
                let (n, e) = (encode_unsigned(key.modulus), encode_unsigned(key.exponent));
                Some(json!({"use": "sig", "kty": "RSA", "kid": id, "alg": alg, "n": n, "e": e}))
            }
        }
    }
}

fn pem_sections(text: &[u8]) -> Result<Vec<(SectionKind, Vec<u8>)>, String> {
    <(SectionKind, Vec<u8>)>::pem_slice_iter(text).collect::<Result<_, _>>().map_err(|e| format!("PEM: {e:?}"))
}

/// The key pair of a section; `None` if the section holds no private key.
fn parse_private_key(kind: SectionKind, key: &[u8]) -> Option<Result<SigningKey, String>> {
    let pkcs8 = trireme_pki::private_key(kind, key)?;
    let (private, public) = match KeyPair::from_pkcs8(&pkcs8) {
        Ok(KeyPair::Es256(pair)) => (EncodingKey::from_ec_der(&pkcs8), VerifyingKey::p256(pair.public_key().as_ref())),
        Ok(KeyPair::Rs256(pair)) => (EncodingKey::from_rsa_der(&pkcs8), VerifyingKey::rsa(pair.public_key().as_ref())),
        Err(error) => return Some(Err(format!("private key: {error} (only P-256 and RSA keys are supported)"))),
    };
    Some(Ok(SigningKey { private, public }))
}

fn parse_public_key(kind: SectionKind, key: &[u8]) -> Result<Option<VerifyingKey>, String> {
    let spki = match kind {
        SectionKind::PublicKey => key.to_vec(),
        SectionKind::Certificate => {
            let (_, certificate) = x509_parser::parse_x509_certificate(key).map_err(|e| e.to_string())?;
            certificate.public_key().raw.to_vec()
        }
        _ => return Ok(None),
    };
    let (_, parsed) = SubjectPublicKeyInfo::from_der(&spki).map_err(|e| e.to_string())?;
    match parsed.parsed().map_err(|e| e.to_string())? {
        PublicKey::EC(point) if point.data().len() == 65 => Ok(Some(VerifyingKey::p256(point.data()))),
        PublicKey::RSA(_) => Ok(Some(VerifyingKey::rsa(&parsed.subject_public_key.data))),
        _ => Err("only P-256 and RSA keys are supported".into()),
    }
}

fn key_id(spki: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode(Sha256::digest(spki))
}

/// Encodes one DER element.
fn der_element(tag: u8, content: &[u8]) -> Vec<u8> {
    let mut out = vec![tag];
    match content.len() {
        short @ 0..0x80 => out.push(u8::try_from(short).unwrap_or_default()),
        long => {
            let bytes = long.to_be_bytes();
            let bytes = &bytes[bytes.iter().take_while(|b| **b == 0).count()..];
            out.push(0x80 | u8::try_from(bytes.len()).unwrap_or_default());
            out.extend_from_slice(bytes);
        }
    }
    out.extend_from_slice(content);
    out
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use ring::rand::SystemRandom;
    use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};

    /// Generates a P-256 key in PEM.
    pub(crate) fn generate_pem_key() -> String {
        let pkcs8 = EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &SystemRandom::new()).unwrap();
        let text = base64::engine::general_purpose::STANDARD.encode(pkcs8.as_ref());
        format!("-----BEGIN PRIVATE KEY-----\n{text}\n-----END PRIVATE KEY-----\n")
    }

    #[test]
    fn private_key_yields_its_public_key() {
        let pem = generate_pem_key();
        let signing = SigningKey::from_pem(pem.as_bytes()).unwrap();
        let verifying = VerifyingKey::all_from_pem(pem.as_bytes()).unwrap();
        assert_eq!(verifying, [signing.verifying_key().clone()]);
        let jwk = verifying[0].jwk().unwrap();
        assert_eq!((jwk["kty"].as_str(), jwk["alg"].as_str()), (Some("EC"), Some("ES256")));
    }

    #[test]
    fn der_lengths() {
        assert_eq!(der_element(0x04, &[1; 3])[..2], [0x04, 3]);
        assert_eq!(der_element(0x04, &[1; 200])[..3], [0x04, 0x81, 200]);
        assert_eq!(der_element(0x04, &[1; 300])[..4], [0x04, 0x82, 1, 44]);
    }
}
