//! The part of an object that the collector caches. It is small, since the leader has one for every object.

use std::sync::Arc;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use serde::Deserialize;
use trireme_client::{Cacheable, MetaObject, ObjectKey, parse_revision};
use trireme_machinery::meta::{FOREGROUND, ORPHAN};
use trireme_machinery::shard::Identity;

/// The ownership metadata of an object of any kind.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(from = "MetaObject")]
pub(super) struct Vertex {
    pub(super) key: ObjectKey,
    pub(super) uid: Box<str>,
    /// The resourceVersion as text, since an aggregated API's need not be a number.
    pub(super) version: Box<str>,
    pub(super) owners: Arc<[OwnerReference]>,
    pub(super) deleting: bool,
    /// It has the finalizer [`FOREGROUND`].
    pub(super) foreground: bool,
    /// It has the finalizer [`ORPHAN`].
    pub(super) orphan: bool,
}

// === impl Vertex ===

impl Vertex {
    /// Whether it waits for its dependents to be deleted.
    pub(super) fn is_deleting_dependents(&self) -> bool {
        self.deleting && self.foreground
    }
}

impl From<MetaObject> for Vertex {
    fn from(object: MetaObject) -> Self {
        let has = |finalizer: &str| object.metadata.finalizers.iter().flatten().any(|f| f == finalizer);
        Self {
            key: object.key(),
            uid: object.uid().into(),
            deleting: object.is_deleting(),
            foreground: has(FOREGROUND),
            orphan: has(ORPHAN),
            version: object.metadata.resource_version.unwrap_or_default().into(),
            owners: object.metadata.owner_references.unwrap_or_default().into(),
        }
    }
}

impl Cacheable for Vertex {
    fn identity(&self) -> Identity<'_> {
        Identity { namespace: &self.key.namespace, name: &self.key.name, uid: &self.uid }
    }
    fn revision(&self) -> i64 {
        parse_revision(Some(&self.version))
    }
    fn is_deleting(&self) -> bool {
        self.deleting
    }
}
