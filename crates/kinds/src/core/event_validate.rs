//! Validates an Event of either group, using the core group's field names.

use serde_json::Value;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::go;
use trireme_machinery::meta;
use trireme_machinery::names;
use trireme_machinery::path::Path;

use crate::check::{IMMUTABLE, JsonField, go_json_object, validate_immutable};

const MAX_FIELD_BYTES: usize = 128;
const MAX_MESSAGE_BYTES: usize = 1024;

/// Validates an event of the core group.
pub(crate) fn validate_legacy(event: &Value) -> ErrorList {
    let mut errors = ErrorList::new();
    validate_common(event, "reportingComponent", &mut errors);
    errors
}

/// Validates a new event of the newer group, given with the core group's fields.
pub(crate) fn validate_events_v1(event: &Value) -> ErrorList {
    let mut errors = ErrorList::new();
    let root = JsonField::root(event);
    validate_common(event, "reportingController", &mut errors);
    validate_series(&root, &mut errors);
    root.required_non_null("eventTime", &mut errors);
    let ty = root.str("type");
    if !matches!(ty, "Normal" | "Warning") {
        errors.push(field::invalid(&Path::new("type"), "", format!("has invalid value: {ty}")));
    }
    let mut require_unset = |key: &str, is_unset: bool| {
        if !is_unset {
            errors.push(field::invalid(&Path::new(key), "", "needs to be unset"));
        }
    };
    require_unset("firstTimestamp", !root.has("firstTimestamp"));
    require_unset("lastTimestamp", !root.has("lastTimestamp"));
    require_unset("count", root.int("count") == 0);
    let source = root.get("source");
    require_unset("source", source.is_empty("component") && source.is_empty("host"));
    errors
}

/// Validates an update in the newer group, where only the series may change.
pub(crate) fn validate_events_v1_update(new: &Value, old: &Value) -> ErrorList {
    let mut errors = ErrorList::new();
    validate_common(new, "reportingController", &mut errors);
    let (event, old_event) = (JsonField::root(new), JsonField::root(old));
    if event.get("series").value != old_event.get("series").value {
        validate_series(&event, &mut errors);
    }
    validate_immutable_formatted(&event, &old_event, "involvedObject", format_reference, &mut errors);
    for key in ["reason", "message"] {
        validate_immutable(&event, &old_event, key, &mut errors);
    }
    validate_immutable_formatted(&event, &old_event, "source", format_source, &mut errors);
    for key in ["firstTimestamp", "lastTimestamp", "count", "type", "eventTime", "action"] {
        validate_immutable(&event, &old_event, key, &mut errors);
    }
    validate_immutable_formatted(&event, &old_event, "related", format_reference, &mut errors);
    if event.str("reportingComponent") != old_event.str("reportingComponent") {
        errors.push(field::invalid(&Path::new("reportingController"), event.str("reportingComponent"), IMMUTABLE));
    }
    validate_immutable(&event, &old_event, "reportingInstance", &mut errors);
    errors
}

/// The field must be unchanged. It is shown as Kubernetes' internal type prints it.
fn validate_immutable_formatted(
    new: &JsonField<'_>,
    old: &JsonField<'_>,
    key: &str,
    format: fn(&JsonField<'_>) -> String,
    errors: &mut ErrorList,
) {
    let (new, old) = (new.get(key), old.get(key));
    if new.value != old.value {
        errors.push(field::invalid(&new.path, new.value, IMMUTABLE).with_formatted_value(format(&new)));
    }
}

fn format_reference(reference: &JsonField<'_>) -> String {
    if reference.value.is_null() {
        return "null".to_owned();
    }
    let text = |key: &str| go::json(&reference.str(key).into());
    go_json_object([
        ("Kind", text("kind")),
        ("Namespace", text("namespace")),
        ("Name", text("name")),
        ("UID", text("uid")),
        ("APIVersion", text("apiVersion")),
        ("ResourceVersion", text("resourceVersion")),
        ("FieldPath", text("fieldPath")),
    ])
}

fn format_source(source: &JsonField<'_>) -> String {
    let text = |key: &str| go::json(&source.str(key).into());
    go_json_object([("Component", text("component")), ("Host", text("host"))])
}

fn validate_series(root: &JsonField<'_>, errors: &mut ErrorList) {
    let Some(series) = root.get_opt("series") else { return };
    if series.int("count") < 2 {
        errors.push(field::invalid(&series.path.child("count"), "", "should be at least 2"));
    }
    series.required_non_null("lastObservedTime", errors);
}

/// The checks for every event. One with an event time must name its reporter, in the field `controller_key`.
fn validate_common(event: &Value, controller_key: &str, errors: &mut ErrorList) {
    let root = JsonField::root(event);
    let (involved, event_namespace) = (root.get("involvedObject"), meta::namespace(event));
    let namespace = involved.str("namespace");
    let has_event_time = root.has("eventTime");
    let namespace_mismatch = match namespace {
        "" => {
            !(event_namespace.is_empty()
                || event_namespace == "default"
                || has_event_time && event_namespace == "kube-system")
        }
        other => !has_event_time && other != event_namespace,
    };
    if namespace_mismatch {
        errors.push(field::invalid(&involved.path.child("namespace"), namespace, "does not match event.namespace"));
    }
    if !has_event_time {
        return;
    }
    let (name, path) = (root.str("reportingComponent"), Path::new(controller_key));
    if name.is_empty() {
        errors.push(field::required(&path, ""));
    }
    errors.extend(names::is_qualified_name(name).into_iter().map(|m| field::invalid(&path, name, m)));
    for key in ["reportingInstance", "action", "reason"] {
        root.required(key, errors);
        check_length(&root, key, MAX_FIELD_BYTES, errors);
    }
    check_length(&root, "message", MAX_MESSAGE_BYTES, errors);
}

fn check_length(root: &JsonField<'_>, key: &str, max: usize, errors: &mut ErrorList) {
    if root.str(key).len() > max {
        errors.push(field::invalid(&root.path.child(key), "", format!("can have at most {max} characters")));
    }
}
