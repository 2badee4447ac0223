//! Removes the fields that a manager no longer applies, unless another manager owns them.

use std::borrow::Cow;

use serde_json::Value;

use super::author::SYSTEM_FIELDS;
use super::managers::Manager;
use super::merge::{field_set, remove_fields, with_parent_fields};
use super::set::Set;
use super::typed::TypeRef;
use super::versions::{ActiveVersions, ConversionError, Version, Versions};

/// The pruning of one apply.
pub(super) struct Pruner<'a, V> {
    pub(super) versions: &'a ActiveVersions<'a, V>,
    /// The manager's entry from its previous apply.
    pub(super) last_applied: &'a Manager,
    /// The fields that the manager applies now.
    pub(super) applied: &'a Set,
    /// All other managers.
    pub(super) others: &'a [Manager],
}

impl<V: Versions> Pruner<'_, V> {
    /// Removes everything that was last applied, in the version it was applied in, and then restores the fields that
    /// each version's managers own.
    pub(super) async fn prune(&self, merged: Value) -> Result<Value, ConversionError> {
        let versions = self.versions;
        let (request_version, version) = (versions.request, versions.with_paths_of(self.last_applied));
        let ty = version.root();
        let full = versions.convert(Cow::Borrowed(&merged), request_version, version).await?;
        let (all_paths, last) = (paths(ty, &full), with_parent_fields(ty, &self.last_applied.fields.set()));

        let mut pruned = self.restore_owned(version, &full, all_paths.clone(), &remove_fields(ty, &full, &last));
        // The manager must not remove unowned fields, such as defaults.
        let prunable = all_paths.intersection(&last);
        let mut removed = missing(ty, prunable.clone(), &pruned);
        for other in versions.with_different_paths(version) {
            if removed.is_empty() {
                break;
            }
            let full = versions.convert(Cow::Borrowed(&merged), request_version, other).await?;
            let partial = versions.convert(Cow::Owned(pruned), version, other).await?;
            let partial = self.restore_owned(other, &full, paths(other.root(), &full), &partial);
            pruned = versions.convert(Cow::Owned(partial), other, version).await?.into_owned();
            removed = missing(ty, prunable.clone(), &pruned);
        }
        if removed.is_empty() {
            return Ok(merged);
        }
        Ok(versions
            .convert(Cow::Owned(remove_fields(ty, &full, &removed)), version, request_version)
            .await?
            .into_owned())
    }

    /// Restores to `partial` the fields of `full` that this version's managers own. `all_paths` holds the paths of
    /// `full`.
    fn restore_owned(&self, version: &Version, full: &Value, all_paths: Set, partial: &Value) -> Value {
        let ty = version.root();
        let mut unowned = missing(ty, all_paths, partial);
        if version.api_version == self.versions.request.api_version {
            unowned.remove(&with_parent_fields(ty, self.applied));
        }
        for other in self.others {
            if self.versions.with_paths_of(other).api_version == version.api_version {
                unowned.remove(&with_parent_fields(ty, &other.fields.set()));
            }
        }
        // The converter needs to identify the object.
        unowned.remove(&with_parent_fields(ty, &SYSTEM_FIELDS));
        remove_fields(ty, full, &unowned)
    }
}

/// The paths of an object's fields, including their parents.
fn paths(ty: TypeRef<'_>, object: &Value) -> Set {
    with_parent_fields(ty, &field_set(ty, object))
}

/// The paths in `candidates` that the object lacks.
fn missing(ty: TypeRef<'_>, mut candidates: Set, object: &Value) -> Set {
    candidates.remove(&paths(ty, object));
    candidates
}
