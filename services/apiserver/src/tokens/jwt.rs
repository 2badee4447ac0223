//! Signs and verifies JSON Web Tokens with `jsonwebtoken`.
//!
//! Callers validate the claims, and the header is read leniently here, because rejections must have upstream's
//! messages. Those name, for example, an algorithm that `jsonwebtoken` cannot represent.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::DecodingKey;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::keys::{SigningKey, VerifyingKey};
use trireme_pki::jwt_provider;

const MALFORMED_CLAIMS: &str = "malformed token claims";

#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    /// Extensions that a reader of the token must understand. None are supported.
    #[serde(default)]
    crit: Option<Vec<String>>,
}

/// Signs claims.
pub(crate) fn encode(claims: &impl Serialize, key: &SigningKey) -> Result<String, String> {
    jwt_provider::install();
    let public = key.verifying_key();
    let mut header = jsonwebtoken::Header::new(public.algorithm.into());
    // Upstream's tokens have no type.
    header.typ = None;
    header.kid = Some(public.id.clone());
    jsonwebtoken::encode(&header, claims, key.encoding_key()).map_err(|error| error.to_string())
}

/// Returns the claims without verifying them.
pub(crate) fn decode_unverified<T: DeserializeOwned>(token: &str) -> Option<T> {
    serde_json::from_slice(&unverified_payload(token)?).ok()
}

/// Returns the JSON of the claims without verifying it.
pub(crate) fn unverified_payload(token: &str) -> Option<Vec<u8>> {
    let segments: Vec<&str> = token.splitn(4, '.').collect();
    let [_, payload, _] = segments[..] else { return None };
    URL_SAFE_NO_PAD.decode(payload.replace(['\r', '\n'], "")).ok()
}

/// A parsed token whose signature has not been verified.
pub(crate) struct UnverifiedToken {
    /// The signature algorithm.
    pub(crate) algorithm: String,
    /// The ID of the signing key; empty if the header has none.
    pub(crate) key_id: String,
    /// The signed part.
    pub(crate) message: String,
    /// The signature, in base64.
    pub(crate) signature: String,
    /// The JSON of the claims.
    pub(crate) payload: Vec<u8>,
}

impl UnverifiedToken {
    /// Parses a token.
    pub(crate) fn parse(token: &str) -> Result<Self, String> {
        // Upstream ignores whitespace, such as the newline that ends a token in a file.
        let token: String = token.split_whitespace().collect();
        let (message, signature) = token.rsplit_once('.').ok_or("not a signed token")?;
        let (header, claims) = message.split_once('.').ok_or("not a signed token")?;
        let header: Header = decode_segment(header).ok_or("malformed token header")?;
        if header.crit.as_ref().is_some_and(|names| !names.is_empty()) {
            return Err("the token requires an unsupported extension".into());
        }
        URL_SAFE_NO_PAD.decode(signature).map_err(|_| "malformed token signature")?;

        Ok(Self {
            algorithm: header.alg,
            key_id: header.kid.unwrap_or_default(),
            message: message.to_owned(),
            signature: signature.to_owned(),
            payload: URL_SAFE_NO_PAD.decode(claims).map_err(|_| MALFORMED_CLAIMS)?,
        })
    }

    /// Whether this key signed the token.
    pub(crate) fn is_signed_by(&self, key: &DecodingKey) -> bool {
        jwt_provider::install();
        let Ok(algorithm) = self.algorithm.parse() else { return false };
        jsonwebtoken::crypto::verify(&self.signature, self.message.as_bytes(), key, algorithm).unwrap_or(false)
    }
}

