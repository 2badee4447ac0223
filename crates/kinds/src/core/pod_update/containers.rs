//! Validates updates through the `ephemeralcontainers` and `resize` subresources.

use serde_json::Value;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::path::Path;

use super::{MIRROR, copy_field, is_equivalent, validate_annotation_updates};
use crate::check::JsonField;
use crate::core::{pod_create, pod_spec, qos};
use crate::hooks::Context;
use crate::internal::unified_diff;
use crate::json;
use crate::strategy::{reset, reset_metadata};

const ONLY_RESOURCES_MUTABLE: &str = "only cpu and memory resources are mutable";

/// Discards everything from an `ephemeralcontainers` update except the ephemeral containers.
pub(crate) fn prepare_ephemeral_containers(new: &mut Value, old: &Value, _: &Context<'_>) {
    let mut spec = old["spec"].clone();
    copy_field(&mut spec, &new["spec"], "ephemeralContainers");
    reset_all_but_spec(new, old, spec);
}

/// Resets the new Pod to the old one with this spec.
fn reset_all_but_spec(new: &mut Value, old: &Value, spec: Value) {
    new["spec"] = spec;
    reset(new, old, &["status"]);
    reset_metadata(new, old);
}

/// Validates an `ephemeralcontainers` update, which may add containers but not change them.
pub(crate) fn validate_ephemeral_containers(new: &Value, old: &Value) -> ErrorList {
    if !old["metadata"]["annotations"][MIRROR].is_null() {
        return vec![field::forbidden(&Path::new(""), "static pods do not support ephemeral containers")];
    }
    let mut errors = pod_spec::validate_metadata_and_spec(new);
    validate_annotation_updates(new, old, &mut errors);
    let containers = JsonField::field(new, "spec").get("ephemeralContainers");
    for old_container in JsonField::field(old, "spec").list("ephemeralContainers") {
        let name = old_container.str("name");
        match containers.items().into_iter().rfind(|c| c.str("name") == name) {
            None => errors.push(field::forbidden(
                &containers.path,
                format!("existing ephemeral containers {name:?} may not be removed\n"),
            )),
            Some(container) if !is_equivalent(container.value, old_container.value) => {
                let diff = unified_diff("core.v1.EphemeralContainer", old_container.value, container.value);
                errors.push(field::forbidden(
                    &containers.path,
                    format!("existing ephemeral containers {name:?} may not be changed\n{diff}"),
                ));
            }
            Some(_) => {}
        }
    }
    errors
}

/// Discards everything from a `resize` update except the resources of the containers and the Pod.
pub(crate) fn prepare_resize(new: &mut Value, old: &Value, _: &Context<'_>) {
    let mut spec = old["spec"].clone();
    for list in ["containers", "initContainers"] {
        let requested = json::list(&new["spec"], list);
        let Some(containers) = spec.get_mut(list).and_then(Value::as_array_mut) else {
            if requested.is_empty() {
                continue;
            }
            return;
        };
        // Added, removed or reordered containers are left for validation to reject.
        if requested.len() != containers.len()
            || requested.iter().zip(&*containers).any(|(a, b)| a["name"] != b["name"])
        {
            return;
        }
        for (container, requested) in containers.iter_mut().zip(requested) {
            copy_field(container, requested, "resources");
            copy_field(container, requested, "resizePolicy");
        }
    }
    if !new["spec"]["resources"].is_null() {
        copy_field(&mut spec, &new["spec"], "resources");
    }
    pod_create::default_pod_level_resources(&mut spec);
    reset_all_but_spec(new, old, spec);
}

/// Validates a `resize` update.
pub(crate) fn validate_resize(new: &Value, old: &Value) -> ErrorList {
    if !old["metadata"]["annotations"][MIRROR].is_null() {
        return vec![field::forbidden(&Path::new(""), "static pods cannot be resized")];
    }
    if json::str(old, "spec.os.name") == "windows" {
        return vec![field::forbidden(&Path::new(""), "windows pods cannot be resized")];
    }
    let mut errors = pod_spec::validate_metadata_and_spec(new);
    let (spec, old_spec) = (JsonField::field(new, "spec"), JsonField::field(old, "spec"));
    let class = match json::str(old, "status.qosClass") {
        "" => qos::class(old),
        class => class,
    };
    if class != qos::class(new) {
        let detail = "Pod QOS Class may not change as a result of resizing";
        errors.push(field::invalid(&spec.path, &json::str(new, "status.qosClass"), detail));
    }
    let supported = json::list(old, "status.containerStatuses")
        .iter()
        .find(|c| !c["state"]["running"].is_null())
        .is_none_or(|c| !c["resources"].is_null());
    if !supported {
        errors.push(field::forbidden(&spec.path, "Pod running on node without support for resize"));
    }
    let mut layout_changed = false;
    for list in ["containers", "initContainers"] {
        let (containers, old_containers) = (spec.list(list), old_spec.list(list));
        if containers.len() != old_containers.len() {
            let detail = format!("{list} may not be added or removed on resize");
            errors.push(field::forbidden(&spec.path.child(list), detail));
            layout_changed = true;
            continue;
        }
        for container in
            containers.iter().zip(&old_containers).filter(|(a, b)| a.str("name") != b.str("name")).map(|(a, _)| a)
        {
            let detail = format!("{list} may not be renamed or reordered on resize");
            errors.push(field::forbidden(&container.path.child("name"), detail));
            layout_changed = true;
        }
    }
    if layout_changed {
        return errors;
    }
    for list in ["initContainers", "containers"] {
        for (container, old_container) in spec.list(list).iter().zip(old_spec.list(list)) {
            forbid_removal(&container.get("resources"), &old_container.get("resources"), "resource ", &mut errors);
            if !is_equivalent(&without_cpu_and_memory(container.value), &without_cpu_and_memory(old_container.value)) {
                errors.push(match list {
                    "containers" => field::forbidden(&spec.path, ONLY_RESOURCES_MUTABLE),
                    _ => field::forbidden(
                        &container.path,
                        "only cpu and memory resources for init or sidecar containers are mutable",
                    ),
                });
            }
            let restarts = container.list("resizePolicy").iter().any(|p| p.str("restartPolicy") == "RestartContainer");
            if list == "initContainers"
                && container.str("restartPolicy") != "Always"
                && restarts
                && !is_equivalent(container.value, old_container.value)
            {
                let detail = "non-sidecar init containers with a resize policy of RestartContainer cannot be resized";
                errors.push(field::forbidden(&container.path, detail));
            }
        }
    }
    if old_spec.has("resources") {
        forbid_removal(&spec.get("resources"), &old_spec.get("resources"), "pod-level resource ", &mut errors);
    }
    errors
}

/// Requests and limits may not be removed.
fn forbid_removal(new: &JsonField<'_>, old: &JsonField<'_>, prefix: &str, errors: &mut ErrorList) {
    for list in ["requests", "limits"] {
        if old.entries(list).iter().any(|(name, _)| new.get(list).value.get(name).is_none()) {
            errors.push(field::forbidden(&new.path.child(list), format!("{prefix}{list} cannot be removed")));
        }
    }
}

/// A container without the fields that a resize may change.
fn without_cpu_and_memory(container: &Value) -> Value {
    let mut copy = container.clone();
    for list in ["requests", "limits"] {
        if let Some(amounts) = copy["resources"].get_mut(list).and_then(Value::as_object_mut) {
            amounts.retain(|name, _| name != "cpu" && name != "memory");
        }
    }
    copy
}
