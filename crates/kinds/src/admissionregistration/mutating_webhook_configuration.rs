//! MutatingWebhookConfiguration (v1 of admissionregistration.k8s.io).

use crate::cells;
use crate::definition::Definition;
use crate::rules::NameRule;
use crate::table::{AGE, NAME, TableColumn, column, literal};
use serde_json::Value;
use trireme_machinery::field::ErrorList;

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new(
        "admissionregistration.k8s.io",
        "v1",
        "MutatingWebhookConfiguration",
        "mutatingwebhookconfigurations",
    )
    .allow_any_finalizer()
    .name_rule(NameRule::Configuration)
    .cluster_scoped()
    .category("api-extensions")
    .tracks_generation()
    .requires_resource_version()
    .table(TABLE)
    .validator(validate)
    .warn(super::excluded::warnings)
}

/// The columns of `kubectl get`.
static TABLE: &[TableColumn] = &[
    NAME,
    column(
        "Webhooks",
        "integer",
        literal("Webhooks indicates the number of webhooks registered in this configuration"),
        |o, _| cells::count(o, "webhooks"),
    ),
    AGE,
];

fn validate(obj: &Value, errors: &mut ErrorList) {
    super::validate::webhooks(obj, true, errors);
}
