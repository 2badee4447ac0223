//! Validates updates of a Pod and its subresources.

mod containers;
mod reported;
mod status;

use std::collections::HashSet;

use serde_json::{Map, Value};
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::meta::MIRROR;
use trireme_machinery::path::Path;

use super::pod_spec::{self, APP_ARMOR};
use crate::cells;
use crate::check::{Node, alike};
use crate::internal::difference;

pub(crate) use containers::{ephemeral_containers, prepare_ephemeral_containers, prepare_resize, resize};
pub(crate) use status::status;

const UPDATABLE: &str = "`spec.containers[*].image`,`spec.initContainers[*].image`,`spec.activeDeadlineSeconds`,\
                         `spec.tolerations` (only additions to existing tolerations),\
                         `spec.terminationGracePeriodSeconds` (allow it to be set to 1 if it was previously negative)";

/// Validates an update of the Pod itself.
pub(crate) fn update(new: &Value, old: &Value) -> ErrorList {
    let mut errors = pod_spec::pod(new);
    annotations(new, old, &mut errors);
    let (is, was) = (Node::of(new, "spec"), Node::of(old, "spec"));
    for list in ["containers", "initContainers"] {
        let (containers, before) = (is.list(list), was.list(list));
        if containers.len() != before.len() {
            errors.push(field::forbidden(&is.path.child(list), "pod updates may not add or remove containers"));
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
    match (is.opt_int("activeDeadlineSeconds"), was.opt_int("activeDeadlineSeconds")) {
        (Some(now), _) if !(0..=i64::from(i32::MAX)).contains(&now) => {
            is.within("activeDeadlineSeconds", 0, i64::from(i32::MAX), &mut errors);
            return errors;
        }
        (Some(now), Some(before)) if before < now => {
            is.invalid("activeDeadlineSeconds", "must be less than or equal to previous value", &mut errors);
            return errors;
        }
        (None, Some(_)) => {
            is.invalid("activeDeadlineSeconds", "must not update from a positive integer to nil value", &mut errors);
        }
        _ => {}
    }
    added_tolerations(&is, &was, &mut errors);
    deleted_gates(&is, &was, &mut errors);

    // Reset the mutable fields; the rest must be unchanged.
    let mut rest = is.value.as_object().cloned().unwrap_or_default();
    for list in ["containers", "initContainers"] {
        let containers = rest.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten();
        for (container, before) in containers.zip(cells::list(was.value, list)) {
            take(container, before, "image");
        }
    }
    for key in ["activeDeadlineSeconds", "schedulingGates", "tolerations"] {
        take_entry(&mut rest, was.value, key);
    }
    if was.int("terminationGracePeriodSeconds") < 0 && is.int("terminationGracePeriodSeconds") == 1 {
        take_entry(&mut rest, was.value, "terminationGracePeriodSeconds");
    }
    if !was.is_empty("schedulingGates") {
        gated(&is, &was, &mut rest, &mut errors);
    }
    let rest = Value::Object(rest);
    if !alike(&rest, was.value) {
        let diff = difference("core.v1.PodSpec", was.value, &rest);
        errors.push(field::forbidden(
            &is.path,
            format!("pod updates may not change fields other than {UPDATABLE}\n{diff}"),
        ));
    }
    errors
}

/// A Pod with scheduling gates may change its placement constraints, but only to narrow them.
fn gated(is: &Node<'_>, was: &Node<'_>, rest: &mut Map<String, Value>, errors: &mut ErrorList) {
    let narrowed = was
        .entries("nodeSelector")
        .into_iter()
        .all(|(key, value)| is.get("nodeSelector").value.get(key) == Some(value.value));
    if !narrowed {
        let why = "only additions to spec.nodeSelector are allowed (no mutations or deletions)";
        is.invalid("nodeSelector", why, errors);
    }
    take_entry(rest, was.value, "nodeSelector");

    const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
    let terms = is.get("affinity").get("nodeAffinity").get(REQUIRED).get("nodeSelectorTerms");
    let before = was.get("affinity").get("nodeAffinity").get(REQUIRED).list("nodeSelectorTerms");
    let now = terms.items();
    if !before.is_empty() && before.len() != now.len() {
        errors.push(field::invalid(
            &terms.path,
            terms.value,
            "no additions/deletions to non-empty NodeSelectorTerms list are allowed",
        ));
    } else {
        for (term, before) in now.iter().zip(&before) {
            let only_adds = ["matchExpressions", "matchFields"].iter().all(|list| {
                let (now, before) = (cells::list(term.value, list), cells::list(before.value, list));
                now.starts_with(before)
            }) && !(before.is_empty("matchExpressions")
                && before.is_empty("matchFields")
                && !(term.is_empty("matchExpressions") && term.is_empty("matchFields")));
            if !only_adds {
                let why = "only additions are allowed (no mutations or deletions)";
                errors.push(field::invalid(&term.path, term.value, why));
            }
        }
    }
    let mut affinity = rest.remove("affinity").unwrap_or_else(|| Value::Object(Map::new()));
    take(&mut affinity, was.get("affinity").value, "nodeAffinity");
    if was.has("affinity") || affinity.as_object().is_some_and(|kinds| !kinds.is_empty()) {
        rest.insert("affinity".to_owned(), affinity);
    }
}

/// Tolerations may be added, and their seconds may change.
fn added_tolerations(is: &Node<'_>, was: &Node<'_>, errors: &mut ErrorList) {
    let without_seconds = |toleration: &Value| {
        let mut copy = toleration.clone();
        if let Some(map) = copy.as_object_mut() {
            map.remove("tolerationSeconds");
        }
        copy
    };
    let now: HashSet<Value> = is.list("tolerations").iter().map(|t| without_seconds(t.value)).collect();
    if !was.list("tolerations").iter().all(|t| now.contains(&without_seconds(t.value))) {
        let why = "existing toleration can not be modified except its tolerationSeconds";
        errors.push(field::forbidden(&is.path.child("tolerations"), why));
    }
}

/// Scheduling gates may only be removed.
fn deleted_gates(is: &Node<'_>, was: &Node<'_>, errors: &mut ErrorList) {
    let before = was.list("schedulingGates");
    for gate in is.list("schedulingGates") {
        let name = gate.str("name");
        if !before.iter().any(|g| g.str("name") == name) {
            let why = format!("only deletion is allowed, but found new scheduling gate '{name}'");
            errors.push(field::forbidden(&gate.path.child("name"), why));
        }
    }
}

/// Annotations about the Pod's origin or confinement are immutable.
fn annotations(new: &Value, old: &Value, errors: &mut ErrorList) {
    let at = Path::new("metadata").child("annotations");
    let (is, was) = (&new["metadata"]["annotations"], &old["metadata"]["annotations"]);
    for (key, value) in was.as_object().into_iter().flatten() {
        if is.get(key) == Some(value) {
            continue;
        }
        if key.starts_with(APP_ARMOR) {
            errors.push(field::forbidden(&at.key(key), "may not remove or update AppArmor annotations"));
        }
        if key == MIRROR {
            errors.push(field::forbidden(&at.key(key), "may not remove or update mirror pod annotation"));
        }
    }
    for key in is.as_object().into_iter().flatten().map(|(k, _)| k).filter(|k| was.get(k.as_str()).is_none()) {
        if key.starts_with(APP_ARMOR) {
            errors.push(field::forbidden(&at.key(key), "may not add AppArmor annotations"));
        }
        if key == MIRROR {
            errors.push(field::forbidden(&at.key(key), "may not add mirror pod annotation"));
        }
    }
}

/// Copies one field from another object.
fn take(object: &mut Value, from: &Value, key: &str) {
    if let Some(map) = object.as_object_mut() {
        take_entry(map, from, key);
    }
}

fn take_entry(map: &mut Map<String, Value>, from: &Value, key: &str) {
    match from.get(key) {
        Some(value) => _ = map.insert(key.to_owned(), value.clone()),
        None => _ = map.remove(key),
    }
}

/// Whether two values are semantically equal. Empty and absent are the same.
fn same(a: &Value, b: &Value) -> bool {
    let empty = |v: &Value| match v {
        Value::Null => true,
        Value::Array(list) => list.is_empty(),
        Value::Object(map) => map.is_empty(),
        _ => false,
    };
    match (a, b) {
        (Value::Object(x), Value::Object(y)) => {
            let null = Value::Null;
            x.iter().all(|(key, value)| same(value, y.get(key).unwrap_or(&null)))
                && y.iter().all(|(key, value)| x.contains_key(key) || empty(value))
        }
        (Value::Array(x), Value::Array(y)) => x.len() == y.len() && x.iter().zip(y).all(|(x, y)| same(x, y)),
        (a, b) => a == b || (empty(a) && empty(b)),
    }
}
