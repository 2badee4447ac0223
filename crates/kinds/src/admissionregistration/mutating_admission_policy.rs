//! MutatingAdmissionPolicy (v1 of admissionregistration.k8s.io).

use serde_json::Value;
use trireme_cel::Type;
use trireme_machinery::field::{self, ErrorList};

use super::expressions::patch_object_type;
use super::validating_admission_policy::param_kind;
use crate::cells;
use crate::check::JsonField;
use crate::definition::Definition;
use crate::rules::NameRule;
use crate::table::{AGE, NAME, TableColumn, column, literal};

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("admissionregistration.k8s.io", "v1", "MutatingAdmissionPolicy", "mutatingadmissionpolicies")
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
        "Mutations",
        "integer",
        literal("Mutation indicates the number of mutations rules defined in this configuration"),
        |o, _| cells::count(o, "spec.mutations"),
    ),
    column(
        "ParamKind",
        "string",
        literal("ParamKind specifies the kind of resources used to parameterize this policy"),
        |o, _| param_kind(o).into(),
    ),
    AGE,
];

fn validate(obj: &Value, errors: &mut ErrorList) {
    let spec = JsonField::field(obj, "spec");
    let env = super::validate::policy(&spec, true, errors);
    spec.required_with_detail("mutations", "mutations must contain at least one item", errors);
    for mutation in spec.list("mutations") {
        let (key, other_key, patch_type) = match mutation.str("patchType") {
            "JSONPatch" => ("jsonPatch", "applyConfiguration", "JSONPatch"),
            "ApplyConfiguration" => ("applyConfiguration", "jsonPatch", "ApplyConfiguration"),
            _ => {
                mutation.required_one_of("patchType", &["ApplyConfiguration", "JSONPatch"], errors);
                continue;
            }
        };
        match mutation.get_opt(key) {
            None => {
                let detail = format!("must be specified when patchType is {patch_type}");
                errors.push(field::required(&mutation.path.child(key), detail));
            }
            Some(patch) => {
                let result_type = if patch_type == "JSONPatch" {
                    patch_object_type("JSONPatch")
                } else {
                    patch_object_type("Object")
                };
                let result_type = result_type.map_or(Type::Dyn, Type::Object);
                let expected = if patch_type == "JSONPatch" { Type::list(result_type) } else { result_type };
                super::validate::expression(&patch, "expression", &env, &[expected], "", errors);
            }
        }
        if mutation.has(other_key) {
            let detail = format!("must not be specified when patchType is {patch_type}");
            errors.push(field::invalid(&mutation.path.child(other_key), &format!("{{{other_key}}}"), detail));
        }
    }
    spec.required_one_of("reinvocationPolicy", &["IfNeeded", "Never"], errors);
}
