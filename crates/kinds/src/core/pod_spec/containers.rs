//! Validates regular, init and ephemeral containers.

use std::collections::HashSet;

use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::names;

use super::shared::PodContext;
use super::{env, probes, resources, security, volumes};
use crate::check::JsonField;

/// The fields that an ephemeral container may not set.
const FORBIDDEN_EPHEMERAL_FIELDS: [&str; 8] = [
    "ports",
    "resources",
    "resizePolicy",
    "livenessProbe",
    "readinessProbe",
    "startupProbe",
    "lifecycle",
    "restartPolicy",
];

pub(super) fn validate(spec: &JsonField<'_>, pod: &PodContext<'_>, errors: &mut ErrorList) {
    let containers = spec.list("containers");
    validate_regular(spec, &containers, pod, errors);
    let mut names: HashSet<&str> = containers.iter().map(|c| c.str("name")).collect();
    for container in spec.list("initContainers") {
        validate_common(&container, pod, errors);
        validate_init(&container, pod, &mut names, errors);
    }
    let targets = names.clone();
    for container in spec.list("ephemeralContainers") {
        validate_common(&container, pod, errors);
        validate_ephemeral(&container, &targets, &mut names, errors);
    }
}

fn validate_regular(spec: &JsonField<'_>, containers: &[JsonField<'_>], pod: &PodContext<'_>, errors: &mut ErrorList) {
    if containers.is_empty() {
        spec.required("containers", errors);
        return;
    }
    let mut seen: HashSet<&str> = HashSet::new();
    for container in containers {
        validate_common(container, pod, errors);
        let name = container.str("name");
        if seen.contains(&name) {
            errors.push(field::duplicate(&container.path.child("name"), name));
        } else {
            seen.insert(name);
        }
        probes::validate(container, pod, errors);
        validate_restart_policy(container, errors);
    }
    validate_host_ports(containers, errors);
}

fn validate_init<'a>(
    container: &JsonField<'a>,
    pod: &PodContext<'_>,
    names: &mut HashSet<&'a str>,
    errors: &mut ErrorList,
) {
    if container.has("restartPolicy") {
        validate_restart_policy(container, errors);
    } else if !container.is_empty("restartPolicyRules") {
        container.required_with_detail(
            "restartPolicy",
            "must specify restartPolicy when restart rules are used",
            errors,
        );
    }
    let name = container.str("name");
    if names.contains(&name) {
        errors.push(field::duplicate(&container.path.child("name"), name));
    } else if !name.is_empty() {
        names.insert(name);
    }
    validate_host_ports(std::slice::from_ref(container), errors);
    let sidecar = container.str("restartPolicy") == "Always";
    if sidecar {
        probes::validate(container, pod, errors);
    } else {
        for key in ["lifecycle", "livenessProbe", "readinessProbe", "startupProbe"] {
            container.forbidden(key, "may not be set for init containers without restartPolicy=Always", errors);
        }
        for policy in container.list("resizePolicy").iter().filter(|p| p.str("restartPolicy") == "RestartContainer") {
            policy.invalid(
                "restartPolicy",
                "must not be set to 'RestartContainer' for non-sidecar initContainers",
                errors,
            );
        }
    }
}

fn validate_ephemeral<'a>(
    container: &JsonField<'a>,
    targets: &HashSet<&str>,
    names: &mut HashSet<&'a str>,
    errors: &mut ErrorList,
) {
    validate_pod_only(container, errors);
    let name = container.str("name");
    if names.contains(&name) {
        errors.push(field::duplicate(&container.path.child("name"), name));
    } else {
        names.insert(name);
    }
    let target = container.str("targetContainerName");
    if !target.is_empty() && !targets.contains(&target) {
        errors.push(field::not_found(&container.path.child("targetContainerName"), target));
    }
    let detail = "cannot be set for an Ephemeral Container";
    for key in FORBIDDEN_EPHEMERAL_FIELDS.into_iter().chain(["restartPolicyRules"]) {
        let is_set = match key {
            "resources" => container.get(key).value.as_object().is_some_and(|r| !r.is_empty()),
            key => container.has(key),
        };
        if is_set {
            errors.push(field::forbidden(&container.path.child(key), detail));
        }
    }
    for mount in container.list("volumeMounts") {
        for key in ["subPath", "subPathExpr"] {
            if !mount.is_empty(key) {
                errors.push(field::forbidden(&mount.path.child(key), detail));
            }
        }
    }
}

