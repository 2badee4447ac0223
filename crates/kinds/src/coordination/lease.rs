//! Lease (v1 of coordination.k8s.io).

use crate::cells;
use crate::check::JsonField;
use crate::definition::Definition;
use crate::table::{AGE, NAME, TableColumn, column, field};
use serde_json::Value;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::names;

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("coordination.k8s.io", "v1", "Lease", "leases")
        .allow_any_finalizer()
        .requires_resource_version()
        .create_on_update()
        .table(TABLE)
        .validator(validate)
}

/// The columns of `kubectl get`.
static TABLE: &[TableColumn] = &[
    NAME,
    column("Holder", "string", field("coordination.v1.LeaseSpec", "holderIdentity"), |o, _| {
        cells::text(o, "spec.holderIdentity")
    }),
    AGE,
];

fn validate(obj: &Value, errors: &mut ErrorList) {
    let spec = JsonField::field(obj, "spec");
    if spec.opt_int("leaseDurationSeconds").is_some_and(|n| n <= 0) {
        spec.invalid("leaseDurationSeconds", "must be greater than 0", errors);
    }
    spec.validate_nonnegative("leaseTransitions", errors);
    if let Some(strategy) = spec.get_opt("strategy") {
        let (text, path) = (strategy.text(), strategy.path.child("strategy"));
        if text.contains('/') {
            errors.extend(names::is_qualified_name(text).into_iter().map(|m| field::invalid(&path, text, m)));
        } else if text != "OldestEmulationVersion" {
            errors.push(field::not_supported(&path, text, ["OldestEmulationVersion"]));
        }
    }
    if !spec.is_empty("preferredHolder") && spec.is_empty("strategy") {
        spec.forbidden("preferredHolder", "may only be specified if `strategy` is defined", errors);
    }
}
