//! Validates requests and limits.

use serde_json::json;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::names;
use trireme_machinery::path::Path;
use trireme_machinery::quantity::Quantity;
use trireme_machinery::resources::of_pod as total;

use crate::check::{JsonField, NOT_NEGATIVE};

/// The unqualified resource names that a container can request.
const CONTAINER_RESOURCES: [&str; 3] = ["cpu", "memory", "ephemeral-storage"];
/// All standard unqualified resource names.
const STANDARD_RESOURCES: [&str; 20] = [
    "cpu",
    "memory",
    "ephemeral-storage",
    "requests.cpu",
    "requests.memory",
    "requests.ephemeral-storage",
    "limits.cpu",
    "limits.memory",
    "limits.ephemeral-storage",
    "pods",
    "resourcequotas",
    "services",
    "replicationcontrollers",
    "secrets",
    "persistentvolumeclaims",
    "configmaps",
    "services.nodeports",
    "services.loadbalancers",
    "requests.storage",
    "storage",
];
/// Resources whose amounts must be integers.
const INTEGER_RESOURCES: [&str; 8] = [
    "pods",
    "resourcequotas",
    "services",
    "replicationcontrollers",
    "secrets",
    "configmaps",
    "persistentvolumeclaims",
    "services.nodeports",
];

pub(crate) fn is_huge_page(resource: &str) -> bool {
    resource.starts_with("hugepages-")
}

/// Whether a resource is native: unprefixed, or with the Kubernetes prefix.
pub(crate) fn is_native_resource(resource: &str) -> bool {
    !resource.contains('/') || resource.contains("kubernetes.io/")
}

/// Whether it is an extended resource, such as `example.com/gpu`.
fn is_extended_resource(resource: &str) -> bool {
    !is_native_resource(resource)
        && !resource.starts_with("requests.")
        && names::is_qualified_name(&format!("requests.{resource}")).is_empty()
}

/// Whether a resource's request may be lower than its limit.
pub(crate) fn may_overcommit(resource: &str) -> bool {
    is_native_resource(resource) && !is_huge_page(resource)
}

fn is_integer(resource: &str) -> bool {
    INTEGER_RESOURCES.contains(&resource) || resource == "services.loadbalancers" || is_extended_resource(resource)
}

/// Validates a resource name. An unqualified name must be a standard resource.
fn validate_resource_name(resource: &str, path: &Path, errors: &mut ErrorList) -> bool {
    let messages = names::is_qualified_name(resource);
    let is_valid = messages.is_empty();
    errors.extend(messages.into_iter().map(|m| field::invalid(path, resource, m)));
    if is_valid
        && !resource.contains('/')
        && !STANDARD_RESOURCES.contains(&resource)
        && !is_huge_page(resource)
        && !is_quota_huge_page(resource)
    {
        errors.push(field::invalid(path, resource, "must be a standard resource type or fully qualified"));
        return false;
    }
    is_valid
}

fn is_quota_huge_page(resource: &str) -> bool {
    resource.starts_with("requests.hugepages-")
}

/// Checks that a container can request the resource.
pub(crate) fn validate_container_resource_name(resource: &str, path: &Path, errors: &mut ErrorList) {
    validate_resource_name(resource, path, errors);
    if !resource.contains('/') {
        if !CONTAINER_RESOURCES.contains(&resource) && !is_huge_page(resource) {
            errors.push(field::invalid(path, resource, "must be a standard resource for containers"));
        }
    } else if !is_native_resource(resource) && !is_extended_resource(resource) {
        errors.push(field::invalid(path, resource, "doesn't follow extended resource name standard"));
    }
}

/// Checks that a limit range of this type can limit the resource.
pub(crate) fn validate_limit_resource_name(ty: &str, resource: &str, path: &Path, errors: &mut ErrorList) {
    if matches!(ty, "Pod" | "Container") {
        validate_container_resource_name(resource, path, errors)
    } else {
        let _ = validate_resource_name(resource, path, errors);
    }
}

