//! The checks of the restricted level.

use std::collections::BTreeSet;

use serde_json::Value;

use super::baseline::{is_confined, non_default_proc_mount};
use super::messages::{
    container_names, find_forbidden_values, format_containers, format_locations, plural, quoted, text,
};
use super::standard::{Pod, Violation};
use crate::pod::{self, items};

pub(super) fn privilege_escalation(pod: &Pod<'_>) -> Option<Violation> {
    if !pod.policy_at_least(8) || (pod.policy_at_least(25) && pod.is_windows()) {
        return None;
    }
    let names =
        container_names(pod.spec, |container| container["securityContext"]["allowPrivilegeEscalation"] != false);
    if names.is_empty() {
        return None;
    }
    let detail = format!("{} must set securityContext.allowPrivilegeEscalation=false", format_containers(&names));
    Violation::new("allowPrivilegeEscalation != false", detail)
}

pub(super) fn capabilities(pod: &Pod<'_>) -> Option<Violation> {
    if !pod.policy_at_least(22) || (pod.policy_at_least(25) && pod.is_windows()) {
        return None;
    }
    let capability_list = |container: &Value, list: &str| -> Vec<String> {
        items(&container["securityContext"]["capabilities"][list])
            .filter_map(Value::as_str)
            .map(str::to_owned)
            .collect()
    };
    let missing_drop_all = container_names(pod.spec, |container| {
        !capability_list(container, "drop").iter().any(|capability| capability == "ALL")
    });
    let mut bad = BTreeSet::new();
    let adds_forbidden = container_names(pod.spec, |container| {
        let forbidden: Vec<String> =
            capability_list(container, "add").into_iter().filter(|c| c != "NET_BIND_SERVICE").collect();
        let has_forbidden = !forbidden.is_empty();
        bad.extend(forbidden);
        has_forbidden
    });
    let mut details = Vec::new();
    if !missing_drop_all.is_empty() {
        details.push(format!(
            "{} must set securityContext.capabilities.drop=[\"ALL\"]",
            format_containers(&missing_drop_all)
        ));
    }
    if !adds_forbidden.is_empty() {
        details.push(format!(
            "{} must not include {} in securityContext.capabilities.add",
            format_containers(&adds_forbidden),
            quoted(bad)
        ));
    }
    if details.is_empty() { None } else { Violation::new("unrestricted capabilities", details.join("; ")) }
}

pub(super) fn proc_mount(pod: &Pod<'_>) -> Option<Violation> {
    non_default_proc_mount(pod)
}

const ALLOWED_VOLUMES: [&str; 9] = [
    "configMap",
    "csi",
    "downwardAPI",
    "emptyDir",
    "ephemeral",
    "image",
    "persistentVolumeClaim",
    "projected",
    "secret",
];

pub(super) fn volumes(pod: &Pod<'_>) -> Option<Violation> {
    let source = |volume: &Value| {
        let fields = volume.as_object().into_iter().flatten();
        fields.into_iter().find(|(key, value)| key.as_str() != "name" && value.is_object()).map(|(key, _)| key.clone())
    };
    let (mut names, mut types) = (Vec::new(), BTreeSet::new());
    for volume in items(&pod.spec["volumes"]) {
        let source = source(volume).unwrap_or_else(|| "unknown".to_owned());
        if !ALLOWED_VOLUMES.contains(&source.as_str()) {
            names.push(pod::text(volume, "name"));
            types.insert(source);
        }
    }
    if names.is_empty() {
        return None;
    }
    let detail = format!(
        "{} {} {} {} {}",
        plural(names.len(), "volume", "volumes"),
        quoted(&names),
        plural(names.len(), "uses", "use"),
        plural(types.len(), "restricted volume type", "restricted volume types"),
        quoted(types),
    );
    Violation::new("restricted volume types", detail)
}

pub(super) fn run_as_non_root(pod: &Pod<'_>) -> Option<Violation> {
    if pod.policy_at_least(35) && pod.uses_user_namespace() {
        return None;
    }
    let non_root = |object: &Value| object["securityContext"]["runAsNonRoot"].as_bool();
    let on_pod = non_root(pod.spec);
    let roots = container_names(pod.spec, |container| non_root(container) == Some(false));
    if let Some(subjects) = format_locations(on_pod == Some(false), &roots) {
        return Violation::new(
            "runAsNonRoot != true",
            format!("{subjects} must not set securityContext.runAsNonRoot=false"),
        );
    }
    let unset = container_names(pod.spec, |container| non_root(container).is_none() && on_pod != Some(true));
    if unset.is_empty() {
        return None;
    }
    let detail = format!("pod or {} must set securityContext.runAsNonRoot=true", format_containers(&unset));
    Violation::new("runAsNonRoot != true", detail)
}

pub(super) fn run_as_user(pod: &Pod<'_>) -> Option<Violation> {
    if !pod.policy_at_least(23) || (pod.policy_at_least(35) && pod.uses_user_namespace()) {
        return None;
    }
    let is_root = |object: &Value| object["securityContext"]["runAsUser"] == 0;
    let subjects = format_locations(is_root(pod.spec), &container_names(pod.spec, is_root))?;
    Violation::new("runAsUser=0", format!("{subjects} must not set runAsUser=0"))
}

pub(super) fn seccomp(pod: &Pod<'_>) -> Option<Violation> {
    if !pod.policy_at_least(19) || (pod.policy_at_least(25) && pod.is_windows()) {
        return None;
    }
    let (on_pod, names, values) = find_forbidden_values(pod.spec, "/seccompProfile/type", is_confined, text);
    if let Some(subjects) = format_locations(on_pod, &names) {
        let detail = format!("{subjects} must not set securityContext.seccompProfile.type to {}", quoted(values));
        return Violation::new("seccompProfile", detail);
    }
    let has_profile = |object: &Value| object["securityContext"]["seccompProfile"].is_object();
    let on_pod = has_profile(pod.spec);
    let unset = container_names(pod.spec, |container| !has_profile(container) && !on_pod);
    if unset.is_empty() {
        return None;
    }
    let detail = format!(
        "pod or {} must set securityContext.seccompProfile.type to \"RuntimeDefault\" or \"Localhost\"",
        format_containers(&unset)
    );
    Violation::new("seccompProfile", detail)
}
