//! Signs the non-expiring tokens of `kubernetes.io/service-account-token` Secrets.

use anyhow::{Context as _, anyhow};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, RSA_PKCS1_SHA256, RsaKeyPair};
use rustls_pki_types::pem::{PemObject as _, SectionKind};
use serde_json::{Value, json};

pub(crate) enum Signer {
    Ecdsa(EcdsaKeyPair),
    Rsa(RsaKeyPair),
}

impl Signer {
    /// Uses the first private key of a PEM file.
    pub(crate) fn from_pem(pem: &[u8]) -> anyhow::Result<Self> {
        let mut sections = <(SectionKind, Vec<u8>)>::pem_slice_iter(pem).map_while(Result::ok);
        let key = sections.find_map(|(kind, der)| trireme_pki::private_key(kind, &der));
        let key = key.context("the file contains no PEM-encoded private key")?;
        EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &key, &SystemRandom::new())
            .map(Self::Ecdsa)
            .or_else(|_| RsaKeyPair::from_pkcs8(&key).map(Self::Rsa))
            .map_err(|error| anyhow!("the private key is neither a P-256 nor an RSA key: {error}"))
    }

    /// A JWT with these claims.
    pub(super) fn sign(&self, claims: &Value) -> Result<String, ring::error::Unspecified> {
        let algorithm = match self {
            Self::Ecdsa(_) => "ES256",
            Self::Rsa(_) => "RS256",
        };
        let message =
            [&json!({"alg": algorithm}), claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        let rng = SystemRandom::new();
        let signature = match self {
            Self::Ecdsa(key) => key.sign(&rng, message.as_bytes())?.as_ref().to_vec(),
            Self::Rsa(key) => {
                let mut signature = vec![0; key.public().modulus_len()];
                key.sign(&RSA_PKCS1_SHA256, &rng, message.as_bytes(), &mut signature)?;
                signature
            }
        };
        Ok(format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature)))
    }
}

#[cfg(test)]
mod tests {
    use base64::engine::general_purpose::STANDARD;
    use ring::signature::{ECDSA_P256_SHA256_FIXED, KeyPair as _, UnparsedPublicKey};

    use super::*;

    #[test]
    fn a_token_verifies_with_the_public_key() {
        let key = EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &SystemRandom::new()).unwrap();
        let pem = format!("-----BEGIN PRIVATE KEY-----\n{}\n-----END PRIVATE KEY-----\n", STANDARD.encode(key));
        let signer = Signer::from_pem(pem.as_bytes()).unwrap();
        let token = signer.sign(&json!({"sub": "x"})).unwrap();
        let (message, signature) = token.rsplit_once('.').unwrap();
        assert_eq!(message, "eyJhbGciOiJFUzI1NiJ9.eyJzdWIiOiJ4In0");
        let Signer::Ecdsa(pair) = signer else { panic!("not an ECDSA key") };
        let public = UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, pair.public_key());
        public.verify(message.as_bytes(), &URL_SAFE_NO_PAD.decode(signature).unwrap()).unwrap();
    }

    #[test]
    fn a_file_without_a_key_is_rejected() {
        let error = Signer::from_pem(b"not a key").err().unwrap();
        assert_eq!(error.to_string(), "the file contains no PEM-encoded private key");
    }
}