/// The claims of a token that one of `keys` signed.
pub(crate) fn decode<T: DeserializeOwned>(token: &str, keys: &[VerifyingKey]) -> Result<T, String> {
    let unverified = UnverifiedToken::parse(token)?;
    let candidates = keys.iter().filter(|key| key.algorithm.name() == unverified.algorithm);
    // The key ID is only an optimization: without one, every key is tried.
    let mut candidates = candidates.filter(|key| unverified.key_id.is_empty() || key.id == unverified.key_id);
    if !candidates.any(|key| unverified.is_signed_by(&key.decoding_key())) {
        return Err("invalid signature, no keys found".into());
    }
    serde_json::from_slice(&unverified.payload).map_err(|_| MALFORMED_CLAIMS.to_owned())
}

fn decode_segment<T: DeserializeOwned>(encoded: &str) -> Option<T> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(encoded).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tokens::keys::tests::generate_pem_key;
    use serde_json::{Value, json};

    #[test]
    fn accepts_only_the_signing_key() {
        let key = SigningKey::from_pem(generate_pem_key().as_bytes()).unwrap();
        let other = SigningKey::from_pem(generate_pem_key().as_bytes()).unwrap();
        let token = encode(&json!({"sub": "a"}), &key).unwrap();
        assert_eq!(decode::<Value>(&token, &[key.verifying_key().clone()]).unwrap()["sub"], "a");
        assert!(decode::<Value>(&token, &[other.verifying_key().clone()]).is_err());
        let forged = token.replacen('.', "x.", 1);
        assert!(decode::<Value>(&forged, &[key.verifying_key().clone()]).is_err());
        assert!(decode::<Value>("nope", &[]).is_err());
    }

    /// As kube-apiserver 1.34 does.
    #[test]
    fn line_breaks_in_a_token_are_ignored() {
        let key = SigningKey::from_pem(generate_pem_key().as_bytes()).unwrap();
        let token = encode(&json!({"sub": "a"}), &key).unwrap();
        for token in [format!("{token}\n"), token.replace('.', ".\r\n")] {
            assert_eq!(decode_unverified::<Value>(&token), Some(json!({"sub": "a"})));
            assert_eq!(decode::<Value>(&token, &[key.verifying_key().clone()]), Ok(json!({"sub": "a"})));
        }
    }

    /// An ES256 and an RS256 token with the header of earlier releases and of Kubernetes, signed with `openssl dgst`.
    #[test]
    fn existing_tokens_verify_and_new_ones_have_the_same_header() {
        let fixtures: [Value; 2] = serde_json::from_str(include_str!("signed.json")).unwrap();
        for fixture in fixtures {
            let keys = VerifyingKey::all_from_pem(fixture["publicKey"].as_str().unwrap().as_bytes()).unwrap();
            assert_eq!(decode::<Value>(fixture["token"].as_str().unwrap(), &keys), Ok(json!({"sub": "a"})));
        }
        let key = SigningKey::from_pem(generate_pem_key().as_bytes()).unwrap();
        let token = encode(&json!({}), &key).unwrap();
        let header = decode_segment::<Value>(token.split('.').next().unwrap());
        assert_eq!(header, Some(json!({"alg": "ES256", "kid": key.verifying_key().id})));
    }

    #[test]
    fn rejects_unknown_critical_headers() {
        let key = SigningKey::from_pem(generate_pem_key().as_bytes()).unwrap();
        let keys = [key.verifying_key().clone()];
        let token_with_crit = |crit: Value| {
            let header = json!({"alg": key.verifying_key().algorithm.name(), "crit": crit}).to_string();
            let message = format!("{}.{}", URL_SAFE_NO_PAD.encode(header), URL_SAFE_NO_PAD.encode("{}"));
            jwt_provider::install();
            let signature =
                jsonwebtoken::crypto::sign(message.as_bytes(), key.encoding_key(), jsonwebtoken::Algorithm::ES256);
            format!("{message}.{}", signature.unwrap())
        };
        assert!(decode::<Value>(&token_with_crit(json!(["exp2"])), &keys).is_err());
        assert!(decode::<Value>(&token_with_crit(json!("exp2")), &keys).is_err());
        assert!(decode::<Value>(&token_with_crit(Value::Null), &keys).is_ok());
    }
}
