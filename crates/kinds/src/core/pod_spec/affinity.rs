//! Validates affinities, topology spread constraints and tolerations.

use std::collections::HashMap;

use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::names;
use trireme_machinery::path::Path;

use crate::check::{JsonField, POSITIVE};

const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";

pub(super) fn validate(affinity: &JsonField<'_>, errors: &mut ErrorList) {
    let node_affinity = affinity.get("nodeAffinity");
    if let Some(selector) = node_affinity.get_opt(REQUIRED) {
        validate_node_selector(&selector, true, errors);
    }
    for term in node_affinity.list(PREFERRED) {
        validate_weight(&term, errors);
        validate_node_selector_term(&term.get("preference"), false, errors);
    }
    for key in ["podAffinity", "podAntiAffinity"] {
        let pod_affinity = affinity.get(key);
        for term in pod_affinity.list(REQUIRED) {
            validate_pod_affinity_term(&term, errors);
        }
        for term in pod_affinity.list(PREFERRED) {
            validate_weight(&term, errors);
            validate_pod_affinity_term(&term.get("podAffinityTerm"), errors);
        }
    }
}

fn validate_weight(term: &JsonField<'_>, errors: &mut ErrorList) {
    let weight = term.int("weight");
    if !(1..=100).contains(&weight) {
        errors.push(field::invalid(&term.path.child("weight"), &weight, "must be in the range 1-100"));
    }
}

/// Validates a node selector. With `check_values`, the values must be valid label values.
pub(crate) fn validate_node_selector(selector: &JsonField<'_>, check_values: bool, errors: &mut ErrorList) {
    if selector.required_with_detail("nodeSelectorTerms", "must have at least one node selector term", errors) {
        for term in selector.list("nodeSelectorTerms") {
            validate_node_selector_term(&term, check_values, errors);
        }
    }
}

/// Validates one term of a node selector.
fn validate_node_selector_term(term: &JsonField<'_>, check_values: bool, errors: &mut ErrorList) {
    for requirement in term.list("matchExpressions") {
        let values = requirement.list("values");
        let path = requirement.path.child("values");
        match requirement.str("operator") {
            "In" | "NotIn" if values.is_empty() => {
                errors.push(field::required(&path, "must be specified when `operator` is 'In' or 'NotIn'"))
            }
            "Exists" | "DoesNotExist" if !values.is_empty() => {
                errors.push(field::forbidden(
                    &path,
                    "may not be specified when `operator` is 'Exists' or 'DoesNotExist'",
                ));
            }
            "Gt" | "Lt" if values.len() != 1 => {
                errors.push(field::required(&path, "must be specified single value when `operator` is 'Lt' or 'Gt'"));
            }
            "In" | "NotIn" | "Exists" | "DoesNotExist" | "Gt" | "Lt" => {}
            operator => errors.push(field::invalid(
                &requirement.path.child("operator"),
                operator,
                "not a valid selector operator",
            )),
        }
        validate_label_name(requirement.str("key"), &requirement.path.child("key"), errors);
        if check_values {
            values.iter().for_each(|v| v.validate_value(names::is_label_value, errors));
        }
    }
    for requirement in term.list("matchFields") {
        let values = requirement.list("values");
        match requirement.str("operator") {
            "In" | "NotIn" if values.len() != 1 => {
                let detail = "must be only one value when `operator` is 'In' or 'NotIn' for node field selector";
                errors.push(field::required(&requirement.path.child("values"), detail));
            }
            "In" | "NotIn" => {}
            operator => errors.push(field::invalid(
                &requirement.path.child("operator"),
                operator,
                "not a valid selector operator",
            )),
        }
        match requirement.str("key") {
            "metadata.name" => values.iter().for_each(|v| v.validate_value(names::is_dns1123_subdomain, errors)),
            key => errors.push(field::invalid(&requirement.path.child("key"), key, "not a valid field selector key")),
        }
    }
}

fn validate_label_name(name: &str, path: &Path, errors: &mut ErrorList) {
    errors.extend(names::is_qualified_name(name).into_iter().map(|m| field::invalid(path, name, m)));
}

fn validate_pod_affinity_term(term: &JsonField<'_>, errors: &mut ErrorList) {
    term.validate_selector("labelSelector", errors);
    term.validate_selector("namespaceSelector", errors);
    for namespace in term.list("namespaces") {
        let path = term.path.child("namespace");
        errors.extend(
            names::is_dns1123_label(namespace.text()).into_iter().map(|m| field::invalid(&path, namespace.text(), m)),
        );
    }
    validate_label_keys(term, errors);
    term.required_with_detail("topologyKey", "can not be empty", errors);
    validate_label_name(term.str("topologyKey"), &term.path.child("topologyKey"), errors);
}

