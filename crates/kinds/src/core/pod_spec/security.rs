//! Validates security contexts, of a Pod and of its containers, on Linux and on Windows.

use std::collections::HashSet;

use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::go;
use trireme_machinery::names;

use super::paths::validate_local_path;
use super::shared::containers;
use crate::check::{JsonField, go_json_object};

const MAX_SYSCTL_LEN: usize = 253;
const SYSCTL_PATTERN: &str = r"([a-z0-9]([-_a-z0-9]*[a-z0-9])?[\./])*[a-z0-9]([-_a-z0-9]*[a-z0-9])?";

pub(super) fn validate_pod(spec: &JsonField<'_>, errors: &mut ErrorList) {
    let Some(context) = spec.get_opt("securityContext") else { return };
    validate_group_id(&context.get("fsGroup"), errors);
    validate_user_id(&context.get("runAsUser"), errors);
    validate_group_id(&context.get("runAsGroup"), errors);
    context.list("supplementalGroups").iter().for_each(|g| validate_group_id(g, errors));
    validate_sysctls(spec, &context, errors);
    context.one_of("fsGroupChangePolicy", &["Always", "OnRootMismatch"], errors);
    validate_seccomp(&context, errors);
    validate_windows_options(&context, errors);
    validate_app_armor(&context, errors);
    context.one_of("supplementalGroupsPolicy", &["Merge", "Strict"], errors);
    context.one_of("seLinuxChangePolicy", &["MountOption", "Recursive"], errors);
}

pub(super) fn validate_container(container: &JsonField<'_>, host_users: bool, errors: &mut ErrorList) {
    let Some(context) = container.get_opt("securityContext") else { return };
    validate_user_id(&context.get("runAsUser"), errors);
    validate_group_id(&context.get("runAsGroup"), errors);
    context.one_of("procMount", &["Default", "Unmasked"], errors);
    if host_users && context.str("procMount") == "Unmasked" {
        context.invalid("procMount", "`hostUsers` must be false to use `Unmasked`", errors);
    }
    validate_seccomp(&context, errors);
    if *context.get("allowPrivilegeEscalation").value == false {
        if context.is_true("privileged") {
            let detail = "cannot set `allowPrivilegeEscalation` to false and `privileged` to true";
            errors.push(field::invalid(&context.path, context.value, detail));
        }
        if context.get("capabilities").list("add").iter().any(|c| c.text() == "CAP_SYS_ADMIN") {
            let detail = "cannot set `allowPrivilegeEscalation` to false and `capabilities.Add` CAP_SYS_ADMIN";
            errors.push(field::invalid(&context.path, context.value, detail));
        }
    }
    validate_windows_options(&context, errors);
    validate_app_armor(&context, errors);
}

fn validate_user_id(id: &JsonField<'_>, errors: &mut ErrorList) {
    if let Some(number) = id.value.as_i64() {
        errors.extend(names::is_user_id(number).into_iter().map(|m| field::invalid(&id.path, &number, m)));
    }
}

fn validate_group_id(id: &JsonField<'_>, errors: &mut ErrorList) {
    if let Some(number) = id.value.as_i64() {
        errors.extend(names::is_group_id(number).into_iter().map(|m| field::invalid(&id.path, &number, m)));
    }
}

fn validate_sysctls(spec: &JsonField<'_>, context: &JsonField<'_>, errors: &mut ErrorList) {
    let mut seen = HashSet::new();
    for sysctl in context.list("sysctls") {
        let name = sysctl.str("name");
        if sysctl.required("name", errors) {
            if !is_sysctl(name) {
                sysctl.invalid(
                    "name",
                    format!("must have at most {MAX_SYSCTL_LEN} characters and match regex ^{SYSCTL_PATTERN}$"),
                    errors,
                );
            } else if seen.contains(&name) {
                errors.push(field::duplicate(&sysctl.path.child("name"), name));
            }
            seen.insert(name);
            if let Some(flag) = host_namespace(name).filter(|flag| spec.is_true(flag)) {
                sysctl.invalid("name", format!("may not be specified when '{flag}' is true"), errors);
            }
        }
    }
}

/// The Pod's host namespace field that conflicts with this sysctl.
fn host_namespace(sysctl: &str) -> Option<&'static str> {
    const IPC: [&str; 10] =
        ["sem", "shm", "shmall", "shmmax", "shmmni", "shm_rmid_forced", "msg", "msgmax", "msgmnb", "msgmni"];
    match sysctl.split(['.', '/']).collect::<Vec<_>>()[..] {
        ["net", _, ..] => Some("hostNetwork"),
        ["fs", "mqueue", _, ..] => Some("hostIPC"),
        ["kernel", name] if IPC.contains(&name) => Some("hostIPC"),
        _ => None,
    }
}

