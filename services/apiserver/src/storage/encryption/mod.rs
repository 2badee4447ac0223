//! Encryption at rest, configured by upstream's EncryptionConfiguration.
//!
//! A resource has a list of providers. The first encrypts, and each decrypts the values with its prefix, such as
//! `k8s:enc:aesgcm:v1:<key name>:`. A value that another provider decrypted is *stale*: any update rewrites it, which
//! is how keys are rotated. KMS providers are in [`super::kms`].

mod cipher;
mod configuration;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::watch;
use trireme_machinery::gvk::GroupResource;

use super::kms::Kms;
use crate::error::{Error, ValueError};
use cipher::Cipher;

/// The prefix of every encrypted value.
pub(super) const ENCRYPTED_PREFIX: &[u8] = b"k8s:enc:";

/// Which resources are encrypted, and with which providers.
#[derive(Clone, Default)]
pub(crate) struct Encryption {
    resources: HashMap<GroupResource, Vec<Provider>>,
    plugins: Vec<Arc<Kms>>,
    /// Changes when a KMS plugin reports that it is healthy.
    plugin_healthy: Arc<watch::Sender<()>>,
}

/// A decrypted store value.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Decrypted {
    /// The value.
    pub(crate) value: Bytes,
    /// Whether it would now be encrypted with another key.
    pub(crate) stale: bool,
}

#[derive(Clone)]
enum Provider {
    Identity,
    Key { prefix: String, cipher: Arc<dyn Cipher> },
    Kms(Arc<Kms>),
}

// === impl Encryption ===

impl Encryption {
    /// Reads an EncryptionConfiguration.
    pub(crate) fn load(path: &Path) -> Result<Self, Error> {
        let text = std::fs::read(path).map_err(|source| Error::ReadConfig { path: path.to_owned(), source })?;
        configuration::parse(&text).map_err(|reason| Error::InvalidConfig { path: path.to_owned(), reason })
    }

    /// The KMS plugins. The caller must run [`Kms::poll`] for each.
    pub(crate) fn plugins(&self) -> &[Arc<Kms>] {
        &self.plugins
    }

    /// Changes when a KMS plugin reports that it is healthy, after which unreadable values may be readable.
    pub(crate) fn subscribe_plugin_health(&self) -> watch::Receiver<()> {
        self.plugin_healthy.subscribe()
    }

    /// Fetches the uncached keys of these values from the KMS plugins, so that [`Self::decrypt`] finds them.
    pub(crate) async fn fetch_keys<'v>(&self, values: impl Iterator<Item = &'v Bytes>) {
        if self.plugins.is_empty() {
            return;
        }
        for value in values {
            if let Some((kms, encrypted)) = self.plugin_of(value)
                && let Err(error) = kms.fetch_key(encrypted).await
            {
                tracing::debug!(%error, "failed to fetch the key of a stored value");
            }
        }
    }

    /// Whether decrypting a value needs a key that its KMS plugin has not provided yet.
    pub(crate) fn is_key_missing(&self, value: &Bytes) -> bool {
        self.plugin_of(value).is_some_and(|(kms, encrypted)| !kms.has_key(encrypted))
    }

    fn plugin_of<'v>(&self, value: &'v [u8]) -> Option<(&Arc<Kms>, &'v [u8])> {
        self.plugins.iter().find_map(|kms| Some((kms, value.strip_prefix(kms.prefix().as_bytes())?)))
    }

    /// Returns the providers of the most specific rule for a resource.
    fn providers(&self, resource: &GroupResource) -> &[Provider] {
        let lookup = |name: &GroupResource| self.resources.get(name);
        match lookup(resource).or_else(|| wildcards(resource).iter().find_map(lookup)) {
            Some(providers) => providers,
            None => const { &[Provider::Identity] },
        }
    }

    /// Encrypts a value for its store key.
    pub(crate) fn encrypt(&self, resource: &GroupResource, store_key: &str, value: Bytes) -> Result<Bytes, Error> {
        if is_never_encrypted(resource) {
            return Ok(value);
        }
        let first = self.providers(resource).first().ok_or(ValueError::Unencryptable);
        let encrypted = first.and_then(|provider| provider.encrypt(store_key, value));
        encrypted.map_err(|source| Error::StoredValue { key: store_key.to_owned(), source })
    }

    /// Decrypts a store value. If a rule applies, an unencrypted value needs the `identity` provider.
    pub(crate) fn decrypt(&self, resource: &GroupResource, store_key: &str, value: &Bytes) -> Result<Decrypted, Error> {
        if is_never_encrypted(resource) && !value.starts_with(ENCRYPTED_PREFIX) {
            return Ok(Decrypted { value: value.clone(), stale: false });
        }
        let mut source =
            if value.starts_with(ENCRYPTED_PREFIX) { ValueError::NoProvider } else { ValueError::NotEncrypted };
        for (index, provider) in self.providers(resource).iter().enumerate() {
            match provider.decrypt(store_key, value) {
                Some(Ok(Decrypted { value, stale })) => return Ok(Decrypted { value, stale: stale || index > 0 }),
                Some(Err(error)) => source = error,
                None => {}
            }
        }
        Err(Error::StoredValue { key: store_key.to_owned(), source })
    }
}

/// Node port reservations are never encrypted: they are not served, so they could not be migrated to a new key. Those
/// encrypted by an earlier release are decrypted like any other value.
fn is_never_encrypted(resource: &GroupResource) -> bool {
    resource.group.is_empty() && resource.resource == "rangeallocations"
}

/// The wildcards that cover a resource, most specific first.
fn wildcards(resource: &GroupResource) -> [GroupResource; 2] {
    [GroupResource::new(&*resource.group, "*"), GroupResource::new("*", "*")]
}

// === impl Provider ===

impl Provider {
    fn encrypt(&self, store_key: &str, value: Bytes) -> Result<Bytes, ValueError> {
        match self {
            Self::Identity => Ok(value),
            Self::Key { prefix, cipher } => {
                let encrypted = cipher.encrypt(store_key, &value).ok_or(ValueError::Unencryptable)?;
                Ok([prefix.as_bytes(), &encrypted].concat().into())
            }
            Self::Kms(kms) => kms.encrypt(store_key, &value),
        }
    }

    /// Returns `None` if the value belongs to another provider.
    fn decrypt(&self, store_key: &str, value: &Bytes) -> Option<Result<Decrypted, ValueError>> {
        match self {
            Self::Identity => {
                (!value.starts_with(ENCRYPTED_PREFIX)).then(|| Ok(Decrypted { value: value.clone(), stale: false }))
            }
            Self::Key { prefix, cipher } => {
                let value = cipher.decrypt(store_key, value.strip_prefix(prefix.as_bytes())?)?;
                Some(Ok(Decrypted { value: value.into(), stale: false }))
            }
            Self::Kms(kms) => {
                let decrypted = kms.decrypt(store_key, value.strip_prefix(kms.prefix().as_bytes())?);
                Some(decrypted.map(|(value, stale)| Decrypted { value, stale }))
            }
        }
    }
}
