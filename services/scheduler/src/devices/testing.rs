//! Objects of `resource.k8s.io` for tests. All are of the driver `d.example.com`.

use std::sync::Arc;

use k8s_openapi::api::resource::v1::{AllocationResult, ResourceClaim};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use trireme_client::Change;

use super::{DeviceEvent, Devices};

pub(crate) const DRIVER: &str = "d.example.com";

pub(crate) fn parse<K: DeserializeOwned>(object: Value) -> Arc<K> {
    Arc::new(serde_json::from_value(object).unwrap())
}

/// Adds the fields of `more` to an object.
pub(crate) fn with(mut object: Value, more: Value) -> Value {
    object.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    object
}

/// The spec of the only slice of the pool that is named after its node.
pub(crate) fn local(node: &str, devices: Value) -> Value {
    let pool = json!({"name": node, "generation": 1, "resourceSliceCount": 1});
    json!({"driver": DRIVER, "nodeName": node, "pool": pool, "devices": devices})
}

/// A request for the class `c`, with these further fields.
pub(crate) fn request(name: &str, fields: Value) -> Value {
    json!({"name": name, "exactly": with(json!({"deviceClassName": "c"}), fields)})
}

pub(crate) fn cel(expression: &str) -> Value {
    json!({"selectors": [{"cel": {"expression": expression}}]})
}

pub(crate) fn claim(name: &str, devices: Value) -> Arc<ResourceClaim> {
    parse(json!({"metadata": {"name": name, "namespace": "default", "uid": name}, "spec": {"devices": devices}}))
}

pub(crate) fn with_status(claim: &ResourceClaim, status: Value) -> Arc<ResourceClaim> {
    Arc::new(ResourceClaim { status: serde_json::from_value(status).unwrap(), ..claim.clone() })
}

impl Devices {
    pub(crate) fn add_slice(&mut self, name: &str, spec: Value) {
        self.apply(&DeviceEvent::Slice(Change::Added(parse(json!({"metadata": {"name": name}, "spec": spec})))));
    }

    pub(crate) fn add_class(&mut self, name: &str, spec: Value) {
        self.apply(&DeviceEvent::Class(Change::Added(parse(json!({"metadata": {"name": name}, "spec": spec})))));
    }

    pub(crate) fn add_claim(&mut self, claim: Arc<ResourceClaim>) {
        self.apply(&DeviceEvent::Claim(Change::Added(claim)));
    }

    pub(crate) fn add_allocated(&mut self, claim: &ResourceClaim, allocation: &AllocationResult) {
        self.add_claim(with_status(claim, json!({"allocation": allocation})));
    }

    pub(crate) fn claims_in_flight(&self) -> impl Iterator<Item = &Arc<ResourceClaim>> {
        self.in_flight.values()
    }
}