/// Whether it is an unqualified name that a quota can limit.
pub(crate) fn is_quota_resource(resource: &str) -> bool {
    (STANDARD_RESOURCES.contains(&resource) && resource != "storage")
        || is_huge_page(resource)
        || is_quota_huge_page(resource)
}

/// Checks that a quota can limit the resource.
pub(crate) fn validate_quota_resource_name(resource: &str, path: &Path, errors: &mut ErrorList) {
    validate_resource_name(resource, path, errors);
    if !resource.contains('/') && !is_quota_resource(resource) {
        errors.push(field::invalid(path, resource, "must be a standard resource for quota"));
    }
}

fn validate_pod_resource_name(resource: &str, path: &Path, errors: &mut ErrorList) {
    if validate_resource_name(resource, path, errors)
        && !matches!(resource, "cpu" | "memory")
        && !is_huge_page(resource)
    {
        errors.push(field::not_supported(path, &resource, ["cpu", "hugepages-", "memory"]));
    }
}

/// Validates an amount of a resource.
pub(crate) fn validate_quantity(resource: &str, amount: &JsonField<'_>, errors: &mut ErrorList) {
    let Some(quantity) = amount.quantity() else { return };
    if quantity.is_negative() {
        errors.push(field::invalid(&amount.path, amount.text(), NOT_NEGATIVE));
    }
    if is_integer(resource) && quantity.milli_value() % 1000 != 0 {
        errors.push(field::invalid(&amount.path, amount.text(), "must be an integer"));
    }
}

/// Huge pages must be a multiple of the page size.
fn validate_huge_pages(resource: &str, amount: &JsonField<'_>, errors: &mut ErrorList) {
    let Some(size) = resource.strip_prefix("hugepages-") else { return };
    let Some(quantity) = amount.quantity() else { return };
    let size = Quantity::parse(size).ok().filter(|size| size.is_whole() && size.value() > 0);
    if size.is_none_or(|size| quantity.value() % size.value() != 0) {
        let detail = format!("{quantity} is not positive integer multiple of {resource}");
        errors.push(field::invalid(&amount.path, amount.text(), detail));
    }
}

/// A runtime's overhead is validated like a container's limits.
pub(crate) fn validate_overhead(amounts: &JsonField<'_>, errors: &mut ErrorList) {
    validate_container(
        &JsonField { value: &json!({"limits": amounts.value}), path: amounts.path.clone() },
        &[],
        errors,
    );
}

pub(super) fn validate_container(resources: &JsonField<'_>, claims: &[&str], errors: &mut ErrorList) {
    validate_requirements(resources, claims, validate_container_resource_name, errors);
}

pub(super) fn validate_pod(spec: &JsonField<'_>, claims: &[&str], errors: &mut ErrorList) {
    let Some(resources) = spec.get_opt("resources") else { return };
    if spec.get("os").str("name") == "windows" {
        errors.push(field::forbidden(&resources.path, "may not be set for a windows pod"));
        return;
    }
    resources.forbidden("claims", "claims may not be set for Resources at pod-level", errors);
    validate_requirements(&resources, claims, validate_pod_resource_name, errors);
    validate_consistency(spec, &resources, errors);
}