/// Validates `matchLabelKeys` and `mismatchLabelKeys`, whose values are taken from the Pod's own labels.
fn validate_label_keys(term: &JsonField<'_>, errors: &mut ErrorList) {
    let selector = term.get_opt("labelSelector");
    for key in ["matchLabelKeys", "mismatchLabelKeys"] {
        let keys = term.list(key);
        if keys.is_empty() {
            continue;
        }
        if selector.is_none() {
            errors.push(field::forbidden(&term.path.child(key), "must not be specified when labelSelector is not set"));
            continue;
        }
        keys.iter().for_each(|k| validate_label_name(k.text(), &k.path, errors));
    }
    let matching = term.list("matchLabelKeys");
    if let Some(selector) = selector {
        let mut selector_keys: Vec<&str> = selector.entries("matchLabels").into_iter().map(|(k, _)| k).collect();
        for expression in selector.list("matchExpressions") {
            let key = expression.str("key");
            if let Some(i) = matching.iter().rposition(|m| m.text() == key)
                && selector_keys.contains(&key)
            {
                errors.push(field::invalid(
                    &term.path.index(i),
                    key,
                    "exists in both matchLabelKeys and labelSelector",
                ));
            }
            selector_keys.push(key);
        }
    }
    let mismatching = term.list("mismatchLabelKeys");
    for key in matching {
        if mismatching.iter().any(|m| m.text() == key.text()) {
            errors.push(field::invalid(&key.path, key.text(), "exists in both matchLabelKeys and mismatchLabelKeys"));
        }
    }
}

pub(super) fn validate_topology_spread(spec: &JsonField<'_>, errors: &mut ErrorList) {
    let constraints = spec.list("topologySpreadConstraints");
    let identity = |c: &JsonField<'_>| format!("{{{}, {}}}", c.str("topologyKey"), c.str("whenUnsatisfiable"));
    let last: HashMap<String, usize> = constraints.iter().enumerate().map(|(i, c)| (identity(c), i)).collect();
    for (i, constraint) in constraints.iter().enumerate() {
        validate_positive(constraint, "maxSkew", errors);
        constraint.required_with_detail("topologyKey", "can not be empty", errors);
        constraint.one_of_even_if_empty("whenUnsatisfiable", &["DoNotSchedule", "ScheduleAnyway"], errors);
        if last.get(&identity(constraint)).is_some_and(|last| i < *last) {
            errors.push(field::duplicate(
                &constraint.path.child("{topologyKey, whenUnsatisfiable}"),
                &identity(constraint),
            ));
        }
        if let Some(domains) = constraint.get_opt("minDomains") {
            validate_positive(constraint, "minDomains", errors);
            let action = constraint.str("whenUnsatisfiable");
            if action != "DoNotSchedule" {
                let detail = format!("can only use minDomains if whenUnsatisfiable=DoNotSchedule, not {action}");
                errors.push(field::invalid(&domains.path, domains.value, detail));
            }
        }
        for key in ["nodeAffinityPolicy", "nodeTaintsPolicy"] {
            constraint.one_of(key, &["Honor", "Ignore"], errors);
        }
        validate_label_keys(constraint, errors);
        constraint.validate_selector("labelSelector", errors);
    }
}

/// Validates the tolerations of a Pod or RuntimeClass.
pub(crate) fn validate_tolerations(parent: &JsonField<'_>, errors: &mut ErrorList) {
    for toleration in parent.list("tolerations") {
        let (key, operator, value, effect) =
            (toleration.str("key"), toleration.str("operator"), toleration.str("value"), toleration.str("effect"));
        if !key.is_empty() {
            validate_label_name(key, &toleration.path.child("key"), errors);
        }
        let path = toleration.path.child("operator");
        if key.is_empty() && operator != "Exists" {
            let detail = "operator must be Exists when `key` is empty, which means \"match all values and all keys\"";
            errors.push(field::invalid(&path, operator, detail));
        }
        if toleration.has("tolerationSeconds") && effect != "NoExecute" {
            let detail = "effect must be 'NoExecute' when `tolerationSeconds` is set";
            errors.push(field::invalid(&toleration.path.child("effect"), effect, detail));
        }
        match operator {
            "" | "Equal" => {
                let messages = names::is_label_value(value);
                if !messages.is_empty() {
                    errors.push(field::invalid(&path, value, messages.join(";")));
                }
            }
            "Exists" if !value.is_empty() => {
                errors.push(field::invalid(&path, value, "value must be empty when `operator` is 'Exists'"))
            }
            "Exists" => {}
            "Lt" | "Gt" => errors.push(field::not_supported(&path, &operator, ["Equal", "Exists", "Lt", "Gt"])),
            other => errors.push(field::not_supported(&path, &other, ["Equal", "Exists"])),
        }
        if !effect.is_empty() {
            toleration.one_of("effect", &["NoSchedule", "PreferNoSchedule", "NoExecute"], errors);
        }
    }
}

/// Validates that a number is positive.
fn validate_positive(node: &JsonField<'_>, key: &str, errors: &mut ErrorList) {
    if node.int(key) <= 0 {
        errors.push(field::invalid(&node.path.child(key), &node.int(key), POSITIVE));
    }
}
