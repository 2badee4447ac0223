//! The cached forms of quotas, and of objects that are only counted.

use k8s_openapi::api::core::v1::ResourceQuota;
use serde::Deserialize;
use tokio::time::Instant;
use trireme_client::{Cacheable, MetaObject, ObjectKey};
use trireme_machinery::shard::Identity;

/// A quota, and when this version was received.
#[derive(Debug, Clone, Deserialize)]
#[serde(from = "ResourceQuota")]
pub(super) struct CachedQuota {
    pub(super) quota: ResourceQuota,
    pub(super) at: Instant,
}

impl CachedQuota {
    /// The names of its limits.
    pub(super) fn limits(&self) -> impl Iterator<Item = &String> {
        self.quota.spec.iter().flat_map(|spec| spec.hard.iter().flatten()).map(|(limit, _)| limit)
    }
}

impl From<ResourceQuota> for CachedQuota {
    fn from(mut quota: ResourceQuota) -> Self {
        quota.trim();
        Self { quota, at: Instant::now() }
    }
}

impl Cacheable for CachedQuota {
    fn identity(&self) -> Identity<'_> {
        self.quota.identity()
    }
    fn revision(&self) -> i64 {
        self.quota.revision()
    }
    fn is_deleting(&self) -> bool {
        self.quota.is_deleting()
    }
}

/// An object that is only counted.
#[derive(Debug, Clone, Deserialize)]
#[serde(from = "MetaObject")]
pub(super) struct CountedObject {
    key: ObjectKey,
    uid: Box<str>,
    revision: i64,
}

impl From<MetaObject> for CountedObject {
    fn from(object: MetaObject) -> Self {
        Self { key: object.key(), uid: object.uid().into(), revision: object.revision() }
    }
}

impl Cacheable for CountedObject {
    fn identity(&self) -> Identity<'_> {
        Identity { namespace: &self.key.namespace, name: &self.key.name, uid: &self.uid }
    }
    fn revision(&self) -> i64 {
        self.revision
    }
    fn is_deleting(&self) -> bool {
        // It counts until it is removed from the API.
        false
    }
}
