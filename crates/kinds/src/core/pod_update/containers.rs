//! Validates updates through the `ephemeralcontainers` and `resize` subresources.

use serde_json::Value;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::path::Path;

use super::{MIRROR, annotations, same, take};
use crate::cells;
use crate::check::Node;
use crate::core::{pod_create, pod_spec, qos};
use crate::hooks::Context;
use crate::internal::difference;
use crate::strategy::{reset, reset_metadata};

const ONLY_RESOURCES: &str = "only cpu and memory resources are mutable";

/// Discards everything from an `ephemeralcontainers` update except the ephemeral containers.
pub(crate) fn prepare_ephemeral_containers(new: &mut Value, old: &Value, _: &Context<'_>) {
    let mut spec = old["spec"].clone();
    take(&mut spec, &new["spec"], "ephemeralContainers");
    only_spec(new, old, spec);
}

/// Resets the new Pod to the old one with this spec.
fn only_spec(new: &mut Value, old: &Value, spec: Value) {
    new["spec"] = spec;
    reset(new, old, &["status"]);
    reset_metadata(new, old);
}

/// Validates an `ephemeralcontainers` update, which may add containers but not change them.
pub(crate) fn ephemeral_containers(new: &Value, old: &Value) -> ErrorList {
    if !old["metadata"]["annotations"][MIRROR].is_null() {
        return vec![field::forbidden(&Path::new(""), "static pods do not support ephemeral containers")];
    }
    let mut errors = pod_spec::pod(new);
    annotations(new, old, &mut errors);
    let containers = Node::of(new, "spec").get("ephemeralContainers");
    for before in Node::of(old, "spec").list("ephemeralContainers") {
        let name = before.str("name");
        match containers.items().into_iter().rfind(|c| c.str("name") == name) {
            None => errors.push(field::forbidden(
                &containers.path,
                format!("existing ephemeral containers {name:?} may not be removed\n"),
            )),
            Some(now) if !same(now.value, before.value) => {
                let diff = difference("core.v1.EphemeralContainer", before.value, now.value);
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
        let requested = cells::list(&new["spec"], list);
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
            take(container, requested, "resources");
            take(container, requested, "resizePolicy");
        }
    }
    if !new["spec"]["resources"].is_null() {
        take(&mut spec, &new["spec"], "resources");
    }
    pod_create::pod_level_resources(&mut spec);
    only_spec(new, old, spec);
}

/// Validates a `resize` update.
pub(crate) fn resize(new: &Value, old: &Value) -> ErrorList {
    if !old["metadata"]["annotations"][MIRROR].is_null() {
        return vec![field::forbidden(&Path::new(""), "static pods cannot be resized")];
    }
    if cells::str(old, "spec.os.name") == "windows" {
        return vec![field::forbidden(&Path::new(""), "windows pods cannot be resized")];
    }
    let mut errors = pod_spec::pod(new);
    let (is, was) = (Node::of(new, "spec"), Node::of(old, "spec"));
    let class = match cells::str(old, "status.qosClass") {
        "" => qos::class(old),
        class => class,
    };
    if class != qos::class(new) {
        let why = "Pod QOS Class may not change as a result of resizing";
        errors.push(field::invalid(&is.path, &cells::str(new, "status.qosClass"), why));
    }
    let supported = cells::list(old, "status.containerStatuses")
        .iter()
        .find(|c| !c["state"]["running"].is_null())
        .is_none_or(|c| !c["resources"].is_null());
    if !supported {
        errors.push(field::forbidden(&is.path, "Pod running on node without support for resize"));
    }
    let mut moved = false;
    for list in ["containers", "initContainers"] {
        let (now, before) = (is.list(list), was.list(list));
        if now.len() != before.len() {
            let why = format!("{list} may not be added or removed on resize");
            errors.push(field::forbidden(&is.path.child(list), why));
            moved = true;
            continue;
        }
        for container in now.iter().zip(&before).filter(|(a, b)| a.str("name") != b.str("name")).map(|(a, _)| a) {
            let why = format!("{list} may not be renamed or reordered on resize");
            errors.push(field::forbidden(&container.path.child("name"), why));
            moved = true;
        }
    }
    if moved {
        return errors;
    }
    for list in ["initContainers", "containers"] {
        for (container, before) in is.list(list).iter().zip(was.list(list)) {
            resized(&container.get("resources"), &before.get("resources"), "resource ", &mut errors);
            if !same(&without_compute(container.value), &without_compute(before.value)) {
                errors.push(match list {
                    "containers" => field::forbidden(&is.path, ONLY_RESOURCES),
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
                && !same(container.value, before.value)
            {
                let why = "non-sidecar init containers with a resize policy of RestartContainer cannot be resized";
                errors.push(field::forbidden(&container.path, why));
            }
        }
    }
    if was.has("resources") {
        resized(&is.get("resources"), &was.get("resources"), "pod-level resource ", &mut errors);
    }
    errors
}

/// Requests and limits may not be removed.
fn resized(is: &Node<'_>, was: &Node<'_>, what: &str, errors: &mut ErrorList) {
    for list in ["requests", "limits"] {
        if was.entries(list).iter().any(|(name, _)| is.get(list).value.get(name).is_none()) {
            errors.push(field::forbidden(&is.path.child(list), format!("{what}{list} cannot be removed")));
        }
    }
}

/// A container without the fields that a resize may change.
fn without_compute(container: &Value) -> Value {
    let mut copy = container.clone();
    for list in ["requests", "limits"] {
        if let Some(amounts) = copy["resources"].get_mut(list).and_then(Value::as_object_mut) {
            amounts.retain(|name, _| name != "cpu" && name != "memory");
        }
    }
    copy
}
