//! The status that both kinds of the group have.

use std::collections::HashSet;

use serde_json::Value;
use trireme_machinery::field::{self, ErrorList};

use crate::check::JsonField;
use crate::strategy::Strategy;

/// Only conditions can be written, and their types must be unique.
pub(super) fn strategy() -> Strategy {
    Strategy::with_validation(validate).resets(&["metadata"])
}

fn validate(new: &Value, _: &Value, errors: &mut ErrorList) {
    let mut seen = HashSet::new();
    for condition in JsonField::field(new, "status").list("conditions") {
        if !seen.insert(condition.str("type")) {
            errors.push(field::duplicate(&condition.path.child("type"), condition.str("type")));
        }
        condition.required("type", errors);
    }
}
