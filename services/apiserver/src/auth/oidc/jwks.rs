//! An issuer's JSON Web Key Set, and signature verification.
//!
//! ES512 is unsupported, because `ring` has no P-521.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P384_SHA384_FIXED, RSA_PKCS1_2048_8192_SHA256, RSA_PKCS1_2048_8192_SHA384,
    RSA_PKCS1_2048_8192_SHA512, RSA_PSS_2048_8192_SHA256, RSA_PSS_2048_8192_SHA384, RSA_PSS_2048_8192_SHA512,
    RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey,
};
use serde::Deserialize;
use serde_json::Value;

use crate::tokens::jwt::Signed;

/// The supported signing algorithms.
pub(crate) const ALGORITHMS: [&str; 8] = ["ES256", "ES384", "PS256", "PS384", "PS512", "RS256", "RS384", "RS512"];

/// A public verification key.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Key {
    id: String,
    public: Public,
}

#[derive(Debug, PartialEq, Eq)]
enum Public {
    /// Modulus and exponent.
    Rsa(Vec<u8>, Vec<u8>),
    /// A curve point.
    P256(Vec<u8>),
    P384(Vec<u8>),
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Written {
    kty: String,
    kid: String,
    crv: String,
    n: String,
    e: String,
    x: String,
    y: String,
}

/// Parses a JSON Web Key Set. Unsupported keys are skipped.
pub(super) fn read(text: &[u8]) -> Result<Vec<Key>, String> {
    #[derive(Deserialize)]
    struct Set {
        #[serde(default)]
        keys: Vec<Value>,
    }
    let set: Set = serde_json::from_slice(text).map_err(|error| format!("oidc: failed to decode keys: {error}"))?;
    Ok(set.keys.into_iter().filter_map(|key| Key::new(serde_json::from_value(key).ok()?)).collect())
}

impl Key {
    fn new(written: Written) -> Option<Self> {
        let bytes = |text: &str| URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).ok();
        let number = |text: &str| {
            let bytes = bytes(text)?;
            let zeros = bytes.iter().take_while(|byte| **byte == 0).count();
            Some(bytes.get(zeros..)?.to_vec()).filter(|bytes| !bytes.is_empty())
        };
        let point = |length: usize| {
            let (x, y) = (bytes(&written.x)?, bytes(&written.y)?);
            (x.len() == length && y.len() == length).then(|| [&[4u8], x.as_slice(), y.as_slice()].concat())
        };
        let public = match (written.kty.as_str(), written.crv.as_str()) {
            ("RSA", _) => Public::Rsa(number(&written.n)?, number(&written.e)?),
            ("EC", "P-256") => Public::P256(point(32)?),
            ("EC", "P-384") => Public::P384(point(48)?),
            _ => return None,
        };
        Some(Self { id: written.kid, public })
    }

    /// Whether this key signed the token. A token without a key ID is tried against every key.
    pub(super) fn signed(&self, token: &Signed<'_>) -> bool {
        (token.key_id.is_empty() || token.key_id == self.id)
            && self.verifies(&token.algorithm, token.message.as_bytes(), &token.signature)
    }

    fn verifies(&self, algorithm: &str, message: &[u8], signature: &[u8]) -> bool {
        match (&self.public, algorithm) {
            (Public::Rsa(n, e), _) => rsa(algorithm).is_some_and(|parameters| {
                RsaPublicKeyComponents { n, e }.verify(parameters, message, signature).is_ok()
            }),
            (Public::P256(point), "ES256") => {
                UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, point).verify(message, signature).is_ok()
            }
            (Public::P384(point), "ES384") => {
                UnparsedPublicKey::new(&ECDSA_P384_SHA384_FIXED, point).verify(message, signature).is_ok()
            }
            _ => false,
        }
    }
}

fn rsa(algorithm: &str) -> Option<&'static RsaParameters> {
    Some(match algorithm {
        "RS256" => &RSA_PKCS1_2048_8192_SHA256,
        "RS384" => &RSA_PKCS1_2048_8192_SHA384,
        "RS512" => &RSA_PKCS1_2048_8192_SHA512,
        "PS256" => &RSA_PSS_2048_8192_SHA256,
        "PS384" => &RSA_PSS_2048_8192_SHA384,
        "PS512" => &RSA_PSS_2048_8192_SHA512,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use ring::rand::SystemRandom;
    use ring::signature::{ECDSA_P384_SHA384_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _};
    use serde_json::json;

    use super::*;

    /// Signatures over `header.claims`, generated with `openssl dgst`.
    const RSA: &str = include_str!("rsa.json");

    #[test]
    fn rsa_signatures_of_every_kind_are_verified() {
        let made: Value = serde_json::from_str(RSA).unwrap();
        let keys = read(json!({"keys": [made["key"], {"kty": "oct", "k": "AA"}]}).to_string().as_bytes()).unwrap();
        assert_eq!(keys.len(), 1);
        for (algorithm, signature) in made["signatures"].as_object().unwrap() {
            let signature = URL_SAFE_NO_PAD.decode(signature.as_str().unwrap()).unwrap();
            for other in ALGORITHMS {
                let verified = keys[0].verifies(other, b"header.claims", &signature);
                assert_eq!(verified, other == algorithm, "{algorithm} as {other}");
            }
            assert!(!keys[0].verifies(algorithm, b"header.others", &signature));
        }
    }

    #[test]
    fn es384_is_verified() {
        let random = SystemRandom::new();
        let pair = EcdsaKeyPair::generate_pkcs8(&ECDSA_P384_SHA384_FIXED_SIGNING, &random).unwrap();
        let pair = EcdsaKeyPair::from_pkcs8(&ECDSA_P384_SHA384_FIXED_SIGNING, pair.as_ref(), &random).unwrap();
        let (x, y) = pair.public_key().as_ref()[1..].split_at(48);
        let (x, y) = (URL_SAFE_NO_PAD.encode(x), URL_SAFE_NO_PAD.encode(y));
        let set = json!({"keys": [{"kty": "EC", "crv": "P-384", "kid": "k", "x": x, "y": y}]});
        let keys = read(set.to_string().as_bytes()).unwrap();
        let signature = pair.sign(&random, b"message").unwrap();
        assert!(keys[0].verifies("ES384", b"message", signature.as_ref()));
        assert!(!keys[0].verifies("ES384", b"another", signature.as_ref()));
        assert!(!keys[0].verifies("ES256", b"message", signature.as_ref()));
    }
}
