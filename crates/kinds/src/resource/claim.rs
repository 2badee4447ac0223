//! Validates the spec of a ResourceClaim.

use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::names;
use trireme_machinery::path::Path;

use super::common::{at_most, configuration, fully_qualified, once, tolerations};
use super::selector::selectors;
use crate::check::Node;

const MAX_REQUESTS: usize = 32;
const MAX_ALTERNATIVES: usize = 8;
const MODES: [&str; 2] = ["All", "ExactCount"];

/// Validates a claim's spec.
pub(super) fn validate(spec: &Node<'_>, errors: &mut ErrorList) {
    let devices = spec.get("devices");
    if at_most(&devices, "requests", MAX_REQUESTS, errors) {
        let requests = devices.list("requests");
        requests.iter().for_each(|one| request(one, errors));
        once(&requests, |request| request.str("name").to_owned(), errors);
    }
    if at_most(&devices, "constraints", MAX_REQUESTS, errors) {
        for constraint in devices.list("constraints") {
            references(&constraint, &devices, errors);
            match (constraint.given("matchAttribute"), constraint.given("distinctAttribute")) {
                (Some(attribute), _) | (None, Some(attribute)) => {
                    fully_qualified(attribute.text(), &attribute.path, errors);
                }
                (None, None) => {
                    let why = "exactly one of \"matchAttribute\" or \"distinctAttribute\" is required, but multiple fields are \
                               set";
                    errors.push(field::required(&constraint.path, why));
                }
            }
        }
    }
    if at_most(&devices, "config", MAX_REQUESTS, errors) {
        for config in devices.list("config") {
            references(&config, &devices, errors);
            configuration(&config, errors);
        }
    }
}

fn name(name: &str, at: &Path, errors: &mut ErrorList) {
    errors.extend(names::is_dns1123_label(name).into_iter().map(|why| field::invalid(at, name, why)));
}

fn request(request: &Node<'_>, errors: &mut ErrorList) {
    name(request.str("name"), &request.path.child("name"), errors);
    let alternatives = request.list("firstAvailable");
    match (request.given("exactly"), alternatives.is_empty()) {
        (None, true) => {
            errors.push(field::required(&request.path, "exactly one of `exactly` or `firstAvailable` is required"));
        }
        (Some(exactly), true) => devices(&exactly, errors),
        (None, false) => {
            if at_most(request, "firstAvailable", MAX_ALTERNATIVES, errors) {
                for alternative in &alternatives {
                    name(alternative.str("name"), &alternative.path.child("name"), errors);
                    devices(alternative, errors);
                }
                once(&alternatives, |alternative| alternative.str("name").to_owned(), errors);
            }
        }
        (Some(exactly), false) => {
            let why = "exactly one of `exactly` or `firstAvailable` is required, but multiple fields are set";
            errors.push(field::invalid(&request.path, &(), why));
            // Errors in individual fields are still reported.
            for part in alternatives.iter().chain([&exactly]) {
                part.required("deviceClassName", errors);
                part.one_of("allocationMode", &MODES, errors);
                tolerations(part, errors);
            }
        }
    }
}

/// Validates a request for a number of devices of a class.
fn devices(wanted: &Node<'_>, errors: &mut ErrorList) {
    wanted.required_name("deviceClassName", names::is_dns1123_subdomain, errors);
    selectors(wanted, errors);
    let count = wanted.int("count");
    match wanted.str("allocationMode") {
        "All" if count != 0 => wanted.invalid("count", "must not be specified when allocationMode is 'All'", errors),
        "All" => {}
        "ExactCount" if count <= 0 => {
            errors.push(field::invalid(&wanted.path.child("count"), &count, "must be greater than zero"));
        }
        "ExactCount" => {}
        _ => wanted.always_one_of("allocationMode", &MODES, errors),
    }
    tolerations(wanted, errors);
}

/// Validates request references, each of which must name a request of the claim or one of its alternatives.
pub(super) fn references(parent: &Node<'_>, devices: &Node<'_>, errors: &mut ErrorList) {
    if !at_most(parent, "requests", MAX_REQUESTS, errors) {
        return;
    }
    let references = parent.list("requests");
    references.iter().for_each(|one| reference(one, devices, errors));
    once(&references, |reference| reference.text().to_owned(), errors);
}

/// Validates one request reference.
pub(super) fn reference(reference: &Node<'_>, devices: &Node<'_>, errors: &mut ErrorList) {
    let named = |list: Vec<Node<'_>>, name: &str| list.into_iter().any(|one| one.str("name") == name);
    let has = |reference: &str| match reference.split_once('/') {
        None => named(devices.list("requests"), reference),
        Some((request, alternative)) => {
            let requests = devices.list("requests");
            requests.iter().any(|one| one.str("name") == request && named(one.list("firstAvailable"), alternative))
        }
    };
    let text = reference.text();
    let parts: Vec<&str> = text.split('/').collect();
    if parts.len() <= 2 {
        parts.iter().for_each(|part| name(part, &reference.path, errors));
    }
    if parts.len() > 2 || !has(text) {
        let why =
            "must be the name of a request in the claim or the name of a request and a subrequest separated by '/'";
        errors.push(field::invalid(&reference.path, text, why));
    }
}
