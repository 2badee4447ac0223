//! Removes the fields that a manager no longer applies, unless another manager owns them.

use std::borrow::Cow;

use serde_json::Value;

use super::author::SYSTEM_FIELDS;
use super::managers::Manager;
use super::merge::{field_set, with_fields, without};
use super::set::Set;
use super::typed::Typed;
use super::versions::{ConversionError, InUse, Version, Versions};

/// The pruning of one apply.
pub(super) struct Pruning<'a, V> {
    pub(super) versions: &'a InUse<'a, V>,
    /// The fields that it applies now.
    pub(super) last: &'a Manager,
    /// The configuration that it applies now.
    pub(super) applied: &'a Set,
    /// All other managers.
    pub(super) others: &'a [Manager],
}

impl<V: Versions> Pruning<'_, V> {
    /// Removes everything that was last applied, in the version it was applied in, and then restores the fields that
    /// each version's managers own.
    pub(super) async fn prune(&self, merged: Value) -> Result<Value, ConversionError> {
        let versions = self.versions;
        let (own, version) = (versions.own, versions.with_paths_of(self.last));
        let ty = version.root();
        let whole = versions.convert(Cow::Borrowed(&merged), own, version).await?;
        let (all, last) = (paths(ty, &whole), with_fields(ty, &self.last.fields.set()));

        let mut pruned = self.with_owned(version, &whole, all.clone(), &without(ty, &whole, &last));
        // The manager must not remove unowned fields, such as defaults.
        let prunable = all.intersection(&last);
        let mut gone = missing(ty, prunable.clone(), &pruned);
        for other in versions.unlike(version) {
            if gone.is_empty() {
                break;
            }
            let whole = versions.convert(Cow::Borrowed(&merged), own, other).await?;
            let part = versions.convert(Cow::Owned(pruned), version, other).await?;
            let part = self.with_owned(other, &whole, paths(other.root(), &whole), &part);
            pruned = versions.convert(Cow::Owned(part), other, version).await?.into_owned();
            gone = missing(ty, prunable.clone(), &pruned);
        }
        if gone.is_empty() {
            return Ok(merged);
        }
        Ok(versions.convert(Cow::Owned(without(ty, &whole, &gone)), version, own).await?.into_owned())
    }

    /// Restores to `part` the fields of `whole` that this version's managers own. `all` holds the paths of `whole`.
    fn with_owned(&self, version: &Version, whole: &Value, all: Set, part: &Value) -> Value {
        let ty = version.root();
        let mut unowned = missing(ty, all, part);
        if version.api_version == self.versions.own.api_version {
            unowned.remove(&with_fields(ty, self.applied));
        }
        for other in self.others {
            if self.versions.with_paths_of(other).api_version == version.api_version {
                unowned.remove(&with_fields(ty, &other.fields.set()));
            }
        }
        // The converter needs to identify the object.
        unowned.remove(&with_fields(ty, &SYSTEM_FIELDS));
        without(ty, whole, &unowned)
    }
}

/// The paths of an object's fields, including their parents.
fn paths(ty: Typed<'_>, object: &Value) -> Set {
    with_fields(ty, &field_set(ty, object))
}

/// The paths in `some` that the object lacks.
fn missing(ty: Typed<'_>, mut some: Set, object: &Value) -> Set {
    some.remove(&paths(ty, object));
    some
}
