//! Validates the spec of a ResourceSlice.

use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::names;

use super::common::{check_max_items, check_unique, validate_pool_name, validate_qualified_name, validate_taint};
use crate::check::{JsonField, validate_immutable};
use crate::core::pod_spec::validate_node_selector;
use crate::declarative;

const MAX_DEVICES: usize = 128;
/// The lower limit that applies to devices with taints or counters.
const MAX_COMPLEX_DEVICES: usize = 64;
const MAX_COUNTER_SETS: usize = 8;
const MAX_CONSUMED_SETS: usize = 2;
const MAX_COUNTERS: usize = 32;
const MAX_VALUE_LEN: usize = 64;
const MAX_TAINTS: usize = 16;
const MAX_CONDITIONS: usize = 4;
/// The limit for a device's attributes and capacities combined.
const MAX_ATTRIBUTES: usize = 32;

/// Validates a slice's spec. `old` is the previous one.
pub(super) fn validate(spec: &JsonField<'_>, old: Option<&JsonField<'_>>, errors: &mut ErrorList) {
    spec.validate_csi_driver("driver", errors);
    let spec_pool = spec.get("pool");
    validate_pool_name(spec_pool.str("name"), &spec_pool.path.child("name"), errors);
    if spec_pool.int("resourceSliceCount") <= 0 {
        let count = spec_pool.int("resourceSliceCount");
        errors.push(field::invalid(&spec_pool.path.child("resourceSliceCount"), &count, "must be greater than zero"));
    }
    if spec_pool.int("generation") < 0 {
        spec_pool.invalid("generation", "must be greater than or equal to zero", errors);
    }
    if let Some(old) = old {
        validate_immutable(&spec_pool, &old.get("pool"), "name", errors);
        validate_immutable(spec, old, "driver", errors);
        validate_immutable(spec, old, "nodeName", errors);
    }
    validate_slice_node_selection(spec, errors);
    let devices = spec.list("devices");
    if spec.has("devices") && spec.has("sharedCounters") {
        errors.push(field::invalid(&spec.path, "", "only one of `sharedCounters` or `devices` is allowed"));
    }
    let is_complex = |device: &JsonField<'_>| !device.is_empty("taints") || !device.is_empty("consumesCounters");
    let max = if devices.iter().any(is_complex) { MAX_COMPLEX_DEVICES } else { MAX_DEVICES };
    if check_max_items(spec, "devices", max, errors) {
        for item in &devices {
            validate_device(item, spec.is_true("perDeviceNodeSelection"), errors);
        }
        check_unique(&devices, |device| device.str("name").to_owned(), errors);
    }
    if check_max_items(spec, "sharedCounters", MAX_COUNTER_SETS, errors) {
        let sets = spec.list("sharedCounters");
        sets.iter().for_each(|set| validate_counters(set, "name", errors));
        check_unique(&sets, |set| set.str("name").to_owned(), errors);
    }
}

fn validate_node_name(node: &JsonField<'_>, errors: &mut ErrorList) {
    node.validate_value(names::is_dns1123_subdomain, errors);
}

fn validate_single_term_selector(selector: &JsonField<'_>, errors: &mut ErrorList) {
    validate_node_selector(selector, true, errors);
    if selector.list("nodeSelectorTerms").len() != 1 {
        selector.invalid("nodeSelectorTerms", "must have exactly one node selector term", errors);
    }
}

/// Validates the node selection of a slice.
fn validate_slice_node_selection(spec: &JsonField<'_>, errors: &mut ErrorList) {
    let mut set_fields = Vec::new();
    if let Some(name) = spec.get_opt("nodeName") {
        if name.text().is_empty() {
            spec.invalid("nodeName", "must be either unset or set to a non-empty string", errors);
        } else {
            set_fields.push("`nodeName`");
            validate_node_name(&name, errors);
        }
    }
    if let Some(selector) = spec.get_opt("nodeSelector") {
        set_fields.push("`nodeSelector`");
        validate_single_term_selector(&selector, errors);
    }
    for (key, quoted) in [("allNodes", "`allNodes`"), ("perDeviceNodeSelection", "`perDeviceNodeSelection`")] {
        if spec.is_true(key) {
            set_fields.push(quoted);
        } else if spec.has(key) {
            spec.invalid(key, "must be either unset or set to true", errors);
        }
    }
    let detail = "exactly one of `nodeName`, `nodeSelector`, `allNodes`, `perDeviceNodeSelection` is required";
    match set_fields.len() {
        0 => errors.push(field::required(&spec.path, detail)),
        1 => {}
        _ => {
            let set_fields = format!("{{{}}}", set_fields.join(", "));
            errors.push(field::invalid(&spec.path, &set_fields, format!("{detail}, but multiple fields are set")));
        }
    }
}

