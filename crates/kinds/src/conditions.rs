//! Validates conditions of the standard form, `metav1.Condition` (upstream's `ValidateConditions`).

use std::collections::HashSet;

use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::names;

use crate::check::JsonField;

const MAX_REASON_BYTES: usize = 1024;
const MAX_MESSAGE_BYTES: usize = 32 * 1024;

/// Checks the `conditions` of a status.
pub(crate) fn validate(status: &JsonField<'_>, errors: &mut ErrorList) {
    let mut seen = HashSet::new();
    for condition in status.list("conditions") {
        if !seen.insert(condition.str("type")) {
            errors.push(field::duplicate(&condition.path, condition.str("type")));
        }
        if condition.required_with_detail("type", "is required", errors) {
            condition.validate_name("type", names::is_qualified_name, errors);
        }
        condition.required_one_of("status", &["False", "True", "Unknown"], errors);
        if condition.int("observedGeneration") < 0 {
            condition.invalid("observedGeneration", "must be greater than or equal to zero", errors);
        }
        condition.required_non_null("lastTransitionTime", errors);
        condition.required_name("reason", is_reason, errors);
        condition.validate_max_bytes("reason", MAX_REASON_BYTES, errors);
        condition.validate_max_bytes("message", MAX_MESSAGE_BYTES, errors);
    }
}

fn is_reason(reason: &str) -> Vec<String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "_,:".contains(c);
    if reason.starts_with(|c: char| c.is_ascii_alphabetic())
        && reason.chars().all(is_allowed)
        && !reason.ends_with([',', ':'])
    {
        return Vec::new();
    }
    vec![names::regex_error(
        "a condition reason must start with alphabetic character, optionally followed by a string of alphanumeric \
         characters or '_,:', and must end with an alphanumeric character or '_'",
        "[A-Za-z]([A-Za-z0-9_,:]*[A-Za-z0-9_])?",
        &["my_name", "MY_NAME", "MyName", "ReasonA,ReasonB", "ReasonA:ReasonB"],
    )]
}
