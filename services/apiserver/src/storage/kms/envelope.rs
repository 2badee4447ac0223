//! Envelope encryption, in the format of upstream's `EncryptedObject`.
//!
//! Each value has its own key, derived by HKDF-SHA256 from a seed and 32 random bytes that precede the nonce and the
//! ciphertext. The seed is stored alongside, encrypted by the plugin. Values from older API servers, whose key the
//! plugin encrypted directly, can be read too.

use std::collections::{BTreeMap, HashMap};
use std::fmt;

use bytes::Bytes;
use prost::Message as _;
use rand::Rng as _;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Prk};
use trireme_machinery::names;
use trireme_proto::kms::v2::{EncryptedDekSourceType, EncryptedObject};

/// The length of a seed, and of the info that a key is derived from along with it.
pub(super) const SEED_LEN: usize = 32;
const INFO_LEN: usize = 32;
/// The maximum lengths of key ids, encrypted keys and annotations.
const MAX_KEY_ID_BYTES: usize = 1 << 10;
const MAX_DEK_SOURCE_BYTES: usize = 1 << 10;
const MAX_ANNOTATIONS_BYTES: usize = 32 << 10;

/// The source of a value's key: what the KMS plugin needs to decrypt it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct DekSource {
    pub(super) is_seed: bool,
    pub(super) encrypted: Bytes,
    pub(super) key_id: String,
    pub(super) annotations: BTreeMap<String, Bytes>,
}

/// The key material that the plugin decrypted.
pub(super) enum Secret {
    /// A key.
    Key(Box<LessSafeKey>),
    /// A seed from which keys are derived.
    Seed(Prk),
}

// === impl DekSource ===

impl DekSource {
    /// Parses an encrypted value into its key source and data.
    pub(super) fn parse(value: &[u8]) -> Result<(Self, Bytes), String> {
        let object = EncryptedObject::decode(value).map_err(|error| error.to_string())?;
        let is_seed = match EncryptedDekSourceType::try_from(object.encrypted_dek_source_type) {
            Ok(EncryptedDekSourceType::AesGcmKey) => false,
            Ok(EncryptedDekSourceType::HkdfSha256XnonceAesGcmSeed) => true,
            Err(_) => return Err(format!("unknown encryptedDEKSourceType: {}", object.encrypted_dek_source_type)),
        };
        if object.encrypted_data.is_empty() {
            return Err("encrypted data is empty".to_owned());
        }
        let source = Self::new(is_seed, object.encrypted_dek_source, object.key_id, object.annotations)?;
        Ok((source, object.encrypted_data))
    }

    /// Creates a source, with upstream's validation.
    pub(super) fn new(
        is_seed: bool,
        encrypted: Bytes,
        key_id: String,
        annotations: HashMap<String, Bytes>,
    ) -> Result<Self, String> {
        let length = encrypted.len();
        if encrypted.is_empty() {
            return Err("failed to validate encrypted DEK source: encrypted DEK source is empty".to_owned());
        }
        if length > MAX_DEK_SOURCE_BYTES {
            return Err(format!(
                "failed to validate encrypted DEK source: encrypted DEK source is {length} bytes, which exceeds the max \
                 size of {MAX_DEK_SOURCE_BYTES}"
            ));
        }
        check_key_id(&key_id).map_err(|reason| format!("failed to validate key id: {reason}"))?;
        let size: usize = annotations.iter().map(|(key, value)| key.len() + value.len()).sum();
        if size > MAX_ANNOTATIONS_BYTES {
            return Err(format!(
                "failed to validate annotations: total size of annotations is {size}, which exceeds the max size of \
                 {MAX_ANNOTATIONS_BYTES}"
            ));
        }
        for key in annotations.keys() {
            if !key.contains('.') || !names::is_dns1123_subdomain(key).is_empty() {
                let reason = "should be a domain with at least two segments separated by dots";
                return Err(format!("failed to validate annotations: annotations: Invalid value: {key:?}: {reason}"));
            }
        }
        Ok(Self { is_seed, encrypted, key_id, annotations: annotations.into_iter().collect() })
    }

    /// Builds the value to store.
    pub(super) fn wrap(&self, data: Vec<u8>) -> Vec<u8> {
        let kind = if self.is_seed {
            EncryptedDekSourceType::HkdfSha256XnonceAesGcmSeed
        } else {
            EncryptedDekSourceType::AesGcmKey
        };
        let object = EncryptedObject {
            encrypted_data: data.into(),
            key_id: self.key_id.clone(),
            encrypted_dek_source: self.encrypted.clone(),
            annotations: self.annotations.clone().into_iter().collect(),
            encrypted_dek_source_type: kind.into(),
        };
        object.encode_to_vec()
    }
}

/// Validates a plugin's key id.
pub(super) fn check_key_id(key_id: &str) -> Result<(), String> {
    match key_id.len() {
        0 => Err("keyID is empty".to_owned()),
        length if length > MAX_KEY_ID_BYTES => {
            Err(format!("keyID is {length} bytes, which exceeds the max size of {MAX_KEY_ID_BYTES}"))
        }
        _ => Ok(()),
    }
}

// === impl Secret ===

