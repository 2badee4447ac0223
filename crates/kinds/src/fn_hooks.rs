//! Hooks assembled from a few functions, since most kinds have only a table and a validator.

use serde_json::Value;
use trireme_machinery::field::ErrorList;

use crate::hooks::{Context, Hooks};
use crate::table::{DEFAULT_COLUMNS, TableColumn};

/// Validates an object.
pub(crate) type ValidateFn = fn(&Value, &mut ErrorList);
/// Validates a new object (the first argument) against the old one.
pub(crate) type ValidateUpdateFn = fn(&Value, &Value, &mut ErrorList);

/// Returns the warnings for a written object.
pub(crate) type WarningsFn = fn(&Value) -> Vec<String>;

/// A kind's hooks, as a set of functions.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FnHooks {
    /// The columns of `kubectl get`.
    pub(crate) table: &'static [TableColumn],
    /// Validates a new object.
    pub(crate) validate: Option<ValidateFn>,
    /// Validates an update. If unset, the new object is validated as on create.
    pub(crate) validate_update: Option<ValidateUpdateFn>,
    /// Warns about settings that are allowed but have no effect.
    pub(crate) warn: Option<WarningsFn>,
    /// Like `warn`, on create only.
    pub(crate) warn_on_create: Option<WarningsFn>,
}

impl FnHooks {
    /// The hooks of a kind that declares none.
    pub(crate) const EMPTY: Self =
        Self { table: DEFAULT_COLUMNS, validate: None, validate_update: None, warn: None, warn_on_create: None };
}

impl Hooks for FnHooks {
    fn table(&self) -> &'static [TableColumn] {
        self.table
    }

    fn validate(&self, obj: &Value, _: &Context<'_>) -> ErrorList {
        let mut errors = ErrorList::new();
        if let Some(check) = self.validate {
            check(obj, &mut errors);
        }
        errors
    }

    fn validate_update(&self, new: &Value, old: &Value, ctx: &Context<'_>) -> ErrorList {
        let Some(check_update) = self.validate_update else { return self.validate(new, ctx) };
        let mut errors = ErrorList::new();
        check_update(new, old, &mut errors);
        errors
    }

    fn warnings(&self, obj: &Value, old: Option<&Value>, _: &Context<'_>) -> Vec<String> {
        let on_create = self.warn_on_create.filter(|_| old.is_none());
        self.warn.into_iter().chain(on_create).flat_map(|warn| warn(obj)).collect()
    }
}
