//! The update strategy of a subresource: the fields that it resets, prepares and validates.

use std::fmt;
use std::sync::Arc;

use serde_json::Value;
use trireme_machinery::field::ErrorList;
use trireme_machinery::tree;

use crate::fn_hooks::{ValidateUpdateFn, WarningsFn};
use crate::hooks::Context;

/// The path from an object to one of its fields.
pub(crate) type FieldPath = &'static [&'static str];
/// Prepares a new object (the first argument), given the old one.
type Prepare = fn(&mut Value, &Value, &Context<'_>);
/// Validates an update.
type Validate = dyn Fn(&Value, &Value, &Context<'_>) -> ErrorList + Send + Sync;

/// The strategy for updates through a subresource. Every constructor requires a choice of validation.
#[derive(Clone)]
pub struct Strategy {
    reset: Vec<FieldPath>,
    unowned: Vec<FieldPath>,
    prepare: Prepare,
    validate: Arc<Validate>,
    warn: WarningsFn,
}

impl Strategy {
    /// A strategy whose validation needs more than the two objects, such as the time or a schema.
    pub(crate) fn new(validate: impl Fn(&Value, &Value, &Context<'_>) -> ErrorList + Send + Sync + 'static) -> Self {
        Self {
            reset: Vec::new(),
            unowned: Vec::new(),
            prepare: |_, _, _| {},
            validate: Arc::new(validate),
            warn: |_| Vec::new(),
        }
    }

    /// A strategy that validates the new object against the old.
    pub(crate) fn with_validation(check: ValidateUpdateFn) -> Self {
        Self::new(move |new, old, _| {
            let mut errors = ErrorList::new();
            check(new, old, &mut errors);
            errors
        })
    }

    /// A strategy for which upstream validates only the metadata.
    pub(crate) fn metadata_validation_only() -> Self {
        Self::with_validation(|_, _, _| {})
    }

    /// Resets the field to its old value, so the client does not take ownership of it.
    pub(crate) fn resets(mut self, field: FieldPath) -> Self {
        self.reset.push(field);
        self.never_owns(field)
    }

    /// The client does not take ownership of the field, even by changing it.
    pub(crate) fn never_owns(mut self, field: FieldPath) -> Self {
        self.unowned.push(field);
        self
    }

    /// Sets the function that runs after the fields are reset.
    pub(crate) fn with_prepare(mut self, prepare: Prepare) -> Self {
        self.prepare = prepare;
        self
    }

    /// Sets the warnings.
    pub(crate) fn with_warnings(mut self, warn: WarningsFn) -> Self {
        self.warn = warn;
        self
    }

    /// The warnings about an object that was written.
    pub fn warnings(&self, new: &Value) -> Vec<String> {
        (self.warn)(new)
    }

    /// The fields that a client does not take ownership of.
    pub(crate) fn unowned_fields(&self) -> &[FieldPath] {
        &self.unowned
    }

    /// Resets and prepares the new object.
    pub(crate) fn prepare(&self, new: &mut Value, old: &Value, ctx: &Context<'_>) {
        for field in &self.reset {
            match field {
                ["metadata"] => reset_metadata(new, old),
                field => reset(new, old, field),
            }
        }
        (self.prepare)(new, old, ctx);
    }

    /// Validates the update, except for the metadata.
    pub(crate) fn validate(&self, new: &Value, old: &Value, ctx: &Context<'_>) -> ErrorList {
        (self.validate)(new, old, ctx)
    }
}

impl fmt::Debug for Strategy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Strategy").field("reset", &self.reset).finish_non_exhaustive()
    }
}

/// Resets a field to its value in the old object, or removes it if it was absent.
pub(crate) fn reset(new: &mut Value, old: &Value, field: &[&str]) {
    match tree::get(old, field) {
        // The field is usually unchanged, and comparing is cheaper than copying.
        previous if previous == tree::get(new, field) => {}
        Some(previous) => tree::set(new, field, previous.clone()),
        None => _ = tree::remove(new, field),
    }
}

/// Resets the client-writable metadata, except for managed fields (upstream's `ResetObjectMetaForStatus`).
pub(crate) fn reset_metadata(new: &mut Value, old: &Value) {
    for key in ["labels", "annotations", "finalizers", "ownerReferences", "deletionTimestamp"] {
        reset(new, old, &["metadata", key]);
    }
}
