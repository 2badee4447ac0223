//! ValidatingAdmissionPolicyBinding (v1 of admissionregistration.k8s.io).

use std::collections::HashSet;

use crate::check::JsonField;
use serde_json::Value;
use trireme_machinery::field::{self, ErrorList};

use crate::definition::Definition;
use crate::rules::NameRule;
use crate::table::{AGE, NAME, TableColumn, column, literal};
use crate::{cells, json};

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new(
        "admissionregistration.k8s.io",
        "v1",
        "ValidatingAdmissionPolicyBinding",
        "validatingadmissionpolicybindings",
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

/// The parameters that a binding names.
pub(crate) fn param_ref(binding: &Value) -> String {
    let reference = json::at(binding, "spec.paramRef");
    match (json::str(reference, "name"), json::str(reference, "namespace")) {
        ("", _) => "<unset>".to_owned(),
        (name, "") => format!("*/{name}"),
        (name, namespace) => format!("{namespace}/{name}"),
    }
}

const ACTIONS: &[&str] = &["Audit", "Deny", "Warn"];

fn validate(obj: &Value, errors: &mut ErrorList) {
    let spec = JsonField::field(obj, "spec");
    super::validate::binding(&spec, errors);
    let mut seen = HashSet::new();
    for action in spec.list("validationActions") {
        let text = action.text();
        if !ACTIONS.contains(&text) {
            errors.push(field::not_supported(&action.path, text, ACTIONS));
        }
        if seen.contains(&text) {
            errors.push(field::duplicate(&action.path, text));
        }
        seen.insert(text);
    }
    if seen.contains(&"Deny") && seen.contains(&"Warn") {
        let detail = "must not contain both Deny and Warn (repeating the same validation failure information in the API \
                   response and headers serves no purpose)";
        spec.invalid("validationActions", detail, errors);
    }
    spec.required("validationActions", errors);
}
