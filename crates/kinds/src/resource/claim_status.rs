//! Validates the status of a ResourceClaim (upstream's `ValidateResourceClaimStatusUpdate`).

use serde_json::Value;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::{go, meta, names, tree};

use super::common::{at_most, conditions, configuration, once, pool, raw_object, tolerations};
use super::{claim, slice};
use crate::check::{Node, alike, in_order};
use crate::core::pod_spec::node_selector;
use crate::hooks::Context;
use crate::ip;
use crate::strategy::Strategy;

const MAX_CONSUMERS: usize = 256;
const MAX_RESULTS: usize = 32;
/// The limit for class and claim configurations combined.
const MAX_CONFIGS: usize = 64;
const MAX_INTERFACE_NAME: usize = 256;
const MAX_HARDWARE_ADDRESS: usize = 128;
const MAX_ADDRESSES: usize = 16;

/// The strategy of the `status` subresource.
pub(super) fn strategy() -> Strategy {
    Strategy::checked(validate).resets(&["metadata"]).prepared_by(drop_deallocated)
}

/// `driver/pool/device`, plus the share ID if there is one.
fn id(device: &Value) -> String {
    let parts: Vec<&str> =
        ["driver", "pool", "device", "shareID"].iter().filter_map(|key| device[key].as_str()).collect();
    parts.join("/")
}

fn allocated(claim: &Value) -> Vec<String> {
    tree::list(claim, &["status", "allocation", "devices", "results"]).iter().map(id).collect()
}

/// Drops the statuses of deallocated devices, so that the client that deallocates need not know about them.
fn drop_deallocated(new: &mut Value, old: &Value, _: &Context<'_>) {
    let (has, had) = (allocated(new), allocated(old));
    let Some(Value::Array(devices)) = tree::get_mut(new, &["status", "devices"]) else { return };
    devices.retain(|device| has.contains(&id(device)) || !had.contains(&id(device)));
    if devices.is_empty() {
        tree::remove(new, &["status", "devices"]);
    }
}

fn validate(new: &Value, old: &Value, errors: &mut ErrorList) {
    let (is, was) = (Node::of(new, "status"), Node::of(old, "status"));
    let consumers = is.list("reservedFor");
    if at_most(&is, "reservedFor", MAX_CONSUMERS, errors) {
        for consumer in &consumers {
            for key in ["resource", "name", "uid"] {
                consumer.required(key, errors);
            }
        }
        once(&consumers, |consumer| consumer.str("uid").to_owned(), errors);
    }
    let (devices, allocated) = (is.list("devices"), allocated(new));
    devices.iter().for_each(|device| device_status(device, &allocated, errors));
    once(&devices, |device| id(device.value), errors);
    let is_new = |consumer: &Node<'_>| !tree::list(was.value, &["reservedFor"]).contains(consumer.value);
    if !consumers.is_empty() && !is.has("allocation") {
        is.forbidden("reservedFor", "may not be specified when `allocated` is not set", errors);
    } else if meta::is_deleting(new) && consumers.iter().any(is_new) {
        let why = "new entries may not be added while `deallocationRequested` or `deletionTimestamp` are set";
        is.forbidden("reservedFor", why, errors);
    }
    match (is.given("allocation"), was.given("allocation")) {
        (Some(first), None) => allocation(&first, &Node::of(new, "spec").get("devices"), errors),
        (Some(now), Some(before)) if !alike(now.value, before.value) => {
            errors.push(field::invalid(&now.path, &(), "field cannot be modified once set"));
        }
        _ => {}
    }
}

fn allocation(allocation: &Node<'_>, asked: &Node<'_>, errors: &mut ErrorList) {
    let devices = allocation.get("devices");
    if at_most(&devices, "results", MAX_RESULTS, errors) {
        for result in devices.list("results") {
            claim::reference(&result.get("request"), asked, errors);
            identity(&result, errors);
            slice::binding(&result, errors);
            tolerations(&result, errors);
        }
    }
    if at_most(&devices, "config", MAX_CONFIGS, errors) {
        for config in devices.list("config") {
            config.required_one_of("source", &["FromClaim", "FromClass"], errors);
            claim::references(&config, asked, errors);
            configuration(&config, errors);
        }
    }
    if let Some(selector) = allocation.given("nodeSelector") {
        node_selector(&selector, true, errors);
    }
}

fn identity(device: &Node<'_>, errors: &mut ErrorList) {
    device.csi_driver("driver", errors);
    pool(device.str("pool"), &device.path.child("pool"), errors);
    device.named("device", names::is_dns1123_label, errors);
    if device.has("shareID") && !is_uuid(device.str("shareID")) {
        let why = "must be a lowercase UUID in 8-4-4-4-12 format";
        device.invalid("shareID", why, errors);
    }
}

fn is_uuid(text: &str) -> bool {
    text.split('-').map(str::len).eq([8, 4, 4, 4, 12]) && text.chars().all(|c| matches!(c, '0'..='9' | 'a'..='f' | '-'))
}

fn device_status(device: &Node<'_>, allocated: &[String], errors: &mut ErrorList) {
    identity(device, errors);
    let id = id(device.value);
    if !allocated.contains(&id) {
        let parts = [("Driver", "driver"), ("Pool", "pool"), ("Device", "device"), ("ShareID", "shareID")];
        let shown = in_order(parts.map(|(name, key)| (name, go::json(&device.str(key).into()))));
        errors.push(field::invalid(&device.path, &id, "must be an allocated device in the claim").showing(shown));
    }
    conditions(device, errors);
    if let Some(data) = device.given("data") {
        raw_object(&data, errors);
    }
    let network = device.get("networkData");
    network.max_bytes("interfaceName", MAX_INTERFACE_NAME, errors);
    network.max_bytes("hardwareAddress", MAX_HARDWARE_ADDRESS, errors);
    if at_most(&network, "ips", MAX_ADDRESSES, errors) {
        let addresses = network.list("ips");
        addresses.iter().for_each(|address| address.is_named(is_interface_address, errors));
        once(&addresses, |address| address.text().to_owned(), errors);
    }
}

fn is_interface_address(text: &str) -> Vec<String> {
    match ip::parse_range(text).map(|(address, bits)| format!("{address}/{bits}")) {
        Some(canonical) if canonical == text => Vec::new(),
        Some(canonical) => vec![format!("must be in canonical form ({canonical:?})")],
        None => vec!["must be a valid address in CIDR form, (e.g. 10.9.8.7/24 or 2001:db8::1/64)".to_owned()],
    }
}