fn validate_common(container: &JsonField<'_>, pod: &PodContext<'_>, errors: &mut ErrorList) {
    container.required_name("name", names::is_dns1123_label, errors);
    container.required("image", errors);
    container.required_one_of("terminationMessagePolicy", &["File", "FallbackToLogsOnError"], errors);
    validate_ports(container, errors);
    env::validate(container, errors);
    volumes::validate_mounts(container, pod.volumes, errors);
    volumes::validate_devices(container, pod.volumes, errors);
    container.required_one_of("imagePullPolicy", &["Always", "IfNotPresent", "Never"], errors);
    resources::validate_container(&container.get("resources"), pod.claims, errors);
    validate_resize_policy(container, pod.restart_policy, errors);
    security::validate_container(container, pod.host_users, errors);
}

/// Checks that apply to the containers of Pods but not of templates.
pub(super) fn validate_pod_only(container: &JsonField<'_>, errors: &mut ErrorList) {
    let image = container.str("image");
    if image.trim() != image {
        container.invalid("image", "must not have leading or trailing whitespace", errors);
    }
}

fn validate_ports(container: &JsonField<'_>, errors: &mut ErrorList) {
    let mut seen = HashSet::new();
    for port in container.list("ports") {
        let name = port.str("name");
        if !name.is_empty() {
            let messages = names::is_port_name(name);
            if messages.is_empty() && seen.contains(&name) {
                errors.push(field::duplicate(&port.path.child("name"), name));
            }
            seen.insert(name);
            errors.extend(messages.into_iter().map(|m| field::invalid(&port.path.child("name"), name, m)));
        }
        if port.required("containerPort", errors) {
            port.validate_port("containerPort", errors);
        }
        if port.int("hostPort") != 0 {
            port.validate_port("hostPort", errors);
        }
        port.required_one_of("protocol", &["SCTP", "TCP", "UDP"], errors);
    }
}

fn validate_host_ports(containers: &[JsonField<'_>], errors: &mut ErrorList) {
    let mut seen = HashSet::new();
    for port in containers.iter().flat_map(|c| c.list("ports")) {
        let host_port = port.int("hostPort");
        if host_port == 0 {
            continue;
        }
        let key = format!("{}/{}/{host_port}", port.str("protocol"), port.str("hostIP"));
        if seen.contains(&key) {
            errors.push(field::duplicate(&port.path.child("hostPort"), &key));
        } else {
            seen.insert(key);
        }
    }
}

fn validate_resize_policy(container: &JsonField<'_>, restart_policy: &str, errors: &mut ErrorList) {
    let path = container.path.child("resizePolicy");
    let mut seen = HashSet::new();
    for policy in container.list("resizePolicy") {
        let (resource, restart) = (policy.str("resourceName"), policy.str("restartPolicy"));
        if seen.contains(&resource) {
            errors.push(field::duplicate(&policy.path, resource));
        }
        seen.insert(resource);
        for (value, supported) in [(resource, ["cpu", "memory"]), (restart, ["NotRequired", "RestartContainer"])] {
            if value.is_empty() {
                errors.push(field::required(&path, ""));
            } else if !supported.contains(&value) {
                errors.push(field::not_supported(&path, &value, supported));
            }
        }
        if restart_policy == "Never" && restart != "NotRequired" {
            errors.push(field::invalid(&path, restart, "must be 'NotRequired' when pod `restartPolicy` is 'Never'"));
        }
    }
}

fn validate_restart_policy(container: &JsonField<'_>, errors: &mut ErrorList) {
    let rules = container.list("restartPolicyRules");
    if !container.has("restartPolicy") {
        if !rules.is_empty() {
            container.required_with_detail(
                "restartPolicy",
                "must specify restartPolicy when restart rules are used",
                errors,
            );
        }
    } else {
        container.one_of("restartPolicy", &["Always", "Never", "OnFailure"], errors);
    }
    if rules.len() > 20 {
        errors.push(field::too_many(&container.path.child("restartPolicyRules"), rules.len(), 20));
    }
    for rule in rules {
        rule.one_of_even_if_empty("action", &["Restart", "RestartAllContainers"], errors);
        match rule.get_opt("exitCodes") {
            Some(codes) => {
                codes.one_of_even_if_empty("operator", &["In", "NotIn"], errors);
                let values = codes.list("values").len();
                if values > 255 {
                    errors.push(field::too_many(&codes.path.child("values"), values, 255));
                }
            }
            None => errors.push(field::required(&rule.path.child("exitCodes"), "must be specified")),
        }
    }
}
