//! Server-side apply
//! ([KEP-555](https://github.com/kubernetes/enhancements/tree/master/keps/sig-api-machinery/555-server-side-apply)).

use serde_json::Value;

use super::author::{FieldWriter, SYSTEM_FIELDS};
use super::check::schema_violations;
use super::last_applied::{self, KUBECTL};
use super::managers::{self, APPLY, Form, Manager, UPDATE};
use super::merge::{field_set, merge};
use super::prune::Pruner;
use super::set::{Element, Set};
use super::versions::{ActiveVersions, ConversionError, Effects, Versions};
use crate::meta;

/// The manager of the fields that existed before the first apply.
const BEFORE_FIRST_APPLY: &str = "before-first-apply";

/// Why a configuration was not applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ApplyError {
    /// A schema mismatch. Each entry is a path and a reason.
    SchemaMismatch(Vec<String>),
    /// The configuration changes fields that other managers own.
    Conflict(Vec<Conflict>),
    /// The object cannot be converted to another manager's version.
    Conversion(ConversionError),
}

/// A field that another manager owns.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Conflict {
    /// The other manager's display name.
    pub manager: String,
    /// The path of the field.
    pub field: String,
}

// === impl FieldWriter ===

impl FieldWriter<'_> {
    /// Applies a configuration to `live`, which is empty for a new object. Returns the object with its managed fields.
    /// With `force`, conflicting fields are taken over.
    pub async fn apply(
        &self,
        versions: &impl Versions,
        live: &Value,
        config: &Value,
        force: bool,
    ) -> Result<Value, ApplyError> {
        let ty = self.version.root();
        let violations = schema_violations(ty, config);
        if !violations.is_empty() {
            return Err(ApplyError::SchemaMismatch(violations));
        }
        let mut live = live.clone();
        let mut others = self.take_managers(&mut live);
        let versions = ActiveVersions::reconcile(self.version, versions, &mut others);
        let last = others.iter().position(|manager| self.is_entry_for(manager, APPLY)).map(|at| others.remove(at));

        let applied = field_set(ty, config).without_trees(&self.version.ignored);
        let mut owned = applied.without_trees(&SYSTEM_FIELDS);
        owned.members.remove(&Element::field("metadata"));
        // Usually a manager applies the same fields as last time, and then there are none to prune.
        let is_repeat = last.as_ref().is_some_and(|last| {
            last.api_version == self.version.api_version && last.fields.is_serialized_form_of(&owned)
        });

        let mut new = merge(ty, Some(&live), Some(config)).unwrap_or_default();
        if let Some(last) = last.as_ref().filter(|_| !is_repeat) {
            let pruning = Pruner { versions: &versions, last_applied: last, applied: &applied, others: &others };
            new = pruning.prune(new).await.map_err(ApplyError::Conversion)?;
        }
        let effects = versions.effects(&live, &new).await.map_err(ApplyError::Conversion)?;
        let conflicts = take_fields(&mut others, &effects);
        if !force {
            self.reject_conflicts(conflicts, &live)?;
        }

        let (last_time, last_fields) = last.map(|last| (last.time, last.fields)).unwrap_or_default();
        let time = if new == live { last_time } else { self.time() };
        let fields = if is_repeat { last_fields } else { owned.into() };
        others.push(Manager { fields, ..self.new_entry(APPLY, time, Set::default()) });
        managers::write(&mut new, others);
        if self.manager == KUBECTL {
            last_applied::update_annotation(&mut new, config);
        }
        Ok(new)
    }

    /// Takes the managers out of an object. An untracked object gets one manager that owns all its fields.
    fn take_managers(&self, live: &mut Value) -> Vec<Manager> {
        let managers = managers::read(managers::take(live), Form::Plain).unwrap_or_default();
        if !managers.is_empty() || meta::uid(live).is_empty() {
            return managers;
        }
        let fields = self.version.effect(&self.version.empty(), live).changed;
        vec![FieldWriter { manager: BEFORE_FIRST_APPLY, ..*self }.new_entry(UPDATE, self.time(), fields)]
    }

    /// Rejects conflicts, except those between kubectl and its own client-side apply.
    fn reject_conflicts(&self, mut conflicts: Vec<Conflict>, live: &Value) -> Result<(), ApplyError> {
        if self.manager == KUBECTL && !conflicts.is_empty() {
            let client_side_fields = last_applied::unchanged_paths(self.version, live);
            conflicts.retain(|conflict| !client_side_fields.contains(&conflict.field));
        }
        conflicts.sort_by(|a, b| a.manager.cmp(&b.manager));
        if conflicts.is_empty() { Ok(()) } else { Err(ApplyError::Conflict(conflicts)) }
    }
}

/// Removes the fields that an apply changes or deletes from their managers. Returns the changed ones as conflicts.
fn take_fields(managers: &mut [Manager], effects: &Effects<'_>) -> Vec<Conflict> {
    let mut conflicts = Vec::new();
    for manager in managers {
        let effect = effects.for_manager(manager);
        let contested = manager.fields.intersection(&effect.changed);
        conflicts
            .extend(contested.paths().into_iter().map(|field| Conflict { manager: manager.display_name(), field }));
        manager.fields.remove(&contested);
        manager.fields.remove(&effect.removed);
    }
    conflicts
}
