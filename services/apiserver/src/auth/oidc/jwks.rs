//! An issuer's JSON Web Key Set.
//!
//! ES512 is unsupported, because `ring` has no P-521.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::DecodingKey;
use serde::Deserialize;
use serde_json::Value;

use crate::tokens::jwt::UnverifiedToken;

/// The supported signing algorithms.
pub(crate) const ALGORITHMS: [&str; 8] = ["ES256", "ES384", "PS256", "PS384", "PS512", "RS256", "RS384", "RS512"];

/// A public verification key.
#[derive(Debug)]
pub(super) struct Key {
    id: String,
    public_key: DecodingKey,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Jwk {
    kty: String,
    kid: String,
    crv: String,
    n: String,
    e: String,
    x: String,
    y: String,
}

/// Parses a JSON Web Key Set. Unsupported keys are skipped.
pub(super) fn parse(text: &[u8]) -> Result<Vec<Key>, String> {
    #[derive(Deserialize)]
    struct KeySet {
        #[serde(default)]
        keys: Vec<Value>,
    }
    let set: KeySet = serde_json::from_slice(text).map_err(|error| format!("oidc: failed to decode keys: {error}"))?;
    Ok(set.keys.into_iter().filter_map(|key| Key::new(serde_json::from_value(key).ok()?)).collect())
}

impl Key {
    fn new(jwk: Jwk) -> Option<Self> {
        let bytes = |text: &str| URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).ok();
        let number = |text: &str| {
            let bytes = bytes(text)?;
            let zeros = bytes.iter().take_while(|byte| **byte == 0).count();
            Some(bytes.get(zeros..)?.to_vec()).filter(|bytes| !bytes.is_empty())
        };
        let point = |length: usize| {
            let (x, y) = (bytes(&jwk.x)?, bytes(&jwk.y)?);
            (x.len() == length && y.len() == length).then(|| [&[4u8], x.as_slice(), y.as_slice()].concat())
        };
        let public = match (jwk.kty.as_str(), jwk.crv.as_str()) {
            ("RSA", _) => DecodingKey::from_rsa_raw_components(&number(&jwk.n)?, &number(&jwk.e)?),
            ("EC", "P-256") => DecodingKey::from_ec_der(&point(32)?),
            ("EC", "P-384") => DecodingKey::from_ec_der(&point(48)?),
            _ => return None,
        };
        Some(Self { id: jwk.kid, public_key: public })
    }

    /// Whether this key signed the token. A token without a key ID is tried against every key.
    pub(super) fn verifies(&self, token: &UnverifiedToken<'_>) -> bool {
        (token.key_id.is_empty() || token.key_id == self.id) && token.is_signed_by(&self.public_key)
    }
}

#[cfg(test)]
mod tests {
    use ring::rand::SystemRandom;
    use ring::signature::{ECDSA_P384_SHA384_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _};
    use serde_json::json;

    use super::*;
    use crate::tokens::jwt::verify;

    /// Signatures over `header.claims`, generated with `openssl dgst`.
    const RSA: &str = include_str!("rsa.json");

    #[test]
    fn rsa_signatures_of_every_kind_are_verified() {
        let fixture: Value = serde_json::from_str(RSA).unwrap();
        let keys = parse(json!({"keys": [fixture["key"], {"kty": "oct", "k": "AA"}]}).to_string().as_bytes()).unwrap();
        assert_eq!(keys.len(), 1);
        for (algorithm, signature) in fixture["signatures"].as_object().unwrap() {
            let signature = signature.as_str().unwrap();
            for other in ALGORITHMS.into_iter().chain(["HS256", "none"]) {
                let verified = verify(other, "header.claims", signature, &keys[0].public_key);
                assert_eq!(verified, other == algorithm, "{algorithm} as {other}");
            }
            assert!(!verify(algorithm, "header.others", signature, &keys[0].public_key));
        }
    }

    #[test]
    fn es384_is_verified() {
        let rng = SystemRandom::new();
        let pair = EcdsaKeyPair::generate_pkcs8(&ECDSA_P384_SHA384_FIXED_SIGNING, &rng).unwrap();
        let pair = EcdsaKeyPair::from_pkcs8(&ECDSA_P384_SHA384_FIXED_SIGNING, pair.as_ref(), &rng).unwrap();
        let (x, y) = pair.public_key().as_ref()[1..].split_at(48);
        let (x, y) = (URL_SAFE_NO_PAD.encode(x), URL_SAFE_NO_PAD.encode(y));
        let set = json!({"keys": [{"kty": "EC", "crv": "P-384", "kid": "k", "x": x, "y": y}]});
        let keys = parse(set.to_string().as_bytes()).unwrap();
        let signature = URL_SAFE_NO_PAD.encode(pair.sign(&rng, b"message").unwrap());
        assert!(verify("ES384", "message", &signature, &keys[0].public_key));
        assert!(!verify("ES384", "another", &signature, &keys[0].public_key));
        assert!(!verify("ES256", "message", &signature, &keys[0].public_key));
    }
}
