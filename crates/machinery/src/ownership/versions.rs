//! Managers that wrote different versions of a kind.
//!
//! A field's path may differ between versions, so field sets are never converted. The objects are converted instead,
//! and a write is compared in each manager's version (structured-merge-diff, `merge.Updater`).

use std::borrow::Cow;
use std::sync::Arc;

use serde_json::Value;

use super::author::SYSTEM_FIELDS;
use super::compare::compare;
use super::managers::Manager;
use super::set::Set;
use super::typed::TypeRef;
use crate::meta;
use crate::schema::{Schema, TypeId, zero};

/// One version of a kind, as a write sees it.
#[derive(Debug, Clone)]
pub struct Version {
    /// Its `apiVersion`.
    pub api_version: String,
    /// The schema that defines `ty`.
    pub schema: Arc<Schema>,
    /// The type of the object.
    pub ty: TypeId,
    /// Whether the schema may have changed since a manager wrote, as with custom resources.
    pub is_mutable: bool,
    /// The fields that the write cannot change.
    pub ignored: Set,
}

/// The other versions of a kind. They are consulted only if an object has a manager in another version.
pub trait Versions: Sync {
    /// Looks up a version. Returns `None` if the kind no longer has it.
    fn find(&self, api_version: &str) -> Option<Version>;

    /// Whether fields have the same paths in all versions, so that no conversion is needed.
    fn share_paths(&self) -> bool;

    /// Converts a full or partial object to another version.
    fn convert(
        &self,
        object: Value,
        from: &str,
        to: &str,
    ) -> impl Future<Output = Result<Value, ConversionError>> + Send;
}

/// Why an object was not converted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ConversionError(pub String);

/// The [`Versions`] of a kind with a single version.
#[derive(Debug, Clone, Copy)]
pub struct OneVersion;

/// The versions of one write: that of the request, and those of the object's managers.
pub(super) struct ActiveVersions<'a, V> {
    pub(super) request: &'a Version,
    others: Vec<Version>,
    versions: &'a V,
}

/// A write's effect on the fields of one version.
pub(super) struct Effect {
    /// The added or modified fields.
    pub(super) changed: Set,
    /// The removed fields.
    pub(super) removed: Set,
}

/// A write's effect in each version in use.
pub(super) struct Effects<'a> {
    pub(super) request: Effect,
    others: Vec<(&'a str, Effect)>,
}

// === impl Version ===

impl Version {
    /// An empty object.
    pub fn empty(&self) -> Value {
        zero::zero(&self.schema, self.ty)
    }

    pub(super) fn root(&self) -> TypeRef<'_> {
        TypeRef::new(&self.schema, self.ty)
    }

    pub(super) fn effect(&self, old: &Value, new: &Value) -> Effect {
        let comparison = compare(self.root(), old, new, [&SYSTEM_FIELDS, &self.ignored]);
        let mut changed = comparison.added;
        changed.add(comparison.modified);
        Effect { changed, removed: comparison.removed }
    }
}

// === impl OneVersion ===

impl Versions for OneVersion {
    fn find(&self, _api_version: &str) -> Option<Version> {
        None
    }

    fn share_paths(&self) -> bool {
        true
    }

    async fn convert(&self, object: Value, _from: &str, _to: &str) -> Result<Value, ConversionError> {
        Ok(object)
    }
}

// === impl ActiveVersions ===

impl<'a, V: Versions> ActiveVersions<'a, V> {
    /// Finds the version of each manager and reconciles its fields with it. Managers whose version no longer exists are
    /// dropped.
    pub(super) fn reconcile(request_version: &'a Version, versions: &'a V, managers: &mut Vec<Manager>) -> Self {
        let mut active = Self { request: request_version, others: Vec::new(), versions };
        managers.retain_mut(|manager| {
            if active.version_of(manager).is_none() {
                active.others.extend(versions.find(&manager.api_version));
            }
            let Some(version) = active.version_of(manager) else { return false };
            if version.is_mutable {
                manager.fields.reconcile(version.root());
            }
            true
        });
        active
    }

    fn all(&self) -> impl Iterator<Item = &Version> {
        std::iter::once(self.request).chain(&self.others)
    }

    fn version_of(&self, manager: &Manager) -> Option<&Version> {
        self.all().find(|version| version.api_version == manager.api_version)
    }

    /// Returns a version with the manager's paths, preferring the request's version.
    pub(super) fn with_paths_of(&self, manager: &Manager) -> &Version {
        self.version_of(manager).filter(|_| !self.versions.share_paths()).unwrap_or(self.request)
    }

    /// The versions whose paths may differ from those of this one.
    pub(super) fn with_different_paths(&self, version: &Version) -> Vec<&Version> {
        self.all().filter(|other| !self.have_same_paths(version, other)).collect()
    }

    fn have_same_paths(&self, a: &Version, b: &Version) -> bool {
        a.api_version == b.api_version || self.versions.share_paths()
    }

    /// Converts an object to the paths of another version.
    pub(super) async fn convert<'v>(
        &self,
        object: Cow<'v, Value>,
        from: &Version,
        to: &Version,
    ) -> Result<Cow<'v, Value>, ConversionError> {
        if self.have_same_paths(from, to) {
            return Ok(object);
        }
        // Boxed, to keep the future small for the many writes that convert nothing.
        Box::pin(self.versions.convert(object.into_owned(), &from.api_version, &to.api_version)).await.map(Cow::Owned)
    }

    /// The effects of changing `old` into `new`, both in the write's version.
    pub(super) async fn effects(&self, old: &Value, new: &Value) -> Result<Effects<'_>, ConversionError> {
        let mut others = Vec::new();
        for version in &self.others {
            let old = if meta::uid(old).is_empty() {
                Cow::Owned(version.empty())
            } else {
                self.convert(Cow::Borrowed(old), self.request, version).await?
            };
            let new = self.convert(Cow::Borrowed(new), self.request, version).await?;
            others.push((version.api_version.as_str(), version.effect(&old, &new)));
        }
        Ok(Effects { request: self.request.effect(old, new), others })
    }
}

// === impl Effects ===

impl Effects<'_> {
    /// The effect in a manager's version.
    pub(super) fn for_manager(&self, manager: &Manager) -> &Effect {
        let other = self.others.iter().find(|(api_version, _)| *api_version == manager.api_version);
        other.map_or(&self.request, |(_, effect)| effect)
    }
}
