//! Validates the environment of a container.

use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::names;
use trireme_machinery::path::Path;

use super::paths::validate_no_backsteps;
use super::shared::containers;
use crate::check::JsonField;

/// The Pod fields that an environment variable may reference.
const ENV_FIELDS: [&str; 9] = [
    "metadata.name",
    "metadata.namespace",
    "metadata.uid",
    "spec.nodeName",
    "spec.serviceAccountName",
    "status.hostIP",
    "status.hostIPs",
    "status.podIP",
    "status.podIPs",
];
/// The Pod fields that a volume file may reference.
pub(super) const VOLUME_FIELDS: [&str; 5] =
    ["metadata.annotations", "metadata.labels", "metadata.name", "metadata.namespace", "metadata.uid"];
/// The container resources that both may reference.
const RESOURCES: [&str; 6] = [
    "limits.cpu",
    "limits.ephemeral-storage",
    "limits.memory",
    "requests.cpu",
    "requests.ephemeral-storage",
    "requests.memory",
];
const SOURCES: [&str; 5] = ["fieldRef", "resourceFieldRef", "configMapKeyRef", "secretKeyRef", "fileKeyRef"];

pub(super) fn validate(container: &JsonField<'_>, errors: &mut ErrorList) {
    for variable in container.list("env") {
        variable.required_name("name", names::is_env_var_name, errors);
        if let Some(from) = variable.get_opt("valueFrom") {
            validate_value_from(&from, !variable.is_empty("value"), errors);
        }
    }
    for source in container.list("envFrom") {
        if !source.is_empty("prefix") {
            source.validate_name("prefix", names::is_env_var_name, errors);
        }
        let mut sources = 0;
        for key in ["configMapRef", "secretRef"] {
            if let Some(reference) = source.get_opt(key) {
                sources += 1;
                // Upstream validates it as a name prefix.
                reference.required_name(
                    "name",
                    |name| names::is_dns1123_subdomain(&names::mask_trailing_dash(name)),
                    errors,
                );
            }
        }
        let path = container.path.child("envFrom");
        match sources {
            0 => errors.push(field::invalid(&path, "", "must specify one of: `configMapRef` or `secretRef`")),
            1 => {}
            _ => errors.push(field::invalid(&path, "", "may not have more than one field specified at a time")),
        }
    }
}

fn validate_value_from(from: &JsonField<'_>, has_value: bool, errors: &mut ErrorList) {
    if let Some(reference) = from.get_opt("fieldRef") {
        validate_field_ref(&reference, &ENV_FIELDS, errors);
    }
    if let Some(reference) = from.get_opt("resourceFieldRef") {
        validate_resource_ref(&reference, false, errors);
    }
    for key in ["configMapKeyRef", "secretKeyRef"] {
        if let Some(reference) = from.get_opt(key) {
            reference.validate_name("name", names::is_dns1123_subdomain, errors);
            reference.required_name("key", names::is_config_map_key, errors);
        }
    }
    if let Some(reference) = from.get_opt("fileKeyRef") {
        reference.required_name("key", names::is_env_var_name, errors);
        reference.required_name("volumeName", names::is_dns1123_label, errors);
        if reference.required("path", errors) {
            validate_no_backsteps(reference.str("path"), &reference.path.child("path"), errors);
        }
    }
    match SOURCES.iter().filter(|s| from.has(s)).count() {
        0 => {
            let detail = "must specify one of: `fieldRef`, `resourceFieldRef`, `configMapKeyRef`, `secretKeyRef` or `fileKeyRef`";
            errors.push(field::invalid(&from.path, "", detail));
        }
        _ if has_value => errors.push(field::invalid(&from.path, "", "may not be specified when `value` is not empty")),
        1 => {}
        _ => errors.push(field::invalid(&from.path, "", "may not have more than one field specified at a time")),
    }
}

