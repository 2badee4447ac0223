//! Validates a Pod's status of claims, devices and users against its spec (upstream's `ValidatePodStatusUpdate`).

use std::collections::{HashMap, HashSet};

use serde_json::Value;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::{names, tree};

use crate::check::JsonField;

const RESOURCES_STATUS: &str = "allocatedResourcesStatus";
const EXTENDED_CLAIM_STATUS: &str = "extendedResourceClaimStatus";
const MAX_MESSAGE_BYTES: usize = 1024;

/// Validates a new status.
pub(super) fn validate(status: &JsonField<'_>, spec: &JsonField<'_>, errors: &mut ErrorList) {
    validate_claim_statuses(status, spec, errors);
    if let Some(claim) = status.get_opt(EXTENDED_CLAIM_STATUS) {
        validate_extended_claim(&claim, spec, errors);
    }
    for (statuses, list) in [("containerStatuses", "containers"), ("initContainerStatuses", "initContainers")] {
        let containers = by_name(spec, &[list]);
        for container_status in status.list(statuses) {
            validate_user(&container_status, spec, errors);
            for resource in container_status.list(RESOURCES_STATUS) {
                if let Some(container) = containers.get(container_status.str("name")) {
                    validate_requested(&resource, container, &status.get(EXTENDED_CLAIM_STATUS), errors);
                }
                validate_health(&resource, errors);
            }
        }
    }
    for container_status in status.list("ephemeralContainerStatuses") {
        validate_user(&container_status, spec, errors);
        container_status.forbidden(RESOURCES_STATUS, "must not be specified in container status", errors);
    }
}

fn by_name<'a>(spec: &JsonField<'a>, lists: &[&str]) -> HashMap<&'a str, &'a Value> {
    let spec = spec.value;
    lists.iter().flat_map(|list| tree::items(&spec[list])).map(|item| (tree::text(item, &["name"]), item)).collect()
}

fn has_request(container: &Value, resource: &str) -> bool {
    !container["resources"]["requests"][resource].is_null()
}

fn validate_claim_statuses(status: &JsonField<'_>, spec: &JsonField<'_>, errors: &mut ErrorList) {
    let (spec_claims, mut seen) = (by_name(spec, &["resourceClaims"]), HashSet::new());
    for claim in status.list("resourceClaimStatuses") {
        let name = claim.str("name");
        if !spec_claims.contains_key(name) {
            claim.invalid("name", "must match the name of an entry in `spec.resourceClaims`", errors);
        }
        if !seen.insert(name) {
            errors.push(field::duplicate(&claim.path.child("name"), name));
        }
        if claim.has("resourceClaimName") {
            claim.validate_name("resourceClaimName", names::is_dns1123_subdomain, errors);
        }
    }
}

/// Validates the claim that the scheduler created for extended resources.
fn validate_extended_claim(claim: &JsonField<'_>, spec: &JsonField<'_>, errors: &mut ErrorList) {
    const KEYS: [&str; 3] = ["containerName", "resourceName", "requestName"];
    let (containers, mut seen) = (by_name(spec, &["initContainers", "containers"]), HashSet::new());
    claim.required_with_detail("requestMappings", "at least one request mapping is required", errors);
    for mapping in claim.list("requestMappings") {
        match containers.get(mapping.str("containerName")) {
            Some(container) if has_request(container, mapping.str("resourceName")) => {}
            Some(_) => {
                let detail = "must match the extended resource name of an entry in spec.initContainers.resources.requests \
                           or spec.containers.resources.requests";
                mapping.invalid("resourceName", detail, errors);
            }
            None => {
                let detail = "must match the name of an entry in spec.initContainers.name or spec.containers.name";
                mapping.invalid("containerName", detail, errors);
            }
        }
        // Upstream reports it as a field of the claim.
        JsonField { value: mapping.value, path: claim.path.clone() }.validate_name(
            "requestName",
            names::is_dns1123_label,
            errors,
        );
        if !seen.insert(KEYS.map(|key| mapping.str(key))) {
            errors.extend(KEYS.map(|key| field::duplicate(&mapping.path.child(key), mapping.str(key))));
        }
    }
    claim.required_name("resourceClaimName", names::is_dns1123_subdomain, errors);
}

fn validate_user(container_status: &JsonField<'_>, spec: &JsonField<'_>, errors: &mut ErrorList) {
    let Some(linux) = container_status.get("user").get_opt("linux") else { return };
    if spec.value["os"]["name"] == "windows" {
        return errors.push(field::forbidden(&linux.path, "cannot be set for a windows pod"));
    }
    linux.validate_range("uid", 0, u32::MAX.into(), errors);
    for group in linux.get_opt("gid").into_iter().chain(linux.list("supplementalGroups")) {
        let messages = names::is_group_id(group.value.as_i64().unwrap_or_default());
        errors.extend(messages.into_iter().map(|detail| field::invalid(&group.path, group.value, detail)));
    }
}

/// Devices must be reported under the name by which their container requested them.
fn validate_requested(resource: &JsonField<'_>, container: &Value, extended: &JsonField<'_>, errors: &mut ErrorList) {
    let Some(reference) = resource.str("name").strip_prefix("claim:") else {
        if !has_request(container, resource.str("name")) {
            resource.invalid("name", "must match one of the container's resource requests", errors);
        }
        return;
    };
    let (claim, request) = reference.split_once('/').unwrap_or((reference, ""));
    let matches_claim = |entry: &Value| entry["name"] == claim && tree::text(entry, &["request"]) == request;
    let is_mapped =
        |mapping: &Value| mapping["containerName"] == container["name"] && mapping["requestName"] == request;
    let is_extended = extended.str("resourceClaimName") == claim
        && tree::list(extended.value, &["requestMappings"]).iter().any(is_mapped);
    if !is_extended && !tree::list(container, &["resources", "claims"]).iter().any(matches_claim) {
        let detail = "must match one of the container's resource claims as 'claim:<claimName>/<requestName>' when \
                   container.resources.claims[*].request is set or 'claim:<claimName>' when it is empty";
        resource.invalid("name", detail, errors);
    }
}

fn validate_health(resource: &JsonField<'_>, errors: &mut ErrorList) {
    let mut seen = HashSet::new();
    for device in resource.list("resources") {
        device.one_of_even_if_empty("health", &["Healthy", "Unhealthy", "Unknown"], errors);
        if device.has("message") {
            device.required_with_detail("message", "must be non-empty if specified", errors);
            device.validate_max_bytes("message", MAX_MESSAGE_BYTES, errors);
        }
        if !seen.insert(device.str("resourceID")) {
            errors.push(field::duplicate(&device.path.child("resourceID"), device.str("resourceID")));
        }
    }
}
