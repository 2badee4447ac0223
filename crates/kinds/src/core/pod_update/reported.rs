//! Validates a Pod's status of claims, devices and users against its spec (upstream's `ValidatePodStatusUpdate`).

use std::collections::{HashMap, HashSet};

use serde_json::Value;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::{names, tree};

use crate::check::Node;

const DEVICES: &str = "allocatedResourcesStatus";
const EXTENDED: &str = "extendedResourceClaimStatus";
const MAX_MESSAGE: usize = 1024;

/// Validates a new status.
pub(super) fn validate(status: &Node<'_>, spec: &Node<'_>, errors: &mut ErrorList) {
    claims(status, spec, errors);
    if let Some(claim) = status.given(EXTENDED) {
        extended_claim(&claim, spec, errors);
    }
    for (statuses, list) in [("containerStatuses", "containers"), ("initContainerStatuses", "initContainers")] {
        let containers = by_name(spec, &[list]);
        for reported in status.list(statuses) {
            user(&reported, spec, errors);
            for resource in reported.list(DEVICES) {
                if let Some(container) = containers.get(reported.str("name")) {
                    requested(&resource, container, &status.get(EXTENDED), errors);
                }
                health(&resource, errors);
            }
        }
    }
    for reported in status.list("ephemeralContainerStatuses") {
        user(&reported, spec, errors);
        reported.forbidden(DEVICES, "must not be specified in container status", errors);
    }
}

fn by_name<'a>(spec: &Node<'a>, lists: &[&str]) -> HashMap<&'a str, &'a Value> {
    let spec = spec.value;
    lists.iter().flat_map(|list| tree::items(&spec[list])).map(|item| (tree::text(item, &["name"]), item)).collect()
}

fn requests(container: &Value, resource: &str) -> bool {
    !container["resources"]["requests"][resource].is_null()
}

fn claims(status: &Node<'_>, spec: &Node<'_>, errors: &mut ErrorList) {
    let (known, mut seen) = (by_name(spec, &["resourceClaims"]), HashSet::new());
    for claim in status.list("resourceClaimStatuses") {
        let name = claim.str("name");
        if !known.contains_key(name) {
            claim.invalid("name", "must match the name of an entry in `spec.resourceClaims`", errors);
        }
        if !seen.insert(name) {
            errors.push(field::duplicate(&claim.path.child("name"), name));
        }
        if claim.has("resourceClaimName") {
            claim.named("resourceClaimName", names::is_dns1123_subdomain, errors);
        }
    }
}

/// Validates the claim that the scheduler created for extended resources.
fn extended_claim(claim: &Node<'_>, spec: &Node<'_>, errors: &mut ErrorList) {
    const KEYS: [&str; 3] = ["containerName", "resourceName", "requestName"];
    let (containers, mut seen) = (by_name(spec, &["initContainers", "containers"]), HashSet::new());
    claim.required_as("requestMappings", "at least one request mapping is required", errors);
    for mapping in claim.list("requestMappings") {
        match containers.get(mapping.str("containerName")) {
            Some(container) if requests(container, mapping.str("resourceName")) => {}
            Some(_) => {
                let why = "must match the extended resource name of an entry in spec.initContainers.resources.requests \
                           or spec.containers.resources.requests";
                mapping.invalid("resourceName", why, errors);
            }
            None => {
                let why = "must match the name of an entry in spec.initContainers.name or spec.containers.name";
                mapping.invalid("containerName", why, errors);
            }
        }
        // Upstream reports it as a field of the claim.
        Node { value: mapping.value, path: claim.path.clone() }.named("requestName", names::is_dns1123_label, errors);
        if !seen.insert(KEYS.map(|key| mapping.str(key))) {
            errors.extend(KEYS.map(|key| field::duplicate(&mapping.path.child(key), mapping.str(key))));
        }
    }
    claim.required_name("resourceClaimName", names::is_dns1123_subdomain, errors);
}

fn user(reported: &Node<'_>, spec: &Node<'_>, errors: &mut ErrorList) {
    let Some(linux) = reported.get("user").given("linux") else { return };
    if spec.value["os"]["name"] == "windows" {
        return errors.push(field::forbidden(&linux.path, "cannot be set for a windows pod"));
    }
    linux.within("uid", 0, u32::MAX.into(), errors);
    for group in linux.given("gid").into_iter().chain(linux.list("supplementalGroups")) {
        let wrong = names::is_group_id(group.value.as_i64().unwrap_or_default());
        errors.extend(wrong.into_iter().map(|why| field::invalid(&group.path, group.value, why)));
    }
}

/// Devices must be reported under the name by which their container requested them.
fn requested(resource: &Node<'_>, container: &Value, extended: &Node<'_>, errors: &mut ErrorList) {
    let Some(reference) = resource.str("name").strip_prefix("claim:") else {
        if !requests(container, resource.str("name")) {
            resource.invalid("name", "must match one of the container's resource requests", errors);
        }
        return;
    };
    let (claim, request) = reference.split_once('/').unwrap_or((reference, ""));
    let is_named = |own: &Value| own["name"] == claim && tree::text(own, &["request"]) == request;
    let is_mapped =
        |mapping: &Value| mapping["containerName"] == container["name"] && mapping["requestName"] == request;
    let is_extended = extended.str("resourceClaimName") == claim
        && tree::list(extended.value, &["requestMappings"]).iter().any(is_mapped);
    if !is_extended && !tree::list(container, &["resources", "claims"]).iter().any(is_named) {
        let why = "must match one of the container's resource claims as 'claim:<claimName>/<requestName>' when \
                   container.resources.claims[*].request is set or 'claim:<claimName>' when it is empty";
        resource.invalid("name", why, errors);
    }
}

fn health(resource: &Node<'_>, errors: &mut ErrorList) {
    let mut seen = HashSet::new();
    for device in resource.list("resources") {
        device.always_one_of("health", &["Healthy", "Unhealthy", "Unknown"], errors);
        if device.has("message") {
            device.required_as("message", "must be non-empty if specified", errors);
            device.max_bytes("message", MAX_MESSAGE, errors);
        }
        if !seen.insert(device.str("resourceID")) {
            errors.push(field::duplicate(&device.path.child("resourceID"), device.str("resourceID")));
        }
    }
}
