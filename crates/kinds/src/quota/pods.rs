//! The quota usage of Pods that have not terminated.

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};
use serde_json::Value;
use trireme_machinery::meta;
use trireme_machinery::resources::{self, Resources};

use super::scopes::Scope;
use crate::core::qos;
use crate::json;

/// Resources with quotas on both requests and limits. An unprefixed name means requests.
const COMPUTE_RESOURCES: [&str; 3] = ["cpu", "memory", "ephemeral-storage"];
const HUGE_PAGES_PREFIX: &str = "hugepages-";
/// The prefix of the implicit resource name of a device class that has no other.
pub(super) const DEVICE_CLASS_PREFIX: &str = "deviceclass.resource.kubernetes.io/";
/// Limits that require every container to specify the resource.
const REQUIRED_LIMITS: [&str; 6] = ["cpu", "memory", "requests.cpu", "requests.memory", "limits.cpu", "limits.memory"];

/// Whether a limit applies to Pod resources.
pub(super) fn applies_to(limit: &str) -> bool {
    let requested = limit.strip_prefix("requests.");
    let bare = requested.or_else(|| limit.strip_prefix("limits.")).unwrap_or(limit);
    COMPUTE_RESOURCES.contains(&bare)
        || limit.starts_with(HUGE_PAGES_PREFIX)
        || requested.is_some_and(|resource| resource.starts_with(HUGE_PAGES_PREFIX) || is_extended(resource))
}

/// Whether a resource is an extended resource.
fn is_extended(resource: &str) -> bool {
    resource.starts_with(DEVICE_CLASS_PREFIX) || (resource.contains('/') && !resource.contains("kubernetes.io/"))
}

/// Whether the Pod counts toward usage: it has not terminated, and is not stuck past its deletion grace period.
pub(super) fn is_charged(pod: &Value, now: Timestamp) -> bool {
    if matches!(json::str(pod, "status.phase"), "Succeeded" | "Failed") {
        return false;
    }
    let (Some(deleted_at), Some(grace)) = (meta::deletion_timestamp(pod), meta::deletion_grace_period_seconds(pod))
    else {
        return true;
    };
    !deleted_at.checked_add(SignedDuration::from_secs(grace)).is_ok_and(|end| now > end)
}

/// The Pod's usage, apart from the object count.
pub(super) fn usage(pod: &Value) -> Resources {
    compute_usage(&resources::effective_for_pod(pod, "requests"), &resources::effective_for_pod(pod, "limits"))
}

fn compute_usage(requests: &Resources, limits: &Resources) -> Resources {
    let mut usage = Resources::new();
    for (resource, amount) in requests {
        let has_bare_name = COMPUTE_RESOURCES.contains(&resource.as_str()) || resource.starts_with(HUGE_PAGES_PREFIX);
        if has_bare_name {
            usage.insert(resource.clone(), amount.clone());
        }
        if has_bare_name || is_extended(resource) {
            usage.insert(format!("requests.{resource}"), amount.clone());
        }
    }
    let limited = COMPUTE_RESOURCES.iter().filter_map(|resource| Some((resource, limits.get(*resource)?)));
    usage.extend(limited.map(|(resource, amount)| (format!("limits.{resource}"), amount.clone())));
    usage
}

/// The resources that these limits require but containers do not specify; `None` if the Pod has pod-level resources.
pub(super) fn missing_resources(limits: &[&str], spec: &Value) -> Option<String> {
    let specifies = |key: &str| spec["resources"][key].as_object().is_some_and(|amounts| !amounts.is_empty());
    if specifies("requests") || specifies("limits") {
        return None;
    }
    let required: Vec<&str> = limits.iter().copied().filter(|limit| REQUIRED_LIMITS.contains(limit)).collect();
    let mut missing: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for container in json::list(spec, "containers").iter().chain(json::list(spec, "initContainers")) {
        let container_resources = &container["resources"];
        let specified = compute_usage(
            &resources::read(&container_resources["requests"]),
            &resources::read(&container_resources["limits"]),
        );
        for limit in required.iter().filter(|limit| !specified.contains_key(**limit)) {
            missing.entry(limit).or_default().insert(json::str(container, "name"));
        }
    }
    let describe = |(limit, names): (&str, BTreeSet<&str>)| {
        format!("{limit} for: {}", names.into_iter().collect::<Vec<_>>().join(","))
    };
    (!missing.is_empty()).then(|| missing.into_iter().map(describe).collect::<Vec<_>>().join("; "))
}

/// Whether a Pod has an active deadline. Quota scopes can select Pods with or without one.
pub fn is_terminating(pod: &Value) -> bool {
    json::at(pod, "spec.activeDeadlineSeconds").as_i64().is_some_and(|seconds| seconds >= 0)
}

/// Whether the Pod matches the scope.
pub(super) fn matches_scope(scope: &Scope<'_>, pod: &Value) -> bool {
    match scope.name {
        "Terminating" => is_terminating(pod),
        "NotTerminating" => !is_terminating(pod),
        "BestEffort" => is_best_effort(pod),
        "NotBestEffort" => !is_best_effort(pod),
        "PriorityClass" => {
            let class = Some(json::str(pod, "spec.priorityClassName")).filter(|class| !class.is_empty());
            scope.selects(class.as_slice())
        }
        "CrossNamespacePodAffinity" => crosses_namespaces(pod),
        _ => false,
    }
}

/// Whether a Pod is BestEffort, by its status, or by its spec if the status has no class yet.
pub fn is_best_effort(pod: &Value) -> bool {
    let class = json::str(pod, "status.qosClass");
    (if class.is_empty() { qos::class(pod) } else { class }) == "BestEffort"
}

/// Whether the Pod has affinity or anti-affinity to Pods in other namespaces.
fn crosses_namespaces(pod: &Value) -> bool {
    let affinity = json::at(pod, "spec.affinity");
    ["podAffinity", "podAntiAffinity"].iter().any(|key| {
        let required = json::list(&affinity[key], "requiredDuringSchedulingIgnoredDuringExecution").iter();
        let preferred = json::list(&affinity[key], "preferredDuringSchedulingIgnoredDuringExecution").iter();
        required
            .chain(preferred.map(|weighted| &weighted["podAffinityTerm"]))
            .any(|term| !json::list(term, "namespaces").is_empty() || !term["namespaceSelector"].is_null())
    })
}
