//! Validates updates of a Pod's status.

use serde_json::Value;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::names;

use super::{annotations, reported};
use crate::cells;
use crate::check::{IMMUTABLE, Node};
use crate::core::pod_spec;
use crate::ip;

/// Validates a status update.
pub(crate) fn status(new: &Value, old: &Value) -> ErrorList {
    let mut errors = ErrorList::new();
    annotations(new, old, &mut errors);
    pod_spec::pod_annotations(new, &mut errors);
    let (is, was) = (Node::of(new, "status"), Node::of(old, "status"));
    for condition in is.list("conditions") {
        if condition.int("observedGeneration") < 0 {
            condition.invalid("observedGeneration", "must be a non-negative integer", &mut errors);
        }
        let name = condition.str("type");
        if !matches!(name, "PodScheduled" | "Ready" | "Initialized") {
            let at = condition.path.child("Type");
            errors.extend(names::is_qualified_name(name).into_iter().map(|m| field::invalid(&at, name, m)));
        }
    }
    let nominated = is.str("nominatedNodeName");
    if nominated != was.str("nominatedNodeName") && !nominated.is_empty() {
        is.named("nominatedNodeName", names::is_dns1123_subdomain, &mut errors);
        if !cells::str(old, "spec.nodeName").is_empty() {
            errors.push(field::forbidden(
                &is.path.child("nominatedNodeName"),
                "may not be set on pods that are already bound to a node",
            ));
        }
    }
    if is.int("observedGeneration") < 0 {
        is.invalid("observedGeneration", "must be a non-negative integer", &mut errors);
    }
    if is.str("qosClass") != was.str("qosClass") {
        is.invalid("qosClass", IMMUTABLE, &mut errors);
    }
    let spec = Node::of(old, "spec");
    for (list, containers) in [
        ("containerStatuses", Some("containers")),
        ("initContainerStatuses", Some("initContainers")),
        ("ephemeralContainerStatuses", None),
    ] {
        validate_state_transitions(&is, &was, list, &spec, containers, &mut errors);
    }
    addresses(&is, "podIP", "podIPs", true, &mut errors);
    addresses(&is, "hostIP", "hostIPs", false, &mut errors);
    let had = ["status.podIPs", "status.hostIPs"].into_iter().flat_map(|list| cells::list(old, list));
    ip::tolerate(had.filter_map(|address| address["ip"].as_str()), &mut errors);
    reported::validate(&is, &spec, &mut errors);
    errors
}

/// A terminated container that is not restarted may not run again.
fn validate_state_transitions(
    is: &Node<'_>,
    was: &Node<'_>,
    list: &str,
    spec: &Node<'_>,
    containers: Option<&str>,
    errors: &mut ErrorList,
) {
    let restarts_all = ["initContainers", "containers"].iter().flat_map(|list| spec.list(list)).any(|container| {
        container.list("restartPolicyRules").iter().any(|rule| rule.str("action") == "RestartAllContainers")
    });
    if containers.is_some() && restarts_all {
        return;
    }
    for before in was.list(list) {
        let ended = before.get("state").get("terminated");
        if ended.value.is_null() {
            continue;
        }
        let name = before.str("name");
        let now = is.list(list).into_iter().find(|s| s.str("name") == name);
        if now.is_none_or(|s| s.get("state").has("terminated")) {
            continue;
        }
        let may_restart = containers.is_some_and(|containers| {
            spec.list(containers)
                .into_iter()
                .find(|c| c.str("name") == name)
                .is_some_and(|c| restarts(&c, spec.str("restartPolicy"), ended.int("exitCode")))
        });
        if !may_restart {
            let at = is.path.child(list);
            let index = was.list(list).iter().position(|s| s.str("name") == name).unwrap_or_default();
            let why = "may not be transitioned to non-terminated state";
            errors.push(field::forbidden(&at.index(index).child("state"), why));
        }
    }
}

/// Whether a container that exited with this code is restarted.
fn restarts(container: &Node<'_>, pod_policy: &str, code: i64) -> bool {
    let policy = match container.str("restartPolicy") {
        "" => pod_policy,
        own => {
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
            own
        }
    };
    match policy {
        "OnFailure" => code != 0,
        "Never" => false,
        _ => true,
    }
}

/// The single IP and the list must agree.
fn addresses(status: &Node<'_>, one: &str, many: &str, both: bool, errors: &mut ErrorList) {
    let list = status.list(many);
    for address in &list {
        errors.extend(ip::address(&address.path, address.str("ip")));
    }
    let (one, first) = (status.str(one), list.first());
    match first {
        None if both && !one.is_empty() => {
            status.invalid(many, "podIP and podIPs must either both be set or both be unset", errors);
        }
        Some(_) if both && one.is_empty() => {
            status.invalid(many, "podIP and podIPs must either both be set or both be unset", errors);
        }
        Some(first) if first.str("ip") != one => {
            let why = if both { "must be equal to `podIP`" } else { "must be equal to `hostIP`" };
            first.invalid("ip", why, errors);
        }
        _ => {}
    }
    if list.len() > 1 && !is_dual_stack(&status.get(many), errors) {
        status.invalid(many, "may specify no more than one IP for each IP family", errors);
    }
}

/// Whether a list has one address of each family.
fn is_dual_stack(list: &Node<'_>, errors: &mut ErrorList) -> bool {
    let mut families = Vec::new();
    for (i, address) in list.items().iter().enumerate() {
        let Some(ip) = ip::parse(address.str("ip")) else {
            let why = format!("failed to check for dual stack with error:invalid IP[{i}]: {}", address.str("ip"));
            errors.push(field::internal(&list.path, why));
            return false;
        };
        families.push(ip.is_ipv4());
    }
    matches!(families[..], [one, other] if one != other)
}
