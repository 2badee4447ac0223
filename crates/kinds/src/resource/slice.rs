//! Validates the spec of a ResourceSlice.

use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::names;

use super::common::{at_most, once, pool, qualified, taint};
use crate::check::{Node, immutable};
use crate::core::pod_spec::node_selector;
use crate::declarative;

const MAX_DEVICES: usize = 128;
/// The lower limit that applies to devices with taints or counters.
const MAX_COMPLEX_DEVICES: usize = 64;
const MAX_COUNTER_SETS: usize = 8;
const MAX_CONSUMED_SETS: usize = 2;
const MAX_COUNTERS: usize = 32;
const MAX_VALUE: usize = 64;
const MAX_TAINTS: usize = 16;
const MAX_CONDITIONS: usize = 4;
/// The limit for a device's attributes and capacities combined.
const MAX_ATTRIBUTES: usize = 32;

/// Validates a slice's spec. `old` is the previous one.
pub(super) fn validate(spec: &Node<'_>, old: Option<&Node<'_>>, errors: &mut ErrorList) {
    spec.csi_driver("driver", errors);
    let own = spec.get("pool");
    pool(own.str("name"), &own.path.child("name"), errors);
    if own.int("resourceSliceCount") <= 0 {
        let count = own.int("resourceSliceCount");
        errors.push(field::invalid(&own.path.child("resourceSliceCount"), &count, "must be greater than zero"));
    }
    if own.int("generation") < 0 {
        own.invalid("generation", "must be greater than or equal to zero", errors);
    }
    if let Some(old) = old {
        immutable(&own, &old.get("pool"), "name", errors);
        immutable(spec, old, "driver", errors);
        immutable(spec, old, "nodeName", errors);
    }
    placed(spec, errors);
    let devices = spec.list("devices");
    if spec.has("devices") && spec.has("sharedCounters") {
        errors.push(field::invalid(&spec.path, "", "only one of `sharedCounters` or `devices` is allowed"));
    }
    let is_complex = |device: &Node<'_>| !device.is_empty("taints") || !device.is_empty("consumesCounters");
    let most = if devices.iter().any(is_complex) { MAX_COMPLEX_DEVICES } else { MAX_DEVICES };
    if at_most(spec, "devices", most, errors) {
        for one in &devices {
            device(one, spec.flag("perDeviceNodeSelection"), errors);
        }
        once(&devices, |device| device.str("name").to_owned(), errors);
    }
    if at_most(spec, "sharedCounters", MAX_COUNTER_SETS, errors) {
        let sets = spec.list("sharedCounters");
        sets.iter().for_each(|set| counters(set, "name", errors));
        once(&sets, |set| set.str("name").to_owned(), errors);
    }
}

fn node_name(node: &Node<'_>, errors: &mut ErrorList) {
    node.is_named(names::is_dns1123_subdomain, errors);
}

fn one_term(selector: &Node<'_>, errors: &mut ErrorList) {
    node_selector(selector, true, errors);
    if selector.list("nodeSelectorTerms").len() != 1 {
        selector.invalid("nodeSelectorTerms", "must have exactly one node selector term", errors);
    }
}

/// Validates the node selection of a slice.
fn placed(spec: &Node<'_>, errors: &mut ErrorList) {
    let mut set = Vec::new();
    if let Some(name) = spec.given("nodeName") {
        if name.text().is_empty() {
            spec.invalid("nodeName", "must be either unset or set to a non-empty string", errors);
        } else {
            set.push("`nodeName`");
            node_name(&name, errors);
        }
    }
    if let Some(selector) = spec.given("nodeSelector") {
        set.push("`nodeSelector`");
        one_term(&selector, errors);
    }
    for (key, shown) in [("allNodes", "`allNodes`"), ("perDeviceNodeSelection", "`perDeviceNodeSelection`")] {
        if spec.flag(key) {
            set.push(shown);
        } else if spec.has(key) {
            spec.invalid(key, "must be either unset or set to true", errors);
        }
    }
    let why = "exactly one of `nodeName`, `nodeSelector`, `allNodes`, `perDeviceNodeSelection` is required";
    match set.len() {
        0 => errors.push(field::required(&spec.path, why)),
        1 => {}
        _ => {
            let set = format!("{{{}}}", set.join(", "));
            errors.push(field::invalid(&spec.path, &set, format!("{why}, but multiple fields are set")));
        }
    }
}