/// Segments of lower-case letters, digits, `-` and `_`, separated by `.` or `/`.
fn is_sysctl(name: &str) -> bool {
    let is_alnum = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit();
    let is_segment = |s: &str| {
        let bytes = s.as_bytes();
        let has_valid_ends = bytes.first().is_some_and(|b| is_alnum(*b)) && bytes.last().is_some_and(|b| is_alnum(*b));
        has_valid_ends && bytes.iter().all(|b| is_alnum(*b) || matches!(b, b'-' | b'_'))
    };
    name.len() <= MAX_SYSCTL_LEN && name.split(['.', '/']).all(is_segment)
}

fn validate_seccomp(context: &JsonField<'_>, errors: &mut ErrorList) {
    let Some(profile) = context.get_opt("seccompProfile") else { return };
    if profile.required_with_detail("type", "type is required when seccompProfile is set", errors) {
        profile.one_of("type", &["Localhost", "RuntimeDefault", "Unconfined"], errors);
    }
    match (profile.str("type") == "Localhost", profile.get_opt("localhostProfile")) {
        (true, None) => errors.push(field::required(
            &profile.path.child("localhostProfile"),
            "must be set when seccomp type is Localhost",
        )),
        (true, Some(local)) => validate_local_path(local.text(), &local.path, errors),
        (false, Some(local)) => {
            let formatted = go_json_object([
                ("Type", go::json(&profile.str("type").into())),
                ("LocalhostProfile", go::json(local.value)),
            ]);
            let detail = "can only be set when seccomp type is Localhost";
            errors.push(field::invalid(&local.path, profile.value, detail).with_formatted_value(formatted));
        }
        (false, None) => {}
    }
}

fn validate_app_armor(context: &JsonField<'_>, errors: &mut ErrorList) {
    const MAX_PROFILE_LEN: usize = 4095;
    let Some(profile) = context.get_opt("appArmorProfile") else { return };
    let local = profile.get_opt("localhostProfile");
    match profile.str("type") {
        "Localhost" => {
            let path = profile.path.child("localhostProfile");
            let text = local.as_ref().map(JsonField::text).unwrap_or_default();
            if text.trim() != text {
                errors.push(field::invalid(&path, text, "must not be padded with whitespace"));
            } else if text.is_empty() {
                errors.push(field::required(&path, "must be set when AppArmor type is Localhost"));
            }
            if text.len() > MAX_PROFILE_LEN {
                errors.push(field::too_long(&path, MAX_PROFILE_LEN));
            }
        }
        "RuntimeDefault" | "Unconfined" => {
            if local.is_some() {
                profile.invalid("localhostProfile", "can only be set when AppArmor type is Localhost", errors);
            }
        }
        "" => errors.push(field::required(&profile.path.child("type"), "type is required when appArmorProfile is set")),
        _ => profile.one_of("type", &["Localhost", "RuntimeDefault", "Unconfined"], errors),
    }
}

fn validate_windows_options(context: &JsonField<'_>, errors: &mut ErrorList) {
    const MAX_SPEC_KIB: usize = 64;
    let Some(options) = context.get_opt("windowsOptions") else { return };
    if options.has("gmsaCredentialSpecName") {
        options.validate_name("gmsaCredentialSpecName", names::is_dns1123_subdomain, errors);
    }
    if let Some(spec) = options.get_opt("gmsaCredentialSpec") {
        if spec.text().is_empty() {
            options.invalid("gmsaCredentialSpec", "gmsaCredentialSpec cannot be an empty string", errors);
        } else if spec.text().len() > MAX_SPEC_KIB * 1024 {
            options.invalid(
                "gmsaCredentialSpec",
                format!("gmsaCredentialSpec size must be under {MAX_SPEC_KIB} KiB"),
                errors,
            );
        }
    }
    if let Some(user) = options.get_opt("runAsUserName")
        && let Some(details) = user_name_errors(user.text())
    {
        for detail in details {
            options.invalid("runAsUserName", detail, errors);
        }
    }
}

