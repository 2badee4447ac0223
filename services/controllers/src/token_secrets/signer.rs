//! Signs the non-expiring tokens of `kubernetes.io/service-account-token` Secrets.

use anyhow::{Context as _, anyhow};
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use rustls_pki_types::pem::{PemObject as _, SectionKind};
use serde_json::Value;
use trireme_pki::jwt_provider::{self, KeyPair};

pub(crate) struct Signer {
    algorithm: Algorithm,
    key: EncodingKey,
}

impl Signer {
    /// Uses the first private key of a PEM file.
    pub(crate) fn from_pem(pem: &[u8]) -> anyhow::Result<Self> {
        let mut sections = <(SectionKind, Vec<u8>)>::pem_slice_iter(pem).map_while(Result::ok);
        let key = sections.find_map(|(kind, der)| trireme_pki::private_key(kind, &der));
        let key = key.context("the file contains no PEM-encoded private key")?;
        match KeyPair::from_pkcs8(&key) {
            Ok(KeyPair::Es256(_)) => Ok(Self { algorithm: Algorithm::ES256, key: EncodingKey::from_ec_der(&key) }),
            Ok(KeyPair::Rs256(_)) => Ok(Self { algorithm: Algorithm::RS256, key: EncodingKey::from_rsa_der(&key) }),
            Err(error) => Err(anyhow!("the private key is neither a P-256 nor an RSA key: {error}")),
        }
    }

    /// A JWT with these claims.
    pub(super) fn sign(&self, claims: &Value) -> jsonwebtoken::errors::Result<String> {
        jwt_provider::install();
        let mut header = Header::new(self.algorithm);
        // Upstream's tokens have no type.
        header.typ = None;
        jsonwebtoken::encode(&header, claims, &self.key)
    }
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
    use ring::rand::SystemRandom;
    use ring::signature::{
        ECDSA_P256_SHA256_FIXED, ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _, UnparsedPublicKey,
    };
    use serde_json::json;

    use super::*;

    #[test]
    fn a_token_verifies_with_the_public_key() {
        let key = EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &SystemRandom::new()).unwrap();
        let pem = format!("-----BEGIN PRIVATE KEY-----\n{}\n-----END PRIVATE KEY-----\n", STANDARD.encode(&key));
        let signer = Signer::from_pem(pem.as_bytes()).unwrap();
        let token = signer.sign(&json!({"sub": "x"})).unwrap();
        let (message, signature) = token.rsplit_once('.').unwrap();
        assert_eq!(message, "eyJhbGciOiJFUzI1NiJ9.eyJzdWIiOiJ4In0");
        let Ok(KeyPair::Es256(pair)) = KeyPair::from_pkcs8(key.as_ref()) else { panic!("not an ECDSA key") };
        let public = UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, pair.public_key());
        public.verify(message.as_bytes(), &URL_SAFE_NO_PAD.decode(signature).unwrap()).unwrap();
    }

    #[test]
    fn a_file_without_a_key_is_rejected() {
        let error = Signer::from_pem(b"not a key").err().unwrap();
        assert_eq!(error.to_string(), "the file contains no PEM-encoded private key");
    }
}
