//! Validates a container's volume mounts.

use std::collections::{HashMap, HashSet};

use serde_json::Value;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::path::Path;

use crate::check::JsonField;
use crate::core::pod_spec::paths::validate_local_path;

/// The values of one field across the items.
fn field_values<'a>(items: &[JsonField<'a>], key: &str) -> HashSet<&'a str> {
    items.iter().map(|item| item.str(key)).collect()
}

pub(in crate::core::pod_spec) fn validate_mounts(
    container: &JsonField<'_>,
    volumes: &HashMap<&str, &Value>,
    errors: &mut ErrorList,
) {
    let devices = container.list("volumeDevices");
    let devices = ["name", "devicePath"].map(|key| field_values(&devices, key));
    let list_path = container.path.child("volumeMounts");
    let mut seen = HashSet::new();
    for mount in container.list("volumeMounts") {
        let (name, path) = (mount.str("name"), mount.str("mountPath"));
        mount.required("name", errors);
        if !volumes.contains_key(name) {
            errors.push(field::not_found(&mount.path.child("name"), name));
        }
        mount.required("mountPath", errors);
        if seen.contains(&path) {
            errors.push(field::invalid(&mount.path.child("mountPath"), path, "must be unique"));
        }
        seen.insert(path);
        if devices[0].contains(name) {
            errors.push(field::invalid(&mount.path.child("name"), name, "must not already exist in volumeDevices"));
        }
        if devices[1].contains(path) {
            let detail = "must not already exist as a path in volumeDevices";
            errors.push(field::invalid(&mount.path.child("mountPath"), path, detail));
        }
        validate_local_path(mount.str("subPath"), &list_path.child("subPath"), errors);
        if !mount.is_empty("subPathExpr") {
            if !mount.is_empty("subPath") {
                mount.invalid("subPathExpr", "subPathExpr and subPath are mutually exclusive", errors);
            }
            validate_local_path(mount.str("subPathExpr"), &list_path.child("subPathExpr"), errors);
        }
        validate_propagation(&mount, container, &list_path, errors);
    }
}

fn validate_propagation(mount: &JsonField<'_>, container: &JsonField<'_>, list_path: &Path, errors: &mut ErrorList) {
    const MODES: [&str; 3] = ["Bidirectional", "HostToContainer", "None"];
    let mode = mount.get_opt("mountPropagation").map(|m| m.text());
    if let Some(mode) = mode {
        let path = list_path.child("mountPropagation");
        if !MODES.contains(&mode) {
            errors.push(field::not_supported(&path, &mode, MODES));
        }
        if mode == "Bidirectional" && !container.get("securityContext").is_true("privileged") {
            errors.push(field::forbidden(
                &path,
                "Bidirectional mount propagation is available only to privileged containers",
            ));
        }
    }
    let path = list_path.child("recursiveReadOnly");
    match mount.get_opt("recursiveReadOnly").map(|m| m.text()) {
        None | Some("Disabled") => {}
        Some("Enabled" | "IfPossible") => {
            if !mount.is_true("readOnly") {
                errors.push(field::forbidden(&path, "may only be specified when readOnly is true"));
            }
            if mode.is_some_and(|m| m != "None") {
                errors.push(field::forbidden(
                    &path,
                    "may only be specified when mountPropagation is None or not specified",
                ));
            }
        }
        Some(other) => errors.push(field::not_supported(&path, &other, ["Disabled", "Enabled", "IfPossible"])),
    }
}

pub(in crate::core::pod_spec) fn validate_devices(
    container: &JsonField<'_>,
    volumes: &HashMap<&str, &Value>,
    errors: &mut ErrorList,
) {
    let mounts = container.list("volumeMounts");
    let mounts = ["name", "mountPath"].map(|key| field_values(&mounts, key));
    let (mut names_seen, mut paths_seen) = (HashSet::new(), HashSet::new());
    for device in container.list("volumeDevices") {
        let (name, path) = (device.str("name"), device.str("devicePath"));
        let (name_field, path_field) = (device.path.child("name"), device.path.child("devicePath"));
        device.required("name", errors);
        if names_seen.contains(&name) {
            errors.push(field::invalid(&name_field, name, "must be unique"));
        }
        match volumes.get(name) {
            None => errors.push(field::not_found(&name_field, name)),
            Some(volume) if volume.get("persistentVolumeClaim").is_none() && volume.get("ephemeral").is_none() => {
                let detail = "can only use volume source type of PersistentVolumeClaim or Ephemeral for block mode";
                errors.push(field::invalid(&name_field, name, detail));
            }
            Some(_) => {}
        }
        device.required("devicePath", errors);
        if paths_seen.contains(&path) {
            errors.push(field::invalid(&path_field, path, "must be unique"));
        }
        if path.split('/').any(|part| part == "..") {
            errors.push(field::invalid(&path_field, path, "can not contain backsteps ('..')"));
        } else {
            paths_seen.insert(path);
        }
        if mounts[0].contains(name) {
            errors.push(field::invalid(&name_field, name, "must not already exist in volumeMounts"));
        }
        if mounts[1].contains(path) {
            errors.push(field::invalid(&path_field, path, "must not already exist as a path in volumeMounts"));
        }
        if !name.is_empty() {
            names_seen.insert(name);
        }
    }
}
