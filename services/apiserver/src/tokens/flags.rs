//! Loads the keys and audiences that the flags specify.

use std::path::Path;

use super::{SigningKey, VerifyingKey};
use crate::config::Config;
use crate::error::Error;

/// The API server's own audiences: the configured ones, or else its issuers.
#[must_use]
pub(crate) fn audiences(config: &Config) -> Vec<String> {
    if config.api_audiences.is_empty() { config.service_account_issuer.clone() } else { config.api_audiences.clone() }
}

/// The key that signs service account tokens.
pub(crate) fn signing_key(config: &Config) -> Result<Option<SigningKey>, Error> {
    let Some(path) = &config.service_account_signing_key_file else { return Ok(None) };
    let key =
        SigningKey::from_pem(&read(path)?).map_err(|reason| Error::InvalidConfig { path: path.clone(), reason })?;
    Ok(Some(key))
}

/// The keys that verify service account tokens; the signing key is one of them.
pub(crate) fn verifying_keys(config: &Config) -> Result<Vec<VerifyingKey>, Error> {
    let mut keys: Vec<VerifyingKey> = Vec::new();
    for path in config.service_account_key_file.iter().chain(&config.service_account_signing_key_file) {
        let found = VerifyingKey::all_from_pem(&read(path)?)
            .map_err(|reason| Error::InvalidConfig { path: path.clone(), reason })?;
        for key in found {
            if !keys.contains(&key) {
                keys.push(key);
            }
        }
    }
    Ok(keys)
}

fn read(path: &Path) -> Result<Vec<u8>, Error> {
    std::fs::read(path).map_err(|source| Error::ReadConfig { path: path.to_owned(), source })
}