/// Validates a reference to one of the allowed Pod `fields`.
pub(super) fn validate_field_ref(reference: &JsonField<'_>, fields: &[&str], errors: &mut ErrorList) {
    if !reference.required("apiVersion", errors) || !reference.required("fieldPath", errors) {
        return;
    }
    let path = match reference.str("fieldPath") {
        "spec.host" => "spec.nodeName",
        path => path,
    };
    if reference.str("apiVersion") != "v1" {
        let detail = format!("error converting fieldPath: unsupported pod version: {}", reference.str("apiVersion"));
        reference.invalid("fieldPath", detail, errors);
        return;
    }
    if let Some((name, subscript)) = split_subscript(path) {
        match name {
            "metadata.annotations" => validate_qualified_name(&subscript.to_lowercase(), &reference.path, errors),
            "metadata.labels" => validate_qualified_name(subscript, &reference.path, errors),
            _ => reference.invalid(
                "fieldPath",
                format!("error converting fieldPath: field label does not support subscript: {path}"),
                errors,
            ),
        }
        return;
    }
    let is_known = ENV_FIELDS.contains(&path)
        || VOLUME_FIELDS.contains(&path)
        || matches!(path, "spec.restartPolicy" | "spec.schedulerName" | "status.phase");
    if !is_known {
        reference.invalid(
            "fieldPath",
            format!("error converting fieldPath: field label not supported: {path}"),
            errors,
        );
    } else if !fields.contains(&path) {
        errors.push(field::not_supported(&reference.path.child("fieldPath"), &path, fields));
    }
}

fn split_subscript(path: &str) -> Option<(&str, &str)> {
    path.strip_suffix("']")?.split_once("['")
}

fn validate_qualified_name(name: &str, path: &Path, errors: &mut ErrorList) {
    errors.extend(names::is_qualified_name(name).into_iter().map(|m| field::invalid(path, name, m)));
}

/// Validates a reference to a container resource.
pub(super) fn validate_resource_ref(reference: &JsonField<'_>, in_volume: bool, errors: &mut ErrorList) {
    let resource = reference.str("resource");
    let huge_pages = ["requests.hugepages-", "limits.hugepages-"].iter().any(|p| resource.starts_with(p));
    if in_volume && reference.is_empty("containerName") {
        reference.required("containerName", errors);
    } else if resource.is_empty() {
        reference.required("resource", errors);
    } else if !RESOURCES.contains(&resource) && !huge_pages {
        errors.push(field::not_supported(&reference.path.child("resource"), &resource, RESOURCES));
    }
    let divisor = reference.get("divisor");
    let Some(amount) = divisor.quantity().filter(|q| !q.is_zero()).map(|q| q.to_string()) else { return };
    let (supported, noun): (&[&str], &str) = match resource {
        "limits.cpu" | "requests.cpu" => (&["1m", "1"], "cpu"),
        "limits.memory" | "requests.memory" => (&BYTE_DIVISORS, "memory"),
        "limits.ephemeral-storage" | "requests.ephemeral-storage" => (&BYTE_DIVISORS, "local ephemeral storage"),
        _ if huge_pages => (&BYTE_DIVISORS, "hugepages"),
        _ => return,
    };
    if !supported.contains(&amount.as_str()) {
        let list = if noun == "cpu" { "1m and 1".to_owned() } else { BYTE_DIVISORS.join(", ") };
        let detail = format!("only divisor's values {list} are supported with the {noun} resource");
        errors.push(field::invalid(&divisor.path, resource, detail));
    }
}

const BYTE_DIVISORS: [&str; 13] = ["1", "1k", "1M", "1G", "1T", "1P", "1E", "1Ki", "1Mi", "1Gi", "1Ti", "1Pi", "1Ei"];

/// Files that variables are read from must be in the Pod's volumes.
pub(super) fn validate_file_key_volumes(spec: &JsonField<'_>, errors: &mut ErrorList) {
    let volumes = spec.list("volumes");
    for variable in containers(spec).iter().flat_map(|c| c.list("env")) {
        let Some(reference) = variable.get("valueFrom").get_opt("fileKeyRef") else { continue };
        let name = reference.str("volumeName");
        match volumes.iter().rfind(|v| v.str("name") == name) {
            None => errors.push(field::not_found(&reference.path.child("volumeName"), name)),
            Some(volume) if !volume.has("emptyDir") => {
                errors.push(field::invalid(
                    &reference.path.child("volumeName"),
                    name,
                    "referenced volume must be of type emptyDir",
                ));
            }
            Some(_) => {}
        }
    }
}