fn device(device: &Node<'_>, chooses_nodes: bool, errors: &mut ErrorList) {
    device.named("name", names::is_dns1123_label, errors);
    let (attributes, capacities) = (device.entries("attributes"), device.entries("capacity"));
    let count = attributes.len() + capacities.len();
    if count > MAX_ATTRIBUTES {
        let why = format!("the total number of attributes and capacities must not exceed {MAX_ATTRIBUTES}");
        errors.push(field::invalid(&device.path, &count, why));
    }
    for (name, attribute) in &attributes {
        qualified(name, &device.path.child("attributes"), errors);
        if attribute.given("version").is_some_and(|version| !is_semver(version.text())) {
            attribute.invalid("version", "must be a string compatible with semver.org spec 2.0.0", errors);
        }
        for key in ["string", "version"] {
            attribute.max_bytes(key, MAX_VALUE, errors);
        }
        declarative::union(
            attribute,
            &["int", "bool", "string", "version", "ints", "bools", "strings", "versions"],
            errors,
        );
    }
    for (name, capacity) in &capacities {
        qualified(name, &device.path.child("capacity"), errors);
        if !device.flag("allowMultipleAllocations") {
            capacity.forbidden("requestPolicy", "allowMultipleAllocations must be true", errors);
        } else {
            super::request_policy::validate(capacity, errors);
        }
    }
    if at_most(device, "taints", MAX_TAINTS, errors) {
        device.list("taints").iter().for_each(|one| taint(one, errors));
    }
    if at_most(device, "consumesCounters", MAX_CONSUMED_SETS, errors) {
        let sets = device.list("consumesCounters");
        sets.iter().for_each(|set| counters(set, "counterSet", errors));
        once(&sets, |set| set.str("counterSet").to_owned(), errors);
    }
    binding(device, errors);
    placement(device, chooses_nodes, errors);
}

/// `1.2.3`, optionally with `-pre.release` and `+build`.
fn is_semver(text: &str) -> bool {
    let (text, build) = text.split_once('+').unwrap_or((text, "0"));
    let (release, pre) = text.split_once('-').unwrap_or((text, "0"));
    let is_word = |part: &str| !part.is_empty() && part.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-');
    let is_number = |part: &str| part.bytes().all(|b| b.is_ascii_digit());
    let is_padded = |part: &str| is_number(part) && part.len() > 1 && part.starts_with('0');
    release.split('.').map(is_number).eq([true; 3])
        && release.split('.').chain(pre.split('.')).all(|part| is_word(part) && !is_padded(part))
        && build.split('.').all(is_word)
}

/// Validates a device's node selection, which applies if the slice selects nodes per device.
fn placement(device: &Node<'_>, chooses: bool, errors: &mut ErrorList) {
    const KEYS: [(&str, &str); 3] =
        [("nodeName", "`nodeName`"), ("nodeSelector", "`nodeSelector`"), ("allNodes", "`allNodes`")];
    let set: Vec<&str> = KEYS.into_iter().filter(|(key, _)| device.has(key)).map(|(_, shown)| shown).collect();
    if !chooses {
        if !set.is_empty() {
            let why = "`nodeName`, `nodeSelector` and `allNodes` can only be set if `perDeviceNodeSelection` is set to true in \
                       the ResourceSlice spec";
            errors.push(field::invalid(&device.path, &(), why));
        }
        return;
    }
    if let Some(name) = device.given("nodeName") {
        node_name(&name, errors);
    }
    if let Some(selector) = device.given("nodeSelector") {
        node_selector(&selector, true, errors);
    }
    if device.value["allNodes"] == false {
        device.invalid("allNodes", "must be either unset or set to true", errors);
    }
    let why = "exactly one of `nodeName`, `nodeSelector`, or `allNodes` is required when `perDeviceNodeSelection` is set to true \
               in the ResourceSlice spec";
    match set.len() {
        0 => errors.push(field::required(&device.path, why)),
        1 => {}
        _ => errors.push(field::invalid(&device.path, &format!("{{{}}}", set.join(", ")), why)),
    }
}

fn counters(set: &Node<'_>, name: &str, errors: &mut ErrorList) {
    set.required_name(name, names::is_dns1123_label, errors);
    let count = set.entries("counters").len();
    if count > MAX_COUNTERS {
        errors.push(field::too_many(&set.path.child("counters"), count, MAX_COUNTERS));
    } else if set.required("counters", errors) {
        for (counter, _) in set.entries("counters") {
            let at = set.path.child("counters");
            errors.extend(names::is_dns1123_label(counter).into_iter().map(|why| field::invalid(&at, counter, why)));
        }
    }
}

/// Validates a device's binding conditions and binding failure conditions.
pub(super) fn binding(device: &Node<'_>, errors: &mut ErrorList) {
    const BOTH: [&str; 2] = ["bindingConditions", "bindingFailureConditions"];
    for key in BOTH {
        if at_most(device, key, MAX_CONDITIONS, errors) {
            let conditions = device.list(key);
            conditions.iter().for_each(|condition| condition.is_named(names::is_qualified_name, errors));
            once(&conditions, |condition| condition.text().to_owned(), errors);
        }
    }
    let wanted = device.list(BOTH[0]);
    for failure in device.list(BOTH[1]).iter().filter(|failure| wanted.iter().any(|one| one.value == failure.value)) {
        let why = "bindingFailureConditions must not overlap with bindingConditions";
        errors.push(field::invalid(&failure.path, failure.text(), why));
    }
    for (missing, there) in [(BOTH[0], BOTH[1]), (BOTH[1], BOTH[0])] {
        if device.is_empty(missing) && !device.is_empty(there) {
            device.invalid(missing, format!("{missing} are required to use {there}"), errors);
        }
    }
}
