//! The ciphers with keys in the configuration, compatible with upstream's `storage/value/encrypt`.
//!
//! | provider | encrypted value | authenticates |
//! |---|---|---|
//! | `aesgcm` | a nonce of 12 bytes, the ciphertext, its tag | the value and its key in the store |
//! | `secretbox` | a nonce of 24 bytes, the Poly1305 tag, the XSalsa20 ciphertext | the value |
//! | `aescbc` | an IV of 16 bytes, the ciphertext, padded by PKCS #7 | nothing |

use std::marker::PhantomData;

use aes::cipher::block_padding::Pkcs7;
use aes::cipher::{
    BlockCipherDecrypt, BlockCipherEncrypt, BlockModeDecrypt as _, BlockModeEncrypt as _, KeyInit, KeyIvInit as _,
};
use aes::{Aes128, Aes192, Aes256};
use crypto_secretbox::XSalsa20Poly1305;
use crypto_secretbox::aead::{Aead, KeyInit as _};
use ring::aead::{AES_128_GCM, AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};

/// A cipher with its key.
pub(super) trait Cipher: Send + Sync {
    /// Encrypts a value for its store key.
    fn encrypt(&self, store_key: &str, value: &[u8]) -> Option<Vec<u8>>;

    /// Decrypts a value. Returns `None` if it is corrupt or was encrypted with another key.
    fn decrypt(&self, store_key: &str, encrypted: &[u8]) -> Option<Vec<u8>>;
}

/// A cipher that a configuration can name.
#[derive(Debug, Clone, Copy)]
pub(super) enum Algorithm {
    AesGcm,
    AesCbc,
    Secretbox,
}

/// A block cipher in CBC mode, and its key.
struct Cbc<C>(Vec<u8>, PhantomData<C>);

impl Algorithm {
    /// Its name in a configuration, and in the prefix of values.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::AesGcm => "aesgcm",
            Self::AesCbc => "aescbc",
            Self::Secretbox => "secretbox",
        }
    }

    /// Creates the cipher with this key. The error lists the valid key lengths.
    pub(super) fn with_key(self, key: &[u8]) -> Result<Box<dyn Cipher>, &'static str> {
        Ok(match self {
            // Upstream also accepts 24 bytes, but `ring` has no AES-192.
            Self::AesGcm => {
                let key = UnboundKey::new(&AES_128_GCM, key).or_else(|_| UnboundKey::new(&AES_256_GCM, key));
                Box::new(LessSafeKey::new(key.map_err(|_| "[16 32]")?))
            }
            Self::AesCbc => match key.len() {
                16 => Box::new(Cbc::<Aes128>(key.to_vec(), PhantomData)),
                24 => Box::new(Cbc::<Aes192>(key.to_vec(), PhantomData)),
                32 => Box::new(Cbc::<Aes256>(key.to_vec(), PhantomData)),
                _ => return Err("[16 24 32]"),
            },
            Self::Secretbox => Box::new(XSalsa20Poly1305::new_from_slice(key).map_err(|_| "[32]")?),
        })
    }
}

impl Cipher for LessSafeKey {
    fn encrypt(&self, store_key: &str, value: &[u8]) -> Option<Vec<u8>> {
        let nonce: [u8; NONCE_LEN] = rand::random();
        let mut text = value.to_vec();
        self.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(store_key), &mut text).ok()?;
        Some([&nonce[..], &text].concat())
    }

    fn decrypt(&self, store_key: &str, encrypted: &[u8]) -> Option<Vec<u8>> {
        let (nonce, text) = encrypted.split_first_chunk()?;
        let (nonce, mut text) = (Nonce::assume_unique_for_key(*nonce), text.to_vec());
        let length = self.open_in_place(nonce, Aad::from(store_key), &mut text).ok()?.len();
        text.truncate(length);
        Some(text)
    }
}

impl<C: BlockCipherEncrypt + BlockCipherDecrypt + KeyInit + Send + Sync> Cipher for Cbc<C> {
    fn encrypt(&self, _: &str, value: &[u8]) -> Option<Vec<u8>> {
        let iv: [u8; 16] = rand::random();
        let text = cbc::Encryptor::<C>::new_from_slices(&self.0, &iv).ok()?.encrypt_padded_vec::<Pkcs7>(value);
        Some([&iv[..], &text].concat())
    }

    fn decrypt(&self, _: &str, encrypted: &[u8]) -> Option<Vec<u8>> {
        let (iv, text) = encrypted.split_first_chunk::<16>()?;
        cbc::Decryptor::<C>::new_from_slices(&self.0, iv).ok()?.decrypt_padded_vec::<Pkcs7>(text).ok()
    }
}

impl Cipher for XSalsa20Poly1305 {
    fn encrypt(&self, _: &str, value: &[u8]) -> Option<Vec<u8>> {
        let nonce: [u8; 24] = rand::random();
        Some([&nonce[..], &Aead::encrypt(self, &nonce.into(), value).ok()?].concat())
    }

    fn decrypt(&self, _: &str, encrypted: &[u8]) -> Option<Vec<u8>> {
        let (nonce, text) = encrypted.split_first_chunk::<24>()?;
        Aead::decrypt(self, nonce.into(), text).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Decrypts a value that was encrypted with a key of ones and a nonce of twos.
    fn decrypt(algorithm: Algorithm, key_len: usize, nonce_len: usize, text: &str) -> Vec<u8> {
        let encrypted = [vec![2; nonce_len], hex::decode(text).unwrap()].concat();
        algorithm.with_key(&vec![1; key_len]).unwrap().decrypt("/k", &encrypted).unwrap()
    }

    /// Generated with `openssl enc -aes-128-cbc -K 0101… -iv 0202…` and similar commands.
    #[test]
    fn aescbc_decrypts_openssl_output() {
        assert_eq!(decrypt(Algorithm::AesCbc, 16, 16, "d7cd3b7eef98cbade483918bf2bc79f1"), b"{}");
        assert_eq!(decrypt(Algorithm::AesCbc, 24, 16, "d2f57548d42c40a1fbef3354bc1d5192"), b"{}");
        assert_eq!(decrypt(Algorithm::AesCbc, 32, 16, "8da0eac1f2334f91b18dca674fa95c26"), b"{}");
    }

    /// The vector of `TestSecretBox` in Go's `nacl/secretbox`, which upstream uses.
    #[test]
    fn secretbox_decrypts_nacl_output() {
        let text = "8442bc313f4626f1359e3b50122b6ce6fe66ddfe7d39d14e637eb4fd5b45beadab55198df6ab5368\
                    439792a23c87db70acb6156dc5ef957ac04f6276cf6093b84be77ff0849cc33e34b7254d5a8f65ad";
        assert_eq!(decrypt(Algorithm::Secretbox, 32, 24, text), [3; 64]);
    }

    #[test]
    fn encryption_is_randomized_and_detects_corruption() {
        for algorithm in [Algorithm::AesGcm, Algorithm::AesCbc, Algorithm::Secretbox] {
            let cipher = algorithm.with_key(&[1; 32]).unwrap();
            let encrypted = cipher.encrypt("/k", b"{}").unwrap();
            assert_ne!(encrypted, cipher.encrypt("/k", b"{}").unwrap());
            assert_eq!(cipher.decrypt("/k", &encrypted).unwrap(), b"{}");
            assert!((0..encrypted.len()).all(|end| cipher.decrypt("/k", &encrypted[..end]).is_none()), "{algorithm:?}");
        }
    }
}
