//! Validates updates of a Pod and its subresources.

mod containers;
mod resource_status;
mod status;

use std::collections::HashSet;

use serde_json::{Map, Value};
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::meta::MIRROR;
use trireme_machinery::path::Path;

use super::pod_spec::{self, APP_ARMOR_PREFIX};
use crate::check::{JsonField, semantic_eq};
use crate::internal::unified_diff;
use crate::json;

pub(crate) use containers::{
    prepare_ephemeral_containers, prepare_resize, validate_ephemeral_containers, validate_resize,
};
pub(crate) use status::validate_status;

const UPDATABLE_FIELDS: &str = "`spec.containers[*].image`,`spec.initContainers[*].image`,`spec.activeDeadlineSeconds`,\
                         `spec.tolerations` (only additions to existing tolerations),\
                         `spec.terminationGracePeriodSeconds` (allow it to be set to 1 if it was previously negative)";

/// Validates an update of the Pod itself.
pub(crate) fn validate_update(new: &Value, old: &Value) -> ErrorList {
    // Most updates change only labels, annotations or finalizers, and the spec was validated when it was stored.
    if new["spec"] == old["spec"] {
        let mut errors = ErrorList::new();
        pod_spec::validate_pod_annotations(new, &mut errors);
        validate_annotation_updates(new, old, &mut errors);
        return errors;
    }
    let mut errors = pod_spec::validate_metadata_and_spec(new);
    validate_annotation_updates(new, old, &mut errors);
    let (spec, old_spec) = (JsonField::field(new, "spec"), JsonField::field(old, "spec"));
    for list in ["containers", "initContainers"] {
        let (containers, old_containers) = (spec.list(list), old_spec.list(list));
        if containers.len() != old_containers.len() {
            errors.push(field::forbidden(&spec.path.child(list), "pod updates may not add or remove containers"));
            return errors;
        }
        for container in containers {
            container.required("image", &mut errors);
            let image = container.str("image");
            if image.trim() != image {
                container.invalid("image", "must not have leading or trailing whitespace", &mut errors);
            }
        }
    }
    match (spec.opt_int("activeDeadlineSeconds"), old_spec.opt_int("activeDeadlineSeconds")) {
        (Some(deadline), _) if !(0..=i64::from(i32::MAX)).contains(&deadline) => {
            spec.validate_range("activeDeadlineSeconds", 0, i64::from(i32::MAX), &mut errors);
            return errors;
        }
        (Some(deadline), Some(old_deadline)) if old_deadline < deadline => {
            spec.invalid("activeDeadlineSeconds", "must be less than or equal to previous value", &mut errors);
            return errors;
        }
        (None, Some(_)) => {
            spec.invalid("activeDeadlineSeconds", "must not update from a positive integer to nil value", &mut errors);
        }
        _ => {}
    }
    validate_only_added_tolerations(&spec, &old_spec, &mut errors);
    validate_only_deleted_gates(&spec, &old_spec, &mut errors);

    // Reset the mutable fields; the rest must be unchanged.
    let mut rest = spec.value.as_object().cloned().unwrap_or_default();
    for list in ["containers", "initContainers"] {
        let containers = rest.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten();
        for (container, old_container) in containers.zip(json::list(old_spec.value, list)) {
            copy_field(container, old_container, "image");
        }
    }
    for key in ["activeDeadlineSeconds", "schedulingGates", "tolerations"] {
        copy_entry(&mut rest, old_spec.value, key);
    }
    if old_spec.int("terminationGracePeriodSeconds") < 0 && spec.int("terminationGracePeriodSeconds") == 1 {
        copy_entry(&mut rest, old_spec.value, "terminationGracePeriodSeconds");
    }
    if !old_spec.is_empty("schedulingGates") {
        validate_gated_placement(&spec, &old_spec, &mut rest, &mut errors);
    }
    let rest = Value::Object(rest);
    if !semantic_eq(&rest, old_spec.value) {
        let diff = unified_diff("core.v1.PodSpec", old_spec.value, &rest);
        errors.push(field::forbidden(
            &spec.path,
            format!("pod updates may not change fields other than {UPDATABLE_FIELDS}\n{diff}"),
        ));
    }
    errors
}

