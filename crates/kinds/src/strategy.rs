//! The update strategy of a subresource: the fields that it resets, prepares and validates.

use std::fmt;
use std::sync::Arc;

use serde_json::Value;
use trireme_machinery::field::ErrorList;
use trireme_machinery::tree;

use crate::declared::{CheckUpdate, Warn};
use crate::hooks::Context;

/// The names that lead from an object to one of its fields.
pub(crate) type FieldPath = &'static [&'static str];
/// Completes a new object (first) that takes the place of an old one.
type Prepare = fn(&mut Value, &Value, &Context<'_>);
/// Says what is wrong with it.
type Validate = dyn Fn(&Value, &Value, &Context<'_>) -> ErrorList + Send + Sync;

/// The rules of an update through a subresource. None can be made without saying how it is checked.
#[derive(Clone)]
pub struct Strategy {
    reset: Vec<FieldPath>,
    unowned: Vec<FieldPath>,
    prepare: Prepare,
    validate: Arc<Validate>,
    warn: Warn,
}

impl Strategy {
    /// One whose check needs more than the two objects: the time, or a schema.
    pub(crate) fn new(validate: impl Fn(&Value, &Value, &Context<'_>) -> ErrorList + Send + Sync + 'static) -> Self {
        Self {
            reset: Vec::new(),
            unowned: Vec::new(),
            prepare: |_, _, _| {},
            validate: Arc::new(validate),
            warn: |_| Vec::new(),
        }
    }

    /// One that checks the new object against the old.
    pub(crate) fn checked(check: CheckUpdate) -> Self {
        Self::new(move |new, old, _| {
            let mut errors = ErrorList::new();
            check(new, old, &mut errors);
            errors
        })
    }

    /// One of which upstream checks nothing but the metadata.
    pub(crate) fn unchecked() -> Self {
        Self::checked(|_, _, _| {})
    }

    /// The field stays what it was, and so the writer does not come to own it.
    pub(crate) fn resets(mut self, field: FieldPath) -> Self {
        self.reset.push(field);
        self.never_owns(field)
    }

    /// The writer does not come to own the field, even by changing it.
    pub(crate) fn never_owns(mut self, field: FieldPath) -> Self {
        self.unowned.push(field);
        self
    }

    /// What is done to the object after its fields are reset.
    pub(crate) fn prepared_by(mut self, prepare: Prepare) -> Self {
        self.prepare = prepare;
        self
    }

    /// What the writer is warned of.
    pub(crate) fn warns(mut self, warn: Warn) -> Self {
        self.warn = warn;
        self
    }

    /// The warnings about an object that was written.
    pub fn warnings(&self, new: &Value) -> Vec<String> {
        (self.warn)(new)
    }

    /// The fields that a writer does not come to own.
    pub(crate) fn unowned(&self) -> &[FieldPath] {
        &self.unowned
    }

    /// Makes the new object what it may be.
    pub(crate) fn prepare(&self, new: &mut Value, old: &Value, ctx: &Context<'_>) {
        for field in &self.reset {
            match field {
                ["metadata"] => reset_metadata(new, old),
                field => reset(new, old, field),
            }
        }
        (self.prepare)(new, old, ctx);
    }

    /// What is wrong with it, metadata aside.
    pub(crate) fn validate(&self, new: &Value, old: &Value, ctx: &Context<'_>) -> ErrorList {
        (self.validate)(new, old, ctx)
    }
}

impl fmt::Debug for Strategy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Strategy").field("reset", &self.reset).finish_non_exhaustive()
    }
}

/// Makes a field what it is in the old object, be that absent.
pub(crate) fn reset(new: &mut Value, old: &Value, field: &[&str]) {
    match tree::get(old, field) {
        // Mostly it is the same already, and a look costs less than a copy.
        before if before == tree::get(new, field) => {}
        Some(before) => tree::set(new, field, before.clone()),
        None => _ = tree::remove(new, field),
    }
}

/// Resets what clients can change of the metadata, but for who owns what (upstream's `ResetObjectMetaForStatus`).
pub(crate) fn reset_metadata(new: &mut Value, old: &Value) {
    for key in ["labels", "annotations", "finalizers", "ownerReferences", "deletionTimestamp"] {
        reset(new, old, &["metadata", key]);
    }
}
