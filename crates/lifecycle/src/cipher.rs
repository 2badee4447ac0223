//! Encrypts one message with a random secret that is used for no other. So the nonce is constant, and the secret needs no
//! stretching.

use anyhow::Context as _;
use ring::{
    aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey},
    digest::{SHA256, digest},
};

pub(crate) fn encrypt(secret: &[u8], mut data: Vec<u8>) -> anyhow::Result<Vec<u8>> {
    let sealed = key(secret).and_then(|key| key.seal_in_place_append_tag(nonce(), Aad::empty(), &mut data).ok());
    sealed.map(|()| data).context("failed to encrypt the keys")
}

/// `None` if the secret is wrong.
pub(crate) fn decrypt(secret: &[u8], mut data: Vec<u8>) -> Option<Vec<u8>> {
    key(secret)?.open_in_place(nonce(), Aad::empty(), &mut data).ok().map(|text| text.to_vec())
}

fn key(secret: &[u8]) -> Option<LessSafeKey> {
    UnboundKey::new(&CHACHA20_POLY1305, digest(&SHA256, secret).as_ref()).ok().map(LessSafeKey::new)
}

fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; 12])
}
