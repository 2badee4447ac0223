//! ResourceQuota (v1).

use crate::check::JsonField;
use crate::core::pod_spec;
use crate::internal;
use serde_json::Value;
use trireme_machinery::field::{self, ErrorList};

use crate::definition::Definition;
use crate::strategy::Strategy;
use crate::table::{AGE, NAME, TableColumn, column, literal};
use crate::{cells, json};

/// The definition of this kind.
pub(crate) fn definition() -> Definition {
    Definition::new("", "v1", "ResourceQuota", "resourcequotas")
        .tracks_usage()
        .returns_deleted_object()
        .short_names(&["quota"])
        .status(Strategy::with_validation(validate_status))
        .table(TABLE)
        .validator(validate)
        .update_validator(validate_update)
        .warn_on_create(warnings)
}

/// The columns of `kubectl get`.
static TABLE: &[TableColumn] = &[
    NAME,
    column(
        "Request",
        "string",
        literal("Request represents a minimum amount of cpu/memory that a container may consume."),
        |o, _| format_usage(o, false).into(),
    ),
    column(
        "Limit",
        "string",
        literal(
            "Limits control the maximum amount of cpu/memory that a container may use independent of contention on the node.",
        ),
        |o, _| format_usage(o, true).into(),
    ),
    AGE,
];

/// Used and hard amounts of the requests, or of the limits.
fn format_usage(quota: &Value, limits: bool) -> String {
    let hard = json::at(quota, "status.hard").as_object();
    let used = json::at(quota, "status.used");
    let amounts: Vec<String> = hard
        .into_iter()
        .flatten()
        .filter(|(resource, _)| resource.starts_with("limits.") == limits)
        .map(|(resource, hard)| format!("{resource}: {}/{}", cells::quantity(&used[resource]), cells::quantity(hard)))
        .collect();
    amounts.join(", ")
}

const OPERATOR_MUST_BE_EXISTS: &str = "must be 'Exists' when scope is any of ResourceQuotaScopeTerminating, ResourceQuotaScopeNotTerminating, ResourceQuotaScopeBestEffort, ResourceQuotaScopeNotBestEffort or ResourceQuotaScopeCrossNamespacePodAffinity";
const UNSUPPORTED_SCOPE: &str = "unsupported scope applied to resource";
const SCOPES: [&str; 7] = [
    "Terminating",
    "NotTerminating",
    "BestEffort",
    "NotBestEffort",
    "PriorityClass",
    "CrossNamespacePodAffinity",
    "VolumeAttributesClass",
];

fn validate(quota: &Value, errors: &mut ErrorList) {
    let spec = JsonField::field(quota, "spec");
    validate_amounts(&spec, "hard", errors);
    let scopes = spec.list("scopes");
    if scopes.iter().any(|s| !SCOPES.contains(&s.text())) {
        spec.invalid("scopes", "unsupported scope", errors);
    }
    let hard = spec.entries("hard");
    let unsupported: Vec<&str> =
        SCOPES.into_iter().filter(|scope| hard.iter().any(|(resource, _)| !scope_applies(scope, resource))).collect();
    if scopes.iter().any(|scope| unsupported.contains(&scope.text())) {
        spec.invalid("scopes", UNSUPPORTED_SCOPE, errors);
    }
    if has_conflict(&Vec::from_iter(scopes.iter().map(JsonField::text))) {
        spec.invalid("scopes", "conflicting scopes", errors);
    }
    let selector = spec.get("scopeSelector");
    let path = selector.path.child("matchExpressions");
    let selected: Vec<&str> =
        selector.list("matchExpressions").iter().map(|expression| expression.str("scopeName")).collect();
    if selected.iter().any(|scope| unsupported.contains(scope)) {
        errors.push(
            field::invalid(&path, selector.value, UNSUPPORTED_SCOPE)
                .with_formatted_value(internal::format("core.v1.ScopeSelector", selector.value)),
        );
    }
    if has_conflict(&selected) {
        errors.push(field::invalid(&path, &spec.value["scopes"], "conflicting scopes"));
    }
    for expression in selector.list("matchExpressions") {
        let (scope, operator) = (expression.str("scopeName"), expression.str("operator"));
        let values = expression.list("values");
        if !SCOPES.contains(&scope) {
            errors.push(field::invalid(&path.child("scopeName"), scope, "unsupported scope"));
        }
        if SCOPES.contains(&scope)
            && !matches!(scope, "PriorityClass" | "VolumeAttributesClass")
            && operator != "Exists"
        {
            errors.push(field::invalid(&path.child("operator"), operator, OPERATOR_MUST_BE_EXISTS));
        }
        match operator {
            "In" | "NotIn" if values.is_empty() => {
                let detail = "must be at least one value when `operator` is 'In' or 'NotIn' for scope selector";
                errors.push(field::required(&path.child("values"), detail));
            }
            "Exists" | "DoesNotExist" if !values.is_empty() => {
                let detail = "must be no value when `operator` is 'Exist' or 'DoesNotExist' for scope selector";
                errors.push(field::invalid(&path.child("values"), expression.get("values").value, detail));
            }
            "In" | "NotIn" | "Exists" | "DoesNotExist" => {}
            other => errors.push(field::invalid(&path.child("operator"), other, "not a valid selector operator")),
        }
    }
}