/// Validates a Windows user name.
fn user_name_errors(name: &str) -> Option<Vec<String>> {
    const MAX_DOMAIN_LEN: usize = 256;
    const MAX_USER_LEN: usize = 104;
    let parts: Vec<&str> = name.split('\\').collect();
    let single_error = |suffix: &str| Some(vec![format!("runAsUserName{suffix}")]);
    if name.is_empty() {
        return single_error(" cannot be an empty string");
    }
    if name.chars().any(char::is_control) {
        return single_error(" cannot contain control characters");
    }
    let (domain, user) = match parts.as_slice() {
        [user] => ("", *user),
        [domain, user] => (*domain, *user),
        _ => return single_error(" cannot contain more than one backslash"),
    };
    let mut messages = Vec::new();
    if domain.len() >= MAX_DOMAIN_LEN {
        messages.push(format!("runAsUserName's Domain length must be under {MAX_DOMAIN_LEN} characters"));
    }
    if user.is_empty() {
        messages.push("runAsUserName's User cannot be empty".to_owned());
    } else if user.len() > MAX_USER_LEN {
        messages.push(format!("runAsUserName's User length must not be longer than {MAX_USER_LEN} characters"));
    }
    if !user.is_empty() && user.chars().all(|c| matches!(c, '.' | ' ')) {
        messages.push("runAsUserName's User cannot contain only periods or spaces".to_owned());
    }
    if user.contains(['"', '/', ':', ';', '|', '=', ',', '+', '*', '?', '<', '>', '@', '[', ']']) {
        messages.push("runAsUserName's User cannot contain the following characters: \"/\\:;|=,+*?<>@[]".to_owned());
    }
    (!messages.is_empty()).then_some(messages)
}

/// Validates Windows HostProcess containers.
pub(super) fn validate_host_process(spec: &JsonField<'_>, errors: &mut ErrorList) {
    let host_process =
        |node: &JsonField<'_>| node.get("securityContext").get("windowsOptions").get("hostProcess").value.as_bool();
    let pod_value = host_process(spec);
    let all_containers = containers(spec);
    let mut count = 0;
    for container in &all_containers {
        let container_value = host_process(container);
        if let (Some(pod), Some(container_value)) = (pod_value, container_value)
            && pod != container_value
        {
            let path = container.path.child("securityContext").child("windowsOptions").child("hostProcess");
            errors.push(field::invalid(
                &path,
                &container_value,
                format!("pod hostProcess value must be identical if both are specified, was {pod}"),
            ));
        }
        count += usize::from(container_value.or(pod_value).unwrap_or(false));
    }
    if count == 0 {
        return;
    }
    if count != all_containers.len() {
        let detail = "If pod contains any hostProcess containers then all containers must be HostProcess containers";
        errors.push(field::invalid(&spec.path, "", detail));
    }
    if !spec.is_true("hostNetwork") {
        let detail = "hostNetwork must be true if pod contains any hostProcess containers";
        errors.push(field::invalid(&spec.path.child("hostNetwork"), &false, detail));
    }
}

/// Rejects the fields that a Linux Pod may not set.
pub(super) fn validate_linux(spec: &JsonField<'_>, errors: &mut ErrorList) {
    let detail = "windows options cannot be set for a linux pod";
    spec.get("securityContext").forbidden("windowsOptions", detail, errors);
    for container in containers(spec) {
        container.get("securityContext").forbidden("windowsOptions", detail, errors);
    }
}

/// Rejects the fields that a Windows Pod may not set.
pub(super) fn validate_windows(spec: &JsonField<'_>, errors: &mut ErrorList) {
    const POD_FIELDS: [&str; 11] = [
        "appArmorProfile",
        "seLinuxOptions",
        "seccompProfile",
        "fsGroup",
        "fsGroupChangePolicy",
        "sysctls",
        "runAsUser",
        "runAsGroup",
        "supplementalGroups",
        "supplementalGroupsPolicy",
        "seLinuxChangePolicy",
    ];
    const CONTAINER_FIELDS: [&str; 10] = [
        "appArmorProfile",
        "seLinuxOptions",
        "seccompProfile",
        "capabilities",
        "readOnlyRootFilesystem",
        "privileged",
        "allowPrivilegeEscalation",
        "procMount",
        "runAsUser",
        "runAsGroup",
    ];
    let detail = "cannot be set for a windows pod";
    POD_FIELDS.iter().for_each(|key| spec.get("securityContext").forbidden(key, detail, errors));
    for key in ["hostUsers", "shareProcessNamespace"] {
        spec.forbidden(key, detail, errors);
    }
    for key in ["hostPID", "hostIPC"] {
        if spec.is_true(key) {
            errors.push(field::forbidden(&spec.path.child(key), detail));
        }
    }
    for container in containers(spec) {
        CONTAINER_FIELDS.iter().for_each(|key| container.get("securityContext").forbidden(key, detail, errors));
    }
}
