//! Hooks assembled from a few functions, since most kinds have only a table and a validator.

use serde_json::Value;
use trireme_machinery::field::ErrorList;

use crate::hooks::{Context, Hooks};
use crate::table::{PLAIN, TableColumn};

/// Says what is wrong with an object.
pub(crate) type Check = fn(&Value, &mut ErrorList);
/// Says what is wrong with a new object (first) that takes the place of an old one.
pub(crate) type CheckUpdate = fn(&Value, &Value, &mut ErrorList);

/// Says what a client is warned of that writes an object.
pub(crate) type Warn = fn(&Value) -> Vec<String>;

/// Such rules.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Declared {
    /// What `kubectl get` shows.
    pub(crate) table: &'static [TableColumn],
    /// Checks a new object.
    pub(crate) check: Option<Check>,
    /// Checks an update; without it, the new object is checked as if it were created.
    pub(crate) check_update: Option<CheckUpdate>,
    /// Warns of what is allowed and does nothing.
    pub(crate) warn: Option<Warn>,
    /// The same, of a new object only.
    pub(crate) warn_on_create: Option<Warn>,
}

impl Declared {
    /// Those of a kind that says nothing.
    pub(crate) const NOTHING: Self =
        Self { table: PLAIN, check: None, check_update: None, warn: None, warn_on_create: None };
}

impl Hooks for Declared {
    fn table(&self) -> &'static [TableColumn] {
        self.table
    }

    fn validate(&self, obj: &Value, _: &Context<'_>) -> ErrorList {
        let mut errors = ErrorList::new();
        if let Some(check) = self.check {
            check(obj, &mut errors);
        }
        errors
    }

    fn validate_update(&self, new: &Value, old: &Value, ctx: &Context<'_>) -> ErrorList {
        let Some(check_update) = self.check_update else { return self.validate(new, ctx) };
        let mut errors = ErrorList::new();
        check_update(new, old, &mut errors);
        errors
    }

    fn warnings(&self, obj: &Value, old: Option<&Value>, _: &Context<'_>) -> Vec<String> {
        let on_create = self.warn_on_create.filter(|_| old.is_none());
        self.warn.into_iter().chain(on_create).flat_map(|warn| warn(obj)).collect()
    }
}