/// Whether a quota with this scope can limit a resource.
fn scope_applies(scope: &str, resource: &str) -> bool {
    match scope {
        _ if !pod_spec::is_quota_resource(resource) => true,
        "BestEffort" => resource == "pods",
        "VolumeAttributesClass" => matches!(resource, "persistentvolumeclaims" | "requests.storage"),
        _ => matches!(resource.rsplit('.').next(), Some("pods" | "cpu" | "memory")),
    }
}

/// Whether the scopes include a pair of opposites.
fn has_conflict(scopes: &[&str]) -> bool {
    let opposites = [["BestEffort", "NotBestEffort"], ["Terminating", "NotTerminating"]];
    opposites.iter().any(|pair| pair.iter().all(|scope| scopes.contains(scope)))
}

fn validate_update(new: &Value, old: &Value, errors: &mut ErrorList) {
    validate(new, errors);
    let (spec, old_spec) = (JsonField::field(new, "spec"), JsonField::field(old, "spec"));
    let scopes = |spec: &JsonField<'_>| {
        let mut scopes: Vec<String> = spec.list("scopes").iter().map(|s| s.text().to_owned()).collect();
        scopes.sort();
        scopes.dedup();
        scopes
    };
    if scopes(&spec) != scopes(&old_spec) {
        spec.invalid("scopes", "field is immutable", errors);
    }
}

fn validate_status(new: &Value, _: &Value, errors: &mut ErrorList) {
    for key in ["hard", "used"] {
        validate_amounts(&JsonField::field(new, "status"), key, errors);
    }
}

fn validate_amounts(parent: &JsonField<'_>, key: &str, errors: &mut ErrorList) {
    for (resource, amount) in parent.entries(key) {
        pod_spec::validate_quota_resource_name(resource, &amount.path, errors);
        pod_spec::validate_quantity(resource, &amount, errors);
    }
}

/// Warns about request quotas that exceed their limit quotas.
fn warnings(quota: &Value) -> Vec<String> {
    let hard = JsonField::field(quota, "spec").get("hard");
    let amount = |name: String| Some((hard.get(&name).quantity()?, name));
    let warning = |resource: &str| {
        let bare = || amount(resource.to_owned()).filter(|_| matches!(resource, "cpu" | "memory"));
        let (request, request_name) = amount(format!("requests.{resource}")).or_else(bare)?;
        let (limit, limit_name) = amount(format!("limits.{resource}"))?;
        (request > limit)
            .then(|| format!("ResourceQuota {request_name} ({request}) should be less than {limit_name} ({limit})"))
    };
    ["cpu", "memory", "storage", "ephemeral-storage"].into_iter().filter_map(warning).collect()
}