fn validate_requirements(
    resources: &JsonField<'_>,
    claims: &[&str],
    name_rule: fn(&str, &Path, &mut ErrorList),
    errors: &mut ErrorList,
) {
    let (limits, requests) = (resources.entries("limits"), resources.entries("requests"));
    for (resource, limit) in &limits {
        name_rule(resource, &limit.path, errors);
        validate_quantity(resource, limit, errors);
        validate_huge_pages(resource, limit, errors);
    }
    let path = resources.path.child("requests");
    for (resource, request) in &requests {
        name_rule(resource, &request.path, errors);
        validate_quantity(resource, request, errors);
        validate_huge_pages(resource, request, errors);
        let limit = limits.iter().find(|(r, _)| r == resource).and_then(|(_, limit)| limit.quantity());
        match (request.quantity(), limit) {
            (Some(request), Some(limit)) if request != limit && !may_overcommit(resource) => {
                let detail = format!("must be equal to {resource} limit of {limit}");
                errors.push(field::invalid(&path, &request.to_string(), detail));
            }
            (Some(request), Some(limit)) if request > limit => {
                let detail = format!("must be less than or equal to {resource} limit of {limit}");
                errors.push(field::invalid(&path, &request.to_string(), detail));
            }
            (_, None) if !may_overcommit(resource) => {
                errors.push(field::required(
                    &resources.path.child("limits"),
                    "Limit must be set for non overcommitable resources",
                ));
            }
            _ => {}
        }
    }
    let resource_names = || limits.iter().chain(&requests).map(|(r, _)| *r);
    if resource_names().any(is_huge_page) && !resource_names().any(|r| matches!(r, "cpu" | "memory")) {
        errors.push(field::forbidden(&resources.path, "HugePages require cpu or memory"));
    }
    validate_claim_names(resources, claims, errors);
}

fn validate_claim_names(resources: &JsonField<'_>, claims: &[&str], errors: &mut ErrorList) {
    let mut seen: Vec<String> = Vec::new();
    for claim in resources.list("claims") {
        let (name, request) = (claim.str("name"), claim.str("request"));
        if name.is_empty() {
            errors.push(field::required(&claim.path, ""));
            continue;
        }
        if seen.iter().any(|s| s == name) {
            errors.push(field::duplicate(&claim.path, name));
        } else {
            let mut key = name.to_owned();
            if !request.is_empty() {
                claim.validate_name("request", names::is_dns1123_label, errors);
                key = format!("{name}/{request}");
            }
            if seen.contains(&key) {
                errors.push(field::duplicate(&claim.path, &key));
            } else if request.is_empty() {
                let duplicates = seen.iter().filter(|s| s.split_once('/').is_some_and(|(n, _)| n == name)).count();
                (0..duplicates).for_each(|_| errors.push(field::duplicate(&claim.path, name)));
            }
            seen.push(key);
        }
        if !claims.contains(&name) {
            let mut sorted = claims.to_vec();
            sorted.sort_unstable();
            sorted.dedup();
            let list =
                if sorted.is_empty() { " which is empty".to_owned() } else { format!(": {}", sorted.join(", ")) };
            let mut error = field::not_found(&claim.path, name);
            error.detail = format!("must be one of the names in pod.spec.resourceClaims{list}");
            errors.push(error);
        }
    }
}

/// The containers' resources must fit within the Pod's.
fn validate_consistency(spec: &JsonField<'_>, resources: &JsonField<'_>, errors: &mut ErrorList) {
    let containers = spec.list("containers");
    let parts = json!({"containers": spec.value["containers"], "initContainers": spec.value["initContainers"]});
    for key in ["requests", "limits"] {
        let sums = total(&parts, key);
        for (resource, pod_amount) in resources.entries(key) {
            if let Some(sum) = sums.get(resource).filter(|_| key == "requests" || is_huge_page(resource))
                && pod_amount.quantity().is_some_and(|pod_amount| *sum > pod_amount)
            {
                let detail = format!("must be greater than or equal to aggregate container {key} of {sum}");
                errors.push(field::invalid(&pod_amount.path, pod_amount.text(), detail));
            }
        }
    }
    for (i, container) in containers.iter().enumerate() {
        for (resource, limit) in container.get("resources").entries("limits") {
            let pod_limit = resources.get("limits").get(resource).quantity();
            if let (Some(limit), Some(pod_limit)) = (limit.quantity(), pod_limit)
                && limit > pod_limit
            {
                let path = resources.path.child("containers").index(i).key(resource).child("limits");
                errors.push(field::invalid(
                    &path,
                    &limit.to_string(),
                    format!("must be less than or equal to pod limits of {pod_limit}"),
                ));
            }
        }
    }
}
