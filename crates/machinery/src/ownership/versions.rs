//! Managers that wrote different versions of a kind.
//!
//! A field's path may differ between versions, so field sets are never converted. The objects are converted instead, and a
//! write is compared in each manager's version (structured-merge-diff, `merge.Updater`).

use std::borrow::Cow;
use std::sync::Arc;

use serde_json::Value;

use super::author::SYSTEM_FIELDS;
use super::compare::compare;
use super::managers::Manager;
use super::set::Set;
use super::typed::Typed;
use crate::meta;
use crate::schema::{Schema, TypeId, zero};

/// One version of a kind, as a write sees it.
#[derive(Debug, Clone)]
pub struct Version {
    /// Its `apiVersion`.
    pub api_version: String,
    /// The types.
    pub schema: Arc<Schema>,
    /// The type of the object.
    pub ty: TypeId,
    /// Whether the schema may have been another one when a manager wrote, as that of a custom resource.
    pub evolves: bool,
    /// What the write does not change, whatever it says.
    pub ignored: Set,
}

/// The other versions of a kind. They are asked only about an object that has a manager of another version.
pub trait Versions: Sync {
    /// The version of that name; None if the kind has it no more.
    fn find(&self, api_version: &str) -> Option<Version>;

    /// Whether a field has the same path in all of them, so that nothing has to be converted.
    fn share_paths(&self) -> bool;

    /// An object, or a part of one, in another version.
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

/// The [`Versions`] of a kind that has no other.
#[derive(Debug, Clone, Copy)]
pub struct OneVersion;

/// The versions of one write: its own, and those of the object's managers.
pub(super) struct InUse<'a, V> {
    pub(super) own: &'a Version,
    others: Vec<Version>,
    versions: &'a V,
}

/// What a write does to the fields of one version.
pub(super) struct Effect {
    /// They are new, or have another value.
    pub(super) taken: Set,
    /// They are gone.
    pub(super) removed: Set,
}

/// What it does to those of each version in use.
pub(super) struct Effects<'a> {
    pub(super) own: Effect,
    others: Vec<(&'a str, Effect)>,
}

// === impl Version ===

impl Version {
    /// The object in which nothing is set.
    pub fn empty(&self) -> Value {
        zero::zero(&self.schema, self.ty)
    }

    pub(super) fn root(&self) -> Typed<'_> {
        Typed::new(&self.schema, self.ty)
    }

    pub(super) fn effect(&self, old: &Value, new: &Value) -> Effect {
        let comparison = compare(self.root(), old, new, [&SYSTEM_FIELDS, &self.ignored]);
        let mut taken = comparison.added;
        taken.add(comparison.modified);
        Effect { taken, removed: comparison.removed }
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

// === impl InUse ===

impl<'a, V: Versions> InUse<'a, V> {
    /// Finds the version of each manager and reconciles its fields with it. Managers whose version is gone are dropped.
    pub(super) fn reconcile(own: &'a Version, versions: &'a V, managers: &mut Vec<Manager>) -> Self {
        let mut in_use = Self { own, others: Vec::new(), versions };
        managers.retain_mut(|manager| {
            if in_use.of(manager).is_none() {
                in_use.others.extend(versions.find(&manager.api_version));
            }
            let Some(version) = in_use.of(manager) else { return false };
            if version.evolves {
                manager.fields.reconcile(version.root());
            }
            true
        });
        in_use
    }

    fn all(&self) -> impl Iterator<Item = &Version> {
        std::iter::once(self.own).chain(&self.others)
    }

    fn of(&self, manager: &Manager) -> Option<&Version> {
        self.all().find(|version| version.api_version == manager.api_version)
    }

    /// A version that has a manager's paths; if it can be, the write's own.
    pub(super) fn with_paths_of(&self, manager: &Manager) -> &Version {
        self.of(manager).filter(|_| !self.versions.share_paths()).unwrap_or(self.own)
    }

    /// The versions whose paths may differ from those of this one.
    pub(super) fn unlike(&self, version: &Version) -> Vec<&Version> {
        self.all().filter(|other| !self.are_alike(version, other)).collect()
    }

    fn are_alike(&self, one: &Version, other: &Version) -> bool {
        one.api_version == other.api_version || self.versions.share_paths()
    }

    /// An object with the paths of another version.
    pub(super) async fn convert<'v>(
        &self,
        object: Cow<'v, Value>,
        from: &Version,
        to: &Version,
    ) -> Result<Cow<'v, Value>, ConversionError> {
        if self.are_alike(from, to) {
            return Ok(object);
        }
        // Boxed, so that the many writes that convert nothing carry no room for it.
        Box::pin(self.versions.convert(object.into_owned(), &from.api_version, &to.api_version)).await.map(Cow::Owned)
    }

    /// What the write does that makes `new` of `old`. Both are of its own version.
    pub(super) async fn effects(&self, old: &Value, new: &Value) -> Result<Effects<'_>, ConversionError> {
        let mut others = Vec::new();
        for version in &self.others {
            let old = if meta::uid(old).is_empty() {
                Cow::Owned(version.empty())
            } else {
                self.convert(Cow::Borrowed(old), self.own, version).await?
            };
            let new = self.convert(Cow::Borrowed(new), self.own, version).await?;
            others.push((version.api_version.as_str(), version.effect(&old, &new)));
        }
        Ok(Effects { own: self.own.effect(old, new), others })
    }
}

// === impl Effects ===

impl Effects<'_> {
    /// The effect in a manager's version.
    pub(super) fn on(&self, manager: &Manager) -> &Effect {
        let other = self.others.iter().find(|(api_version, _)| *api_version == manager.api_version);
        other.map_or(&self.own, |(_, effect)| effect)
    }
}
