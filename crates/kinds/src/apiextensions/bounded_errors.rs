//! A bounded list of errors. Each may repeat a long path, a pattern or a whole `enum`.

use serde_json::Value;
use trireme_machinery::field::{Error, ErrorList};

const MAX_ERRORS: usize = 1000;
const MAX_BYTES: usize = 1 << 20;

/// The first errors found.
#[derive(Default)]
pub(super) struct BoundedErrors {
    errors: ErrorList,
    bytes: usize,
}

impl BoundedErrors {
    /// Adds an error unless the limit has been reached.
    pub(super) fn push(&mut self, error: Error) {
        if !self.is_full() {
            let bad_value = error.bad_value.as_ref().map(Value::to_string).unwrap_or_default();
            self.bytes += size_of::<Error>() + error.field.len() + error.detail.len() + bad_value.len();
            self.errors.push(error);
        }
    }

    pub(super) fn extend(&mut self, other: Self) {
        other.errors.into_iter().for_each(|error| self.push(error));
    }

    pub(super) fn is_full(&self) -> bool {
        self.errors.len() >= MAX_ERRORS || self.bytes >= MAX_BYTES
    }

    pub(super) fn is_empty(&self) -> bool {
        self.errors.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.errors.len()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn into_errors(self) -> ErrorList {
        self.errors
    }
}