impl Secret {
    /// Creates a secret from the plugin's plaintext.
    pub(super) fn new(is_seed: bool, plaintext: &[u8]) -> Result<Self, String> {
        if !is_seed {
            return aes_key(plaintext)
                .map(|key| Self::Key(Box::new(key)))
                .ok_or_else(|| format!("invalid key size {}", plaintext.len()));
        }
        if plaintext.len() < SEED_LEN {
            return Err(format!("invalid seed length {} used for key generation", plaintext.len()));
        }
        Ok(Self::Seed(Prk::new_less_safe(HKDF_SHA256, plaintext)))
    }

    /// Encrypts a value for its store key. Returns `None` for a secret that is only used to decrypt.
    pub(super) fn encrypt(&self, store_key: &str, value: &[u8]) -> Option<Vec<u8>> {
        let Self::Seed(seed) = self else { return None };
        let mut out = vec![0; INFO_LEN + NONCE_LEN];
        rand::rng().fill_bytes(&mut out);
        let key = derive(seed, &out[..INFO_LEN])?;
        let nonce = Nonce::try_assume_unique_for_key(&out[INFO_LEN..]).ok()?;
        let mut text = value.to_vec();
        key.seal_in_place_append_tag(nonce, Aad::from(store_key.as_bytes()), &mut text).ok()?;
        out.append(&mut text);
        Some(out)
    }

    /// Decrypts data that was encrypted for this store key.
    pub(super) fn decrypt(&self, store_key: &str, data: &[u8]) -> Option<Bytes> {
        match self {
            Self::Key(key) => decrypt(key, store_key, data),
            Self::Seed(seed) => {
                let (info, data) = data.split_at_checked(INFO_LEN)?;
                decrypt(&derive(seed, info)?, store_key, data)
            }
        }
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

fn aes_key(plaintext: &[u8]) -> Option<LessSafeKey> {
    UnboundKey::new(&AES_256_GCM, plaintext).ok().map(LessSafeKey::new)
}

/// Derives a key from a seed and `info`.
fn derive(seed: &Prk, info: &[u8]) -> Option<LessSafeKey> {
    let parts = [info];
    let key = seed.expand(&parts, &AES_256_GCM).ok()?;
    Some(LessSafeKey::new(UnboundKey::from(key)))
}

fn decrypt(key: &LessSafeKey, store_key: &str, data: &[u8]) -> Option<Bytes> {
    let (nonce, text) = data.split_at_checked(NONCE_LEN)?;
    let nonce = Nonce::try_assume_unique_for_key(nonce).ok()?;
    let mut text = text.to_vec();
    let length = key.open_in_place(nonce, Aad::from(store_key.as_bytes()), &mut text).ok()?.len();
    text.truncate(length);
    Some(text.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "/registry/secrets/a/b";

    fn source() -> DekSource {
        let annotations = HashMap::from([("a.example".to_owned(), Bytes::from("x"))]);
        DekSource::new(true, Bytes::from("sealed"), "1".to_owned(), annotations).unwrap()
    }

    /// Generated with Go's crypto/hkdf and crypto/cipher from a seed of bytes 0 to 31, info of 100 to 131 and a nonce
    /// of 200 to 211.
    #[test]
    fn envelope_matches_upstream() {
        let seed: Vec<u8> = (0..32).collect();
        let nonce: Vec<u8> = (200..212).collect();
        let encrypted = |text: &str| [nonce.clone(), hex::decode(text).unwrap()].concat();
        let derived = [(100..132).collect(), encrypted("161b7e791fbd4beb0e6f9e58e2ee4e7211b6")].concat();
        assert_eq!(Secret::new(true, &seed).unwrap().decrypt(KEY, &derived).unwrap(), "{}");
        let direct = encrypted("6a050310d8ee6336ba5d0195917dddfc4dea");
        assert_eq!(Secret::new(false, &seed).unwrap().decrypt(KEY, &direct).unwrap(), "{}");
    }

    #[test]
    fn ciphertext_is_bound_to_its_key() {
        let secret = Secret::new(true, &[7; 32]).unwrap();
        let (first, second) = (secret.encrypt(KEY, b"{}").unwrap(), secret.encrypt(KEY, b"{}").unwrap());
        assert_ne!(first[..INFO_LEN], second[..INFO_LEN], "each value has a key of its own");
        let (parsed, data) = DekSource::parse(&source().wrap(first)).unwrap();
        assert_eq!(parsed, source());
        assert_eq!(secret.decrypt(KEY, &data).unwrap(), "{}");
        assert!(secret.decrypt("/registry/secrets/a/c", &data).is_none());
        assert!(Secret::new(false, &[7; 32]).unwrap().encrypt(KEY, b"{}").is_none());
    }

    #[test]
    fn validates_plugin_responses() {
        let check = |encrypted: usize, key_id: usize, annotation: &str| {
            let annotations = HashMap::from([(annotation.to_owned(), Bytes::new())]);
            DekSource::new(true, vec![0; encrypted].into(), "k".repeat(key_id), annotations).err()
        };
        assert_eq!(check(1, 1, "a.example"), None);
        assert!(check(0, 1, "a.example").unwrap().ends_with("encrypted DEK source is empty"));
        assert!(check(1025, 1, "a.example").unwrap().contains("is 1025 bytes, which exceeds the max size of 1024"));
        assert!(check(1, 0, "a.example").unwrap().ends_with("keyID is empty"));
        assert!(check(1, 1, "example").unwrap().contains("at least two segments"));
        assert!(DekSource::parse(b"\xff").is_err());
    }
}
