//! Validates the status of a ResourceClaim (upstream's `ValidateResourceClaimStatusUpdate`).

use serde_json::Value;
use trireme_machinery::field::{self, ErrorList};
use trireme_machinery::{go, meta, names, tree};

use super::common::{
    check_max_items, check_unique, validate_conditions, validate_configuration, validate_pool_name,
    validate_raw_object, validate_tolerations,
};
use super::{claim, slice};
use crate::check::{JsonField, go_json_object, semantic_eq};
use crate::core::pod_spec::validate_node_selector;
use crate::hooks::Context;
use crate::ip;
use crate::strategy::Strategy;

const MAX_CONSUMERS: usize = 256;
const MAX_RESULTS: usize = 32;
/// The limit for class and claim configurations combined.
const MAX_CONFIGS: usize = 64;
const MAX_INTERFACE_NAME_LEN: usize = 256;
const MAX_HARDWARE_ADDRESS_LEN: usize = 128;
const MAX_ADDRESSES: usize = 16;

/// The strategy of the `status` subresource.
pub(super) fn strategy() -> Strategy {
    Strategy::with_validation(validate).resets(&["metadata"]).with_prepare(drop_deallocated)
}

/// `driver/pool/device`, plus the share ID if there is one.
fn device_id(device: &Value) -> String {
    let parts: Vec<&str> =
        ["driver", "pool", "device", "shareID"].iter().filter_map(|key| device[key].as_str()).collect();
    parts.join("/")
}

fn allocated_device_ids(claim: &Value) -> Vec<String> {
    tree::list(claim, &["status", "allocation", "devices", "results"]).iter().map(device_id).collect()
}

/// Drops the statuses of deallocated devices, so that the client that deallocates need not know about them.
fn drop_deallocated(new: &mut Value, old: &Value, _: &Context<'_>) {
    let (current, previous) = (allocated_device_ids(new), allocated_device_ids(old));
    let Some(Value::Array(devices)) = tree::get_mut(new, &["status", "devices"]) else { return };
    devices.retain(|device| current.contains(&device_id(device)) || !previous.contains(&device_id(device)));
    if devices.is_empty() {
        tree::remove(new, &["status", "devices"]);
    }
}

fn validate(new: &Value, old: &Value, errors: &mut ErrorList) {
    let (status, old_status) = (JsonField::field(new, "status"), JsonField::field(old, "status"));
    let consumers = status.list("reservedFor");
    if check_max_items(&status, "reservedFor", MAX_CONSUMERS, errors) {
        for consumer in &consumers {
            for key in ["resource", "name", "uid"] {
                consumer.required(key, errors);
            }
        }
        check_unique(&consumers, |consumer| consumer.str("uid").to_owned(), errors);
    }
    let (devices, allocated) = (status.list("devices"), allocated_device_ids(new));
    devices.iter().for_each(|device| validate_device_status(device, &allocated, errors));
    check_unique(&devices, |device| device_id(device.value), errors);
    let is_new = |consumer: &JsonField<'_>| !tree::list(old_status.value, &["reservedFor"]).contains(consumer.value);
    if !consumers.is_empty() && !status.has("allocation") {
        status.forbidden("reservedFor", "may not be specified when `allocated` is not set", errors);
    } else if meta::is_deleting(new) && consumers.iter().any(is_new) {
        let detail = "new entries may not be added while `deallocationRequested` or `deletionTimestamp` are set";
        status.forbidden("reservedFor", detail, errors);
    }
    match (status.get_opt("allocation"), old_status.get_opt("allocation")) {
        (Some(initial), None) => validate_allocation(&initial, &JsonField::field(new, "spec").get("devices"), errors),
        (Some(current), Some(previous)) if !semantic_eq(current.value, previous.value) => {
            errors.push(field::invalid(&current.path, &(), "field cannot be modified once set"));
        }
        _ => {}
    }
}

fn validate_allocation(allocation: &JsonField<'_>, requested: &JsonField<'_>, errors: &mut ErrorList) {
    let devices = allocation.get("devices");
    if check_max_items(&devices, "results", MAX_RESULTS, errors) {
        for result in devices.list("results") {
            claim::validate_request_ref(&result.get("request"), requested, errors);
            validate_device_identity(&result, errors);
            slice::validate_binding_conditions(&result, errors);
            validate_tolerations(&result, errors);
        }
    }
    if check_max_items(&devices, "config", MAX_CONFIGS, errors) {
        for config in devices.list("config") {
            config.required_one_of("source", &["FromClaim", "FromClass"], errors);
            claim::validate_request_refs(&config, requested, errors);
            validate_configuration(&config, errors);
        }
    }
    if let Some(selector) = allocation.get_opt("nodeSelector") {
        validate_node_selector(&selector, true, errors);
    }
}

fn validate_device_identity(device: &JsonField<'_>, errors: &mut ErrorList) {
    device.validate_csi_driver("driver", errors);
    validate_pool_name(device.str("pool"), &device.path.child("pool"), errors);
    device.validate_name("device", names::is_dns1123_label, errors);
    if device.has("shareID") && !is_uuid(device.str("shareID")) {
        let detail = "must be a lowercase UUID in 8-4-4-4-12 format";
        device.invalid("shareID", detail, errors);
    }
}

fn is_uuid(text: &str) -> bool {
    text.split('-').map(str::len).eq([8, 4, 4, 4, 12]) && text.chars().all(|c| matches!(c, '0'..='9' | 'a'..='f' | '-'))
}

fn validate_device_status(device: &JsonField<'_>, allocated: &[String], errors: &mut ErrorList) {
    validate_device_identity(device, errors);
    let id = device_id(device.value);
    if !allocated.contains(&id) {
        let parts = [("Driver", "driver"), ("Pool", "pool"), ("Device", "device"), ("ShareID", "shareID")];
        let formatted = go_json_object(parts.map(|(name, key)| (name, go::json(&device.str(key).into()))));
        errors.push(
            field::invalid(&device.path, &id, "must be an allocated device in the claim")
                .with_formatted_value(formatted),
        );
    }
    validate_conditions(device, errors);
    if let Some(data) = device.get_opt("data") {
        validate_raw_object(&data, errors);
    }
    let network = device.get("networkData");
    network.validate_max_bytes("interfaceName", MAX_INTERFACE_NAME_LEN, errors);
    network.validate_max_bytes("hardwareAddress", MAX_HARDWARE_ADDRESS_LEN, errors);
    if check_max_items(&network, "ips", MAX_ADDRESSES, errors) {
        let addresses = network.list("ips");
        addresses.iter().for_each(|address| address.validate_value(is_interface_address, errors));
        check_unique(&addresses, |address| address.text().to_owned(), errors);
    }
}

fn is_interface_address(text: &str) -> Vec<String> {
    match ip::parse_cidr(text).map(|(address, bits)| format!("{address}/{bits}")) {
        Some(canonical) if canonical == text => Vec::new(),
        Some(canonical) => vec![format!("must be in canonical form ({canonical:?})")],
        None => vec!["must be a valid address in CIDR form, (e.g. 10.9.8.7/24 or 2001:db8::1/64)".to_owned()],
    }
}
