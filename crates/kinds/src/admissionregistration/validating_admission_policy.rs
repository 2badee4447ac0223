//! ValidatingAdmissionPolicy (v1 of admissionregistration.k8s.io).

use std::collections::HashSet;

use serde_json::Value;
use trireme_cel::Type;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::meta;
use trireme_machinery::names;

use super::validate::expression;
use crate::check::JsonField;
use crate::conditions;
use crate::definition::Definition;
use crate::rules::NameRule;
use crate::strategy::Strategy;
use crate::table::{AGE, NAME, TableColumn, column, literal};
use crate::{cells, json};

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("admissionregistration.k8s.io", "v1", "ValidatingAdmissionPolicy", "validatingadmissionpolicies")
        .allow_any_finalizer()
        .name_rule(NameRule::Configuration)
        .cluster_scoped()
        .category("api-extensions")
        .tracks_generation()
        .status(Strategy::with_validation(validate_status).resets(&["metadata"]))
        .requires_resource_version()
        .table(TABLE)
        .validator(validate)
}

/// The columns of `kubectl get`.
static TABLE: &[TableColumn] = &[
    NAME,
    column(
        "Validations",
        "integer",
        literal("Validations indicates the number of validation rules defined in this configuration"),
        |o, _| cells::count(o, "spec.validations"),
    ),
    column(
        "ParamKind",
        "string",
        literal("ParamKind specifies the kind of resources used to parameterize this policy"),
        |o, _| param_kind(o).into(),
    ),
    AGE,
];

/// The kind of a policy's parameters.
pub(crate) fn param_kind(policy: &Value) -> String {
    match json::at(policy, "spec.paramKind") {
        Value::Null => "<unset>".to_owned(),
        kind => format!("{}/{}", json::str(kind, "apiVersion"), json::str(kind, "kind")),
    }
}

const MAX_AUDIT_ANNOTATIONS: usize = 20;
/// The maximum length of an audit annotation's `valueExpression`.
const MAX_AUDIT_VALUE_BYTES: usize = 5 * 1024;

fn validate(obj: &Value, errors: &mut ErrorList) {
    let spec = JsonField::field(obj, "spec");
    let env = super::validate::policy(&spec, false, errors);
    if spec.is_empty("validations") && spec.is_empty("auditAnnotations") {
        for key in ["validations", "auditAnnotations"] {
            spec.required_with_detail(key, "validations or auditAnnotations must contain at least one item", errors);
        }
    }
    for validation in spec.list("validations") {
        expression(&validation, "expression", &env, &[Type::Bool], "expression is not specified", errors);
        for key in ["messageExpression", "message"] {
            let text = validation.str(key);
            if !text.is_empty() && text.trim().is_empty() {
                validation.invalid(key, "must be non-empty if specified", errors);
            } else if !text.is_empty() && key == "messageExpression" {
                expression(&validation, key, &env.clone().for_message_expression(), &[Type::String], "", errors);
            }
        }
        if validation.str("message").trim().contains(['\n', '\r']) {
            validation.invalid("message", "must not contain line breaks", errors);
        }
        validation.one_of("reason", &["Forbidden", "Invalid", "RequestEntityTooLarge"], errors);
    }
    let annotations = spec.list("auditAnnotations");
    if annotations.len() > MAX_AUDIT_ANNOTATIONS {
        let detail = format!("must not have more than {MAX_AUDIT_ANNOTATIONS} auditAnnotations");
        spec.invalid("auditAnnotations", detail, errors);
    }
    let mut seen = HashSet::new();
    for annotation in annotations {
        let (name, key, at) = (meta::name(obj), annotation.str("key"), annotation.path.child("key"));
        if name.is_empty() {
            errors.push(field::invalid(&at, key, "requires metadata.name be non-empty"));
        } else {
            let qualified = format!("{name}/{key}");
            errors.extend(names::is_qualified_name(&qualified).into_iter().map(|m| field::invalid(&at, &qualified, m)));
        }
        if annotation.str("valueExpression").trim().len() > MAX_AUDIT_VALUE_BYTES {
            let detail = format!("must not exceed {MAX_AUDIT_VALUE_BYTES} bytes in length");
            errors.push(field::required(&annotation.path.child("valueExpression"), detail));
        } else {
            let expected = [Type::String, Type::Null];
            expression(&annotation, "valueExpression", &env, &expected, "valueExpression is not specified", errors);
        }
        if seen.contains(&key) {
            errors.push(field::duplicate(&at, key));
        }
        seen.insert(key);
    }
}

fn validate_status(new: &Value, _: &Value, errors: &mut ErrorList) {
    let status = JsonField::field(new, "status");
    for warning in status.get("typeChecking").list("expressionWarnings") {
        warning.required("warning", errors);
        if warning.str("fieldRef").trim().is_empty() {
            errors.push(field::required(&warning.path.child("fieldRef"), ""));
        }
    }
    conditions::validate(&status, errors);
}
