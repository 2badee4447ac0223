//! MutatingAdmissionPolicyBinding (v1 of admissionregistration.k8s.io).

use super::validating_admission_policy_binding::param_ref;
use crate::cells;
use crate::check::JsonField;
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
        "MutatingAdmissionPolicyBinding",
        "mutatingadmissionpolicybindings",
    )
    .allow_any_finalizer()
    .name_rule(NameRule::Configuration)
    .cluster_scoped()
    .category("api-extensions")
    .tracks_generation()
    .requires_resource_version()
    .table(TABLE)
    .validator(validate)
}

/// The columns of `kubectl get`.
static TABLE: &[TableColumn] = &[
    NAME,
    column(
        "PolicyName",
        "string",
        literal("PolicyName indicates the policy definition which the policy binding binded to"),
        |o, _| cells::text(o, "spec.policyName"),
    ),
    column(
        "ParamRef",
        "string",
        literal("ParamRef indicates the param resource which sets the configuration param"),
        |o, _| param_ref(o).into(),
    ),
    AGE,
];

fn validate(obj: &Value, errors: &mut ErrorList) {
    let spec = JsonField::field(obj, "spec");
    super::validate::binding(&spec, errors);
    super::validate::mutating_operations(&spec.get("matchResources"), errors);
}
