//! Validates the spec of a ResourceClaim.

use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::names;
use trireme_machinery::path::Path;

use super::common::{
    check_max_items, check_unique, validate_configuration, validate_fully_qualified_name, validate_tolerations,
};
use super::selector::validate_selectors;
use crate::check::JsonField;

const MAX_REQUESTS: usize = 32;
const MAX_ALTERNATIVES: usize = 8;
const MODES: [&str; 2] = ["All", "ExactCount"];

/// Validates a claim's spec.
pub(super) fn validate(spec: &JsonField<'_>, errors: &mut ErrorList) {
    let devices = spec.get("devices");
    if check_max_items(&devices, "requests", MAX_REQUESTS, errors) {
        let requests = devices.list("requests");
        requests.iter().for_each(|item| validate_request(item, errors));
        check_unique(&requests, |request| request.str("name").to_owned(), errors);
    }
    if check_max_items(&devices, "constraints", MAX_REQUESTS, errors) {
        for constraint in devices.list("constraints") {
            validate_request_refs(&constraint, &devices, errors);
            match (constraint.get_opt("matchAttribute"), constraint.get_opt("distinctAttribute")) {
                (Some(attribute), _) | (None, Some(attribute)) => {
                    validate_fully_qualified_name(attribute.text(), &attribute.path, errors);
                }
                (None, None) => {
                    let detail = "exactly one of \"matchAttribute\" or \"distinctAttribute\" is required, but multiple fields are \
                               set";
                    errors.push(field::required(&constraint.path, detail));
                }
            }
        }
    }
    if check_max_items(&devices, "config", MAX_REQUESTS, errors) {
        for config in devices.list("config") {
            validate_request_refs(&config, &devices, errors);
            validate_configuration(&config, errors);
        }
    }
}

fn validate_request_name(name: &str, path: &Path, errors: &mut ErrorList) {
    errors.extend(names::is_dns1123_label(name).into_iter().map(|detail| field::invalid(path, name, detail)));
}

fn validate_request(request: &JsonField<'_>, errors: &mut ErrorList) {
    validate_request_name(request.str("name"), &request.path.child("name"), errors);
    let alternatives = request.list("firstAvailable");
    match (request.get_opt("exactly"), alternatives.is_empty()) {
        (None, true) => {
            errors.push(field::required(&request.path, "exactly one of `exactly` or `firstAvailable` is required"));
        }
        (Some(exactly), true) => validate_device_request(&exactly, errors),
        (None, false) => {
            if check_max_items(request, "firstAvailable", MAX_ALTERNATIVES, errors) {
                for alternative in &alternatives {
                    validate_request_name(alternative.str("name"), &alternative.path.child("name"), errors);
                    validate_device_request(alternative, errors);
                }
                check_unique(&alternatives, |alternative| alternative.str("name").to_owned(), errors);
            }
        }
        (Some(exactly), false) => {
            let detail = "exactly one of `exactly` or `firstAvailable` is required, but multiple fields are set";
            errors.push(field::invalid(&request.path, &(), detail));
            // Errors in individual fields are still reported.
            for part in alternatives.iter().chain([&exactly]) {
                part.required("deviceClassName", errors);
                part.one_of("allocationMode", &MODES, errors);
                validate_tolerations(part, errors);
            }
        }
    }
}

/// Validates a request for a number of devices of a class.
fn validate_device_request(request: &JsonField<'_>, errors: &mut ErrorList) {
    request.required_name("deviceClassName", names::is_dns1123_subdomain, errors);
    validate_selectors(request, errors);
    let count = request.int("count");
    match request.str("allocationMode") {
        "All" if count != 0 => request.invalid("count", "must not be specified when allocationMode is 'All'", errors),
        "All" => {}
        "ExactCount" if count <= 0 => {
            errors.push(field::invalid(&request.path.child("count"), &count, "must be greater than zero"));
        }
        "ExactCount" => {}
        _ => request.one_of_even_if_empty("allocationMode", &MODES, errors),
    }
    validate_tolerations(request, errors);
}

/// Validates request references, each of which must name a request of the claim or one of its alternatives.
pub(super) fn validate_request_refs(parent: &JsonField<'_>, devices: &JsonField<'_>, errors: &mut ErrorList) {
    if !check_max_items(parent, "requests", MAX_REQUESTS, errors) {
        return;
    }
    let references = parent.list("requests");
    references.iter().for_each(|item| validate_request_ref(item, devices, errors));
    check_unique(&references, |reference| reference.text().to_owned(), errors);
}

/// Validates one request reference.
pub(super) fn validate_request_ref(reference: &JsonField<'_>, devices: &JsonField<'_>, errors: &mut ErrorList) {
    let has_name = |list: Vec<JsonField<'_>>, name: &str| list.into_iter().any(|item| item.str("name") == name);
    let exists = |reference: &str| match reference.split_once('/') {
        None => has_name(devices.list("requests"), reference),
        Some((request, alternative)) => {
            let requests = devices.list("requests");
            requests
                .iter()
                .any(|item| item.str("name") == request && has_name(item.list("firstAvailable"), alternative))
        }
    };
    let text = reference.text();
    let parts: Vec<&str> = text.split('/').collect();
    if parts.len() <= 2 {
        parts.iter().for_each(|part| validate_request_name(part, &reference.path, errors));
    }
    if parts.len() > 2 || !exists(text) {
        let detail =
            "must be the name of a request in the claim or the name of a request and a subrequest separated by '/'";
        errors.push(field::invalid(&reference.path, text, detail));
    }
}
