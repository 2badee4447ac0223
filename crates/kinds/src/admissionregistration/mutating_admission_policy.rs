//! MutatingAdmissionPolicy (v1 of admissionregistration.k8s.io).

use serde_json::Value;
use trireme_cel::Type;
use trireme_machinery::field::{self, ErrorList};

use super::expressions::made;
use super::validating_admission_policy::param_kind;
use crate::cells;
use crate::check::Node;
use crate::definition::Definition;
use crate::rules::NameRule;
use crate::table::{AGE, NAME, TableColumn, column, words};

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("admissionregistration.k8s.io", "v1", "MutatingAdmissionPolicy", "mutatingadmissionpolicies")
        .free_finalizers()
        .names(NameRule::Configuration)
        .cluster()
        .category("api-extensions")
        .generation()
        .conditional_update()
        .table(TABLE)
        .check(validate)
}

/// The columns of `kubectl get`.
static TABLE: &[TableColumn] = &[
    NAME,
    column(
        "Mutations",
        "integer",
        words("Mutation indicates the number of mutations rules defined in this configuration"),
        |o, _| cells::count(o, "spec.mutations"),
    ),
    column(
        "ParamKind",
        "string",
        words("ParamKind specifies the kind of resources used to parameterize this policy"),
        |o, _| param_kind(o).into(),
    ),
    AGE,
];

fn validate(obj: &Value, errors: &mut ErrorList) {
    let spec = Node::of(obj, "spec");
    let names = super::validate::policy(&spec, true, errors);
    spec.required_as("mutations", "mutations must contain at least one item", errors);
    for mutation in spec.list("mutations") {
        let (own, other, ty) = match mutation.str("patchType") {
            "JSONPatch" => ("jsonPatch", "applyConfiguration", "JSONPatch"),
            "ApplyConfiguration" => ("applyConfiguration", "jsonPatch", "ApplyConfiguration"),
            _ => {
                mutation.required_one_of("patchType", &["ApplyConfiguration", "JSONPatch"], errors);
                continue;
            }
        };
        match mutation.given(own) {
            None => {
                let why = format!("must be specified when patchType is {ty}");
                errors.push(field::required(&mutation.path.child(own), why));
            }
            Some(patch) => {
                let made = if ty == "JSONPatch" { made("JSONPatch") } else { made("Object") };
                let made = made.map_or(Type::Dyn, Type::Object);
                let wanted = if ty == "JSONPatch" { Type::list(made) } else { made };
                super::validate::expression(&patch, "expression", &names, &[wanted], "", errors);
            }
        }
        if mutation.has(other) {
            let why = format!("must not be specified when patchType is {ty}");
            errors.push(field::invalid(&mutation.path.child(other), &format!("{{{other}}}"), why));
        }
    }
    spec.required_one_of("reinvocationPolicy", &["IfNeeded", "Never"], errors);
}
