//! Validators that workloads share: selectors, templates, replicas and percentages.

use serde_json::Value;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::labels::Selector;
use trireme_machinery::names;

use crate::check::{JsonField, NOT_NEGATIVE};
use crate::core::pod_spec;

/// Validates that a workload's selector is set and non-empty. `kind` is used in the error for an empty one.
pub(crate) fn validate_selector(spec: &JsonField<'_>, kind: &str, errors: &mut ErrorList) {
    if !spec.has("selector") {
        errors.push(field::required(&spec.path.child("selector"), ""));
        return;
    }
    validate_non_empty_selector(spec, kind, errors);
}

/// Validates that a workload's selector, if it is set, is well-formed and non-empty.
pub(crate) fn validate_non_empty_selector(spec: &JsonField<'_>, kind: &str, errors: &mut ErrorList) {
    let Some(selector) = spec.get_opt("selector") else { return };
    spec.validate_selector("selector", errors);
    if selector.is_empty("matchLabels") && selector.is_empty("matchExpressions") {
        errors.push(field::invalid(&selector.path, selector.value, format!("empty selector is invalid for {kind}")));
    }
}

/// The template's labels must match the selector; with `check_empty`, an empty selector is checked too.
/// `invalid_detail` is the message for an invalid selector.
pub(crate) fn validate_template_labels(
    spec: &JsonField<'_>,
    check_empty: bool,
    invalid_detail: Option<&str>,
    errors: &mut ErrorList,
) {
    let selector_node = spec.get("selector");
    let selector = match Selector::from_label_selector(selector_node.value) {
        Ok(selector) => selector,
        Err(_) => {
            if let Some(invalid_detail) = invalid_detail {
                errors.push(field::invalid(&selector_node.path, selector_node.value, invalid_detail));
            }
            return;
        }
    };
    if spec.has("selector") && selector.is_empty() && !check_empty {
        return;
    }
    let labels = spec.get("template").get("metadata").get("labels");
    let no_labels = serde_json::Map::new();
    if !spec.has("selector") || !selector.matches(labels.value.as_object().unwrap_or(&no_labels)) {
        errors.push(field::invalid(&labels.path, labels.value, "`selector` does not match template `labels`"));
    }
}

/// Validates a template whose Pods must always restart. `kind` names the workload.
pub(crate) fn validate_restart_policy_always(template: &JsonField<'_>, kind: &str, errors: &mut ErrorList) {
    let pod = template.get("spec");
    if pod.str("restartPolicy") != "Always" {
        errors.push(field::not_supported(&pod.path.child("restartPolicy"), &pod.str("restartPolicy"), ["Always"]));
    }
    pod.forbidden("activeDeadlineSeconds", &format!("activeDeadlineSeconds in {kind} is not Supported"), errors);
}

/// Validates a workload's template.
pub(crate) fn validate_template(spec: &JsonField<'_>, errors: &mut ErrorList) {
    errors.extend(pod_spec::validate_template(&spec.get("template")));
}

/// The value must be a non-negative number or a percentage.
pub(crate) fn validate_int_or_percent(node: &JsonField<'_>, errors: &mut ErrorList) {
    match node.value {
        Value::String(text) => {
            errors.extend(names::is_percent(text).into_iter().map(|m| field::invalid(&node.path, node.value, m)))
        }
        value => {
            if let Some(number) = value.as_i64().filter(|n| *n < 0) {
                errors.push(field::invalid(&node.path, &number, NOT_NEGATIVE));
            }
        }
    }
}

/// A percentage must not exceed 100.
pub(crate) fn validate_at_most_100_percent(node: &JsonField<'_>, errors: &mut ErrorList) {
    if percent(node).is_some_and(|p| p > 100) {
        errors.push(field::invalid(&node.path, node.value, "must not be greater than 100%"));
    }
}

fn percent(node: &JsonField<'_>) -> Option<i64> {
    let text = node.value.as_str().filter(|t| names::is_percent(t).is_empty())?;
    text.trim_end_matches('%').parse().ok()
}

/// The numeric value of an integer or a percentage.
pub(crate) fn int_or_percent_value(node: &JsonField<'_>) -> i64 {
    percent(node).or_else(|| node.value.as_i64()).or_else(|| node.value.as_str()?.parse().ok()).unwrap_or_default()
}

/// Validates the status of a ReplicaSet or ReplicationController.
pub(crate) fn validate_replicas_status(new: &Value, _: &Value, errors: &mut ErrorList) {
    validate_status_counts(
        new,
        &["fullyLabeledReplicas", "readyReplicas", "availableReplicas"],
        "readyReplicas",
        errors,
    );
}

/// Validates the counts of a status: none is negative or above `replicas`, and available does not exceed ready.
pub(crate) fn validate_status_counts(obj: &Value, counts: &[&str], ready_label: &str, errors: &mut ErrorList) {
    let status = JsonField::field(obj, "status");
    for key in counts.iter().chain(&["replicas", "observedGeneration", "collisionCount", "terminatingReplicas"]) {
        status.validate_nonnegative(key, errors);
    }
    let exceeds = |key: &str, other: &str| status.int(key) > status.int(other);
    for key in counts.iter().filter(|k| **k != "unavailableReplicas" && exceeds(k, "replicas")) {
        status.invalid(key, "cannot be greater than status.replicas", errors);
    }
    if exceeds("availableReplicas", "readyReplicas") {
        status.invalid("availableReplicas", format!("cannot be greater than {ready_label}"), errors);
    }
}

/// The collision count must not decrease.
pub(crate) fn validate_collision_count(new: &Value, old: &Value, errors: &mut ErrorList) {
    let count = |obj: &Value| obj["status"]["collisionCount"].as_i64();
    if let Some(previous) = count(old)
        && count(new).is_none_or(|current| current < previous)
    {
        let path = JsonField::field(new, "status").path.child("collisionCount");
        errors.push(field::invalid(&path, &count(new).unwrap_or_default(), "cannot be decremented"));
    }
}