/// A Pod with scheduling gates may change its placement constraints, but only to narrow them.
fn validate_gated_placement(
    spec: &JsonField<'_>,
    old_spec: &JsonField<'_>,
    rest: &mut Map<String, Value>,
    errors: &mut ErrorList,
) {
    let narrowed = old_spec
        .entries("nodeSelector")
        .into_iter()
        .all(|(key, value)| spec.get("nodeSelector").value.get(key) == Some(value.value));
    if !narrowed {
        let detail = "only additions to spec.nodeSelector are allowed (no mutations or deletions)";
        spec.invalid("nodeSelector", detail, errors);
    }
    copy_entry(rest, old_spec.value, "nodeSelector");

    const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
    let terms = spec.get("affinity").get("nodeAffinity").get(REQUIRED).get("nodeSelectorTerms");
    let old_terms = old_spec.get("affinity").get("nodeAffinity").get(REQUIRED).list("nodeSelectorTerms");
    let new_terms = terms.items();
    if !old_terms.is_empty() && old_terms.len() != new_terms.len() {
        errors.push(field::invalid(
            &terms.path,
            terms.value,
            "no additions/deletions to non-empty NodeSelectorTerms list are allowed",
        ));
    } else {
        for (term, old) in new_terms.iter().zip(&old_terms) {
            let only_adds = ["matchExpressions", "matchFields"].iter().all(|list| {
                let (new, old) = (json::list(term.value, list), json::list(old.value, list));
                new.starts_with(old)
            }) && !(old.is_empty("matchExpressions")
                && old.is_empty("matchFields")
                && !(term.is_empty("matchExpressions") && term.is_empty("matchFields")));
            if !only_adds {
                let detail = "only additions are allowed (no mutations or deletions)";
                errors.push(field::invalid(&term.path, term.value, detail));
            }
        }
    }
    let mut affinity = rest.remove("affinity").unwrap_or_else(|| Value::Object(Map::new()));
    copy_field(&mut affinity, old_spec.get("affinity").value, "nodeAffinity");
    if old_spec.has("affinity") || affinity.as_object().is_some_and(|kinds| !kinds.is_empty()) {
        rest.insert("affinity".to_owned(), affinity);
    }
}

/// Tolerations may be added, and their seconds may change.
fn validate_only_added_tolerations(spec: &JsonField<'_>, old_spec: &JsonField<'_>, errors: &mut ErrorList) {
    let without_seconds = |toleration: &Value| {
        let mut copy = toleration.clone();
        if let Some(map) = copy.as_object_mut() {
            map.remove("tolerationSeconds");
        }
        copy
    };
    let tolerations: HashSet<Value> = spec.list("tolerations").iter().map(|t| without_seconds(t.value)).collect();
    if !old_spec.list("tolerations").iter().all(|t| tolerations.contains(&without_seconds(t.value))) {
        let detail = "existing toleration can not be modified except its tolerationSeconds";
        errors.push(field::forbidden(&spec.path.child("tolerations"), detail));
    }
}

/// Scheduling gates may only be removed.
fn validate_only_deleted_gates(spec: &JsonField<'_>, old_spec: &JsonField<'_>, errors: &mut ErrorList) {
    let old_gates = old_spec.list("schedulingGates");
    for gate in spec.list("schedulingGates") {
        let name = gate.str("name");
        if !old_gates.iter().any(|g| g.str("name") == name) {
            let detail = format!("only deletion is allowed, but found new scheduling gate '{name}'");
            errors.push(field::forbidden(&gate.path.child("name"), detail));
        }
    }
}

/// Annotations about the Pod's origin or confinement are immutable.
fn validate_annotation_updates(new: &Value, old: &Value, errors: &mut ErrorList) {
    let path = Path::new("metadata").child("annotations");
    let (new_annotations, old_annotations) = (&new["metadata"]["annotations"], &old["metadata"]["annotations"]);
    for (key, value) in old_annotations.as_object().into_iter().flatten() {
        if new_annotations.get(key) == Some(value) {
            continue;
        }
        if key.starts_with(APP_ARMOR_PREFIX) {
            errors.push(field::forbidden(&path.key(key), "may not remove or update AppArmor annotations"));
        }
        if key == MIRROR {
            errors.push(field::forbidden(&path.key(key), "may not remove or update mirror pod annotation"));
        }
    }
    for key in new_annotations
        .as_object()
        .into_iter()
        .flatten()
        .map(|(k, _)| k)
        .filter(|k| old_annotations.get(k.as_str()).is_none())
    {
        if key.starts_with(APP_ARMOR_PREFIX) {
            errors.push(field::forbidden(&path.key(key), "may not add AppArmor annotations"));
        }
        if key == MIRROR {
            errors.push(field::forbidden(&path.key(key), "may not add mirror pod annotation"));
        }
    }
}

/// Copies one field from another object.
fn copy_field(object: &mut Value, from: &Value, key: &str) {
    if let Some(map) = object.as_object_mut() {
        copy_entry(map, from, key);
    }
}

fn copy_entry(map: &mut Map<String, Value>, from: &Value, key: &str) {
    match from.get(key) {
        Some(value) => _ = map.insert(key.to_owned(), value.clone()),
        None => _ = map.remove(key),
    }
}

/// Whether two values are semantically equal. Empty and absent are the same.
fn is_equivalent(a: &Value, b: &Value) -> bool {
    let is_empty = |v: &Value| match v {
        Value::Null => true,
        Value::Array(list) => list.is_empty(),
        Value::Object(map) => map.is_empty(),
        _ => false,
    };
    match (a, b) {
        (Value::Object(x), Value::Object(y)) => {
            let null = Value::Null;
            x.iter().all(|(key, value)| is_equivalent(value, y.get(key).unwrap_or(&null)))
                && y.iter().all(|(key, value)| x.contains_key(key) || is_empty(value))
        }
        (Value::Array(x), Value::Array(y)) => x.len() == y.len() && x.iter().zip(y).all(|(x, y)| is_equivalent(x, y)),
        (a, b) => a == b || (is_empty(a) && is_empty(b)),
    }
}
