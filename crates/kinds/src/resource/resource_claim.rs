//! ResourceClaim (v1 of resource.k8s.io).

use serde_json::Value;
use trireme_machinery::meta;

use super::claim;
use crate::check::JsonField;
use crate::declarative::validate_immutable;
use crate::definition::Definition;
use crate::json;
use crate::table::{AGE, NAME, TableColumn, column, literal};

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("resource.k8s.io", "v1", "ResourceClaim", "resourceclaims")
        .returns_deleted_object()
        .status(super::claim_status::strategy())
        .table(TABLE)
        .validator(|claim, errors| claim::validate(&JsonField::field(claim, "spec"), errors))
        .update_validator(|new, old, errors| {
            validate_immutable(&JsonField::root(new), &JsonField::root(old), "spec", errors)
        })
}

/// The columns of `kubectl get`.
static TABLE: &[TableColumn] = &[
    NAME,
    column(
        "State",
        "string",
        literal("A summary of the current state (allocated, pending, reserved, etc.)."),
        |o, _| state(o).into(),
    ),
    AGE,
];

fn state(claim: &Value) -> String {
    let mut states = Vec::new();
    if meta::is_deleting(claim) {
        states.push("deleted");
    }
    if json::at(claim, "status.allocation").is_null() {
        if !meta::is_deleting(claim) {
            states.push("pending");
        }
    } else {
        states.push("allocated");
        if !json::list(claim, "status.reservedFor").is_empty() {
            states.push("reserved");
        }
    }
    states.join(",")
}
