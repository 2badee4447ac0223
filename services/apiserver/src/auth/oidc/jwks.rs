//! An issuer's JSON Web Key Set.

use base64::engine::general_purpose::{GeneralPurpose, NO_PAD};
use base64::{Engine as _, alphabet};
use jsonwebtoken::DecodingKey;
use p521::ecdsa::signature::Verifier as _;
use p521::ecdsa::{Signature, VerifyingKey};
use serde::Deserialize;
use serde_json::Value;
use trireme_machinery::go::quote;

use crate::tokens::jwt::UnverifiedToken;
use crate::webhooks::go_json;

/// The supported signing algorithms.
pub(crate) const ALGORITHMS: [&str; 9] =
    ["ES256", "ES384", "ES512", "PS256", "PS384", "PS512", "RS256", "RS384", "RS512"];

/// The size of the smallest RSA key that is trusted.
const MIN_RSA_BITS: usize = 2048;
/// Go's `base64.RawURLEncoding`, which ignores the unused bits of the last character.
const GO_BASE64: GeneralPurpose =
    GeneralPurpose::new(&alphabet::URL_SAFE, NO_PAD.with_decode_allow_trailing_bits(true));

/// A public verification key.
pub(super) struct Key {
    id: String,
    public_key: PublicKey,
}

enum PublicKey {
    /// An RSA, P-256 or P-384 key.
    Common(DecodingKey),
    /// A key on the curve that `jsonwebtoken` and `ring` lack.
    P521(VerifyingKey),
    /// An RSA key that verifies nothing, and is listed only to explain why.
    WeakRsa { bits: usize },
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
    let set: KeySet =
        go_json::from_slice_ignoring_case(text).map_err(|error| format!("oidc: failed to decode keys: {error}"))?;
    Ok(set.keys.into_iter().filter_map(|key| Key::new(go_json::from_value(key).ok()?)).collect())
}

impl Key {
    fn new(jwk: Jwk) -> Option<Self> {
        let bytes = |text: &str| GO_BASE64.decode(text.replace(['\r', '\n'], "").trim_end_matches('=')).ok();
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
            ("RSA", _) => {
                let modulus = number(&jwk.n)?;
                match modulus.len() * 8 {
                    bits if bits < MIN_RSA_BITS => PublicKey::WeakRsa { bits },
                    _ => PublicKey::Common(DecodingKey::from_rsa_raw_components(&modulus, &number(&jwk.e)?)),
                }
            }
            ("EC", "P-256") => PublicKey::Common(DecodingKey::from_ec_der(&point(32)?)),
            ("EC", "P-384") => PublicKey::Common(DecodingKey::from_ec_der(&point(48)?)),
            ("EC", "P-521") => PublicKey::P521(VerifyingKey::from_sec1_bytes(&point(66)?).ok()?),
            _ => return None,
        };
        Some(Self { id: jwk.kid, public_key: public })
    }

    /// Whether this key signed the token.
    pub(super) fn verifies(&self, token: &UnverifiedToken) -> bool {
        if !self.is_candidate(token) {
            return false;
        }
        match &self.public_key {
            PublicKey::Common(key) => token.is_signed_by(key),
            PublicKey::P521(key) => token.algorithm == "ES512" && is_signed_by_p521(token, key),
            PublicKey::WeakRsa { .. } => false,
        }
    }

    /// Why this key is not trusted, if it may have signed the token.
    pub(super) fn weakness(&self, token: &UnverifiedToken) -> Option<String> {
        match self.public_key {
            PublicKey::WeakRsa { bits } if self.is_candidate(token) => Some(format!(
                "the key {} is RSA-{bits}, and at least {MIN_RSA_BITS} bits are required",
                quote(&self.id)
            )),
            _ => None,
        }
    }

    /// A token without a key ID is tried against every key.
    fn is_candidate(&self, token: &UnverifiedToken) -> bool {
        token.key_id.is_empty() || token.key_id == self.id
    }
}

fn is_signed_by_p521(token: &UnverifiedToken, key: &VerifyingKey) -> bool {
    let Ok(bytes) = GO_BASE64.decode(&token.signature) else { return false };
    Signature::from_slice(&bytes).is_ok_and(|signature| key.verify(token.message.as_bytes(), &signature).is_ok())
}

#[cfg(test)]
mod tests {
    use base64::engine::general_purpose::URL_SAFE_NO_PAD;
    use ring::rand::SystemRandom;
    use ring::signature::{ECDSA_P384_SHA384_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _};
    use serde_json::json;

    use super::*;

    /// Signatures over `header.claims`, generated with `openssl dgst`.
    const RSA: &str = include_str!("rsa.json");

    /// A token without a key ID.
    fn token(algorithm: &str, message: &str, signature: &str) -> UnverifiedToken {
        UnverifiedToken {
            algorithm: algorithm.to_owned(),
            key_id: String::new(),
            message: message.to_owned(),
            signature: signature.to_owned(),
            payload: Vec::new(),
        }
    }

    #[test]
    fn rsa_signatures_of_every_kind_are_verified() {
        let fixture: Value = serde_json::from_str(RSA).unwrap();
        let keys = parse(json!({"keys": [fixture["key"], {"kty": "oct", "k": "AA"}]}).to_string().as_bytes()).unwrap();
        assert_eq!(keys.len(), 1);
        for (algorithm, signature) in fixture["signatures"].as_object().unwrap() {
            let signature = signature.as_str().unwrap();
            for other in ALGORITHMS.into_iter().chain(["HS256", "none"]) {
                let verified = keys[0].verifies(&token(other, "header.claims", signature));
                assert_eq!(verified, other == algorithm, "{algorithm} as {other}");
            }
            assert!(!keys[0].verifies(&token(algorithm, "header.others", signature)));
        }
    }

    /// Serializers in Java and .NET write every field of their key class. kube-apiserver 1.34 accepts each of these.
    #[test]
    fn a_key_set_may_have_nulls_line_breaks_and_capitals() {
        let fixture: Value = serde_json::from_str(RSA).unwrap();
        let (start, end) = fixture["key"]["n"].as_str().unwrap().split_at(76);
        let key = json!({
            "kty": "RSA", "n": format!("{start}\r\n{end}\n"), "e": fixture["key"]["e"],
            "kid": null, "crv": null, "x": null, "y": null, "x5c": null,
        });

        let keys = parse(json!({"Keys": [key]}).to_string().as_bytes()).unwrap();
        assert!(keys[0].verifies(&token("RS256", "header.claims", fixture["signatures"]["RS256"].as_str().unwrap())));
    }

    /// The signature over `header.claims` was generated with OpenSSL.
    #[test]
    fn es512_is_verified() {
        let fixture: Value = serde_json::from_str(include_str!("p521.json")).unwrap();
        let keys = parse(json!({"keys": [fixture["key"]]}).to_string().as_bytes()).unwrap();
        let signature = fixture["signature"].as_str().unwrap();

        assert!(keys[0].verifies(&token("ES512", "header.claims", signature)));
        assert!(!keys[0].verifies(&token("ES512", "header.others", signature)));
        assert!(!keys[0].verifies(&token("ES384", "header.claims", signature)));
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
        assert!(keys[0].verifies(&token("ES384", "message", &signature)));
        assert!(!keys[0].verifies(&token("ES384", "another", &signature)));
        assert!(!keys[0].verifies(&token("ES256", "message", &signature)));
    }
}