fn validate_device(device: &JsonField<'_>, per_device: bool, errors: &mut ErrorList) {
    device.validate_name("name", names::is_dns1123_label, errors);
    let (attributes, capacities) = (device.entries("attributes"), device.entries("capacity"));
    let count = attributes.len() + capacities.len();
    if count > MAX_ATTRIBUTES {
        let detail = format!("the total number of attributes and capacities must not exceed {MAX_ATTRIBUTES}");
        errors.push(field::invalid(&device.path, &count, detail));
    }
    for (name, attribute) in &attributes {
        validate_qualified_name(name, &device.path.child("attributes"), errors);
        if attribute.get_opt("version").is_some_and(|version| !is_semver(version.text())) {
            attribute.invalid("version", "must be a string compatible with semver.org spec 2.0.0", errors);
        }
        for key in ["string", "version"] {
            attribute.validate_max_bytes(key, MAX_VALUE_LEN, errors);
        }
        declarative::validate_union(
            attribute,
            &["int", "bool", "string", "version", "ints", "bools", "strings", "versions"],
            errors,
        );
    }
    for (name, capacity) in &capacities {
        validate_qualified_name(name, &device.path.child("capacity"), errors);
        if !device.is_true("allowMultipleAllocations") {
            capacity.forbidden("requestPolicy", "allowMultipleAllocations must be true", errors);
        } else {
            super::request_policy::validate(capacity, errors);
        }
    }
    if check_max_items(device, "taints", MAX_TAINTS, errors) {
        device.list("taints").iter().for_each(|item| validate_taint(item, errors));
    }
    if check_max_items(device, "consumesCounters", MAX_CONSUMED_SETS, errors) {
        let sets = device.list("consumesCounters");
        sets.iter().for_each(|set| validate_counters(set, "counterSet", errors));
        check_unique(&sets, |set| set.str("counterSet").to_owned(), errors);
    }
    validate_binding_conditions(device, errors);
    validate_device_node_selection(device, per_device, errors);
}

/// `1.2.3`, optionally with `-pre.release` and `+build`.
fn is_semver(text: &str) -> bool {
    let (text, build) = text.split_once('+').unwrap_or((text, "0"));
    let (release, pre) = text.split_once('-').unwrap_or((text, "0"));
    let is_identifier = |part: &str| !part.is_empty() && part.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-');
    let is_number = |part: &str| part.bytes().all(|b| b.is_ascii_digit());
    let is_padded = |part: &str| is_number(part) && part.len() > 1 && part.starts_with('0');
    release.split('.').map(is_number).eq([true; 3])
        && release.split('.').chain(pre.split('.')).all(|part| is_identifier(part) && !is_padded(part))
        && build.split('.').all(is_identifier)
}

/// Validates a device's node selection, which applies if the slice selects nodes per device.
fn validate_device_node_selection(device: &JsonField<'_>, per_device: bool, errors: &mut ErrorList) {
    const KEYS: [(&str, &str); 3] =
        [("nodeName", "`nodeName`"), ("nodeSelector", "`nodeSelector`"), ("allNodes", "`allNodes`")];
    let set_fields: Vec<&str> = KEYS.into_iter().filter(|(key, _)| device.has(key)).map(|(_, quoted)| quoted).collect();
    if !per_device {
        if !set_fields.is_empty() {
            let detail = "`nodeName`, `nodeSelector` and `allNodes` can only be set if `perDeviceNodeSelection` is set to true in \
                       the ResourceSlice spec";
            errors.push(field::invalid(&device.path, &(), detail));
        }
        return;
    }
    if let Some(name) = device.get_opt("nodeName") {
        validate_node_name(&name, errors);
    }
    if let Some(selector) = device.get_opt("nodeSelector") {
        validate_node_selector(&selector, true, errors);
    }
    if device.value["allNodes"] == false {
        device.invalid("allNodes", "must be either unset or set to true", errors);
    }
    let detail = "exactly one of `nodeName`, `nodeSelector`, or `allNodes` is required when `perDeviceNodeSelection` is set to true \
               in the ResourceSlice spec";
    match set_fields.len() {
        0 => errors.push(field::required(&device.path, detail)),
        1 => {}
        _ => errors.push(field::invalid(&device.path, &format!("{{{}}}", set_fields.join(", ")), detail)),
    }
}

fn validate_counters(set: &JsonField<'_>, name_key: &str, errors: &mut ErrorList) {
    set.required_name(name_key, names::is_dns1123_label, errors);
    let count = set.entries("counters").len();
    if count > MAX_COUNTERS {
        errors.push(field::too_many(&set.path.child("counters"), count, MAX_COUNTERS));
    } else if set.required("counters", errors) {
        for (counter, _) in set.entries("counters") {
            let path = set.path.child("counters");
            errors.extend(
                names::is_dns1123_label(counter).into_iter().map(|detail| field::invalid(&path, counter, detail)),
            );
        }
    }
}

/// Validates a device's binding conditions and binding failure conditions.
pub(super) fn validate_binding_conditions(device: &JsonField<'_>, errors: &mut ErrorList) {
    const CONDITION_KEYS: [&str; 2] = ["bindingConditions", "bindingFailureConditions"];
    for key in CONDITION_KEYS {
        if check_max_items(device, key, MAX_CONDITIONS, errors) {
            let conditions = device.list(key);
            conditions.iter().for_each(|condition| condition.validate_value(names::is_qualified_name, errors));
            check_unique(&conditions, |condition| condition.text().to_owned(), errors);
        }
    }
    let conditions = device.list(CONDITION_KEYS[0]);
    for failure in device
        .list(CONDITION_KEYS[1])
        .iter()
        .filter(|failure| conditions.iter().any(|item| item.value == failure.value))
    {
        let detail = "bindingFailureConditions must not overlap with bindingConditions";
        errors.push(field::invalid(&failure.path, failure.text(), detail));
    }
    for (missing, present) in [(CONDITION_KEYS[0], CONDITION_KEYS[1]), (CONDITION_KEYS[1], CONDITION_KEYS[0])] {
        if device.is_empty(missing) && !device.is_empty(present) {
            device.invalid(missing, format!("{missing} are required to use {present}"), errors);
        }
    }
}
