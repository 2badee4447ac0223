//! Validates updates of a Pod's status.

use serde_json::Value;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::names;

use super::{resource_status, validate_annotation_updates};
use crate::check::{IMMUTABLE, JsonField};
use crate::core::pod_spec;
use crate::ip;
use crate::json;

/// Validates a status update.
pub(crate) fn validate_status(new: &Value, old: &Value) -> ErrorList {
    let mut errors = ErrorList::new();
    validate_annotation_updates(new, old, &mut errors);
    pod_spec::validate_pod_annotations(new, &mut errors);
    let (status, old_status) = (JsonField::field(new, "status"), JsonField::field(old, "status"));
    for condition in status.list("conditions") {
        if condition.int("observedGeneration") < 0 {
            condition.invalid("observedGeneration", "must be a non-negative integer", &mut errors);
        }
        let name = condition.str("type");
        if !matches!(name, "PodScheduled" | "Ready" | "Initialized") {
            let path = condition.path.child("Type");
            errors.extend(names::is_qualified_name(name).into_iter().map(|m| field::invalid(&path, name, m)));
        }
    }
    let nominated = status.str("nominatedNodeName");
    if nominated != old_status.str("nominatedNodeName") && !nominated.is_empty() {
        status.validate_name("nominatedNodeName", names::is_dns1123_subdomain, &mut errors);
        if !json::str(old, "spec.nodeName").is_empty() {
            errors.push(field::forbidden(
                &status.path.child("nominatedNodeName"),
                "may not be set on pods that are already bound to a node",
            ));
        }
    }
    if status.int("observedGeneration") < 0 {
        status.invalid("observedGeneration", "must be a non-negative integer", &mut errors);
    }
    if status.str("qosClass") != old_status.str("qosClass") {
        status.invalid("qosClass", IMMUTABLE, &mut errors);
    }
    let spec = JsonField::field(old, "spec");
    for (list, containers) in [
        ("containerStatuses", Some("containers")),
        ("initContainerStatuses", Some("initContainers")),
        ("ephemeralContainerStatuses", None),
    ] {
        validate_state_transitions(&status, &old_status, list, &spec, containers, &mut errors);
    }
    validate_ips(&status, "podIP", "podIPs", true, &mut errors);
    validate_ips(&status, "hostIP", "hostIPs", false, &mut errors);
    let old_ips = ["status.podIPs", "status.hostIPs"].into_iter().flat_map(|list| json::list(old, list));
    ip::allow_existing_legacy_forms(old_ips.filter_map(|address| address["ip"].as_str()), &mut errors);
    resource_status::validate(&status, &spec, &mut errors);
    errors
}

/// A terminated container that is not restarted may not run again.
fn validate_state_transitions(
    status: &JsonField<'_>,
    old_status: &JsonField<'_>,
    list: &str,
    spec: &JsonField<'_>,
    containers: Option<&str>,
    errors: &mut ErrorList,
) {
    let restarts_all = ["initContainers", "containers"].iter().flat_map(|list| spec.list(list)).any(|container| {
        container.list("restartPolicyRules").iter().any(|rule| rule.str("action") == "RestartAllContainers")
    });
    if containers.is_some() && restarts_all {
        return;
    }
    for previous in old_status.list(list) {
        let terminated = previous.get("state").get("terminated");
        if terminated.value.is_null() {
            continue;
        }
        let name = previous.str("name");
        let current = status.list(list).into_iter().find(|s| s.str("name") == name);
        if current.is_none_or(|s| s.get("state").has("terminated")) {
            continue;
        }
        let may_restart = containers.is_some_and(|containers| {
            spec.list(containers)
                .into_iter()
                .find(|c| c.str("name") == name)
                .is_some_and(|c| should_restart(&c, spec.str("restartPolicy"), terminated.int("exitCode")))
        });
        if !may_restart {
            let path = status.path.child(list);
            let index = old_status.list(list).iter().position(|s| s.str("name") == name).unwrap_or_default();
            let detail = "may not be transitioned to non-terminated state";
            errors.push(field::forbidden(&path.index(index).child("state"), detail));
        }
    }
}

/// Whether a container that exited with this code is restarted.
fn should_restart(container: &JsonField<'_>, pod_policy: &str, code: i64) -> bool {
    let policy = match container.str("restartPolicy") {
        "" => pod_policy,
        container_policy => {
            let rule = container.list("restartPolicyRules").into_iter().find(|rule| {
                let codes = rule.get("exitCodes");
                let listed = codes.list("values").iter().any(|v| v.value.as_i64() == Some(code));
                match codes.str("operator") {
                    "In" => listed,
                    "NotIn" => !listed,
                    _ => false,
                }
            });
            if rule.is_some_and(|r| matches!(r.str("action"), "Restart" | "RestartAllContainers")) {
                return true;
            }
            container_policy
        }
    };
    match policy {
        "OnFailure" => code != 0,
        "Never" => false,
        _ => true,
    }
}

/// The single IP and the list must agree.
fn validate_ips(status: &JsonField<'_>, ip_key: &str, list_key: &str, require_both: bool, errors: &mut ErrorList) {
    let list = status.list(list_key);
    for address in &list {
        errors.extend(ip::validate_address(&address.path, address.str("ip")));
    }
    let (ip, first) = (status.str(ip_key), list.first());
    match first {
        None if require_both && !ip.is_empty() => {
            status.invalid(list_key, "podIP and podIPs must either both be set or both be unset", errors);
        }
        Some(_) if require_both && ip.is_empty() => {
            status.invalid(list_key, "podIP and podIPs must either both be set or both be unset", errors);
        }
        Some(first) if first.str("ip") != ip => {
            let detail = if require_both { "must be equal to `podIP`" } else { "must be equal to `hostIP`" };
            first.invalid("ip", detail, errors);
        }
        _ => {}
    }
    if list.len() > 1 && !is_dual_stack(&status.get(list_key), errors) {
        status.invalid(list_key, "may specify no more than one IP for each IP family", errors);
    }
}

/// Whether a list has one address of each family.
fn is_dual_stack(list: &JsonField<'_>, errors: &mut ErrorList) -> bool {
    let mut families = Vec::new();
    for (i, address) in list.items().iter().enumerate() {
        let Some(ip) = ip::parse(address.str("ip")) else {
            let detail = format!("failed to check for dual stack with error:invalid IP[{i}]: {}", address.str("ip"));
            errors.push(field::internal(&list.path, detail));
            return false;
        };
        families.push(ip.is_ipv4());
    }
    matches!(families[..], [a, b] if a != b)
}
