//! Turns the chosen devices into each claim's `status.allocation`.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{NodeSelector, NodeSelectorRequirement, NodeSelectorTerm};
use k8s_openapi::api::resource::v1::{
    AllocationResult, DeviceAllocationConfiguration, DeviceAllocationResult, DeviceRequestAllocationResult,
    OpaqueDeviceConfiguration, ResourceClaim,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use super::allocator::{Allocator, Choice};
use super::request::{self, Request};
use super::slice::Reach;

impl Allocator<'_> {
    /// Each claim with its allocation on this node.
    pub(crate) fn allocations(
        &self,
        choices: &[Choice<'_>],
        node: &str,
    ) -> Vec<(Arc<ResourceClaim>, AllocationResult)> {
        let allocate = |(position, claim): (usize, &Arc<ResourceClaim>)| {
            let choices = Vec::from_iter(choices.iter().filter(|it| self.requests[it.request].claim == position));
            let requests = choices.chunk_by(|a, b| a.request == b.request).map(|it| &self.requests[it[0].request]);
            let devices = DeviceAllocationResult {
                config: non_empty(config(claim, &Vec::from_iter(requests))),
                results: non_empty(
                    choices.iter().map(|choice| result(&self.requests[choice.request], choice)).collect(),
                ),
            };
            let node_selector = node_selector(&choices, node);
            (claim.clone(), AllocationResult { devices: Some(devices), node_selector, allocation_timestamp: None })
        };
        self.claims.iter().enumerate().map(allocate).collect()
    }
}

fn non_empty<T>(items: Vec<T>) -> Option<Vec<T>> {
    (!items.is_empty()).then_some(items)
}

fn result(request: &Request, Choice { device, consumed, .. }: &Choice<'_>) -> DeviceRequestAllocationResult {
    let amounts = consumed.iter().map(|(name, amount)| (name.clone(), Quantity(amount.to_string())));
    DeviceRequestAllocationResult {
        request: request.name.clone(),
        driver: device.id.pool.driver.clone(),
        pool: device.id.pool.name.clone(),
        device: device.id.name.clone(),
        admin_access: request.admin_access.then_some(true),
        tolerations: request.tolerations.clone(),
        share_id: device.is_shareable().then(|| uuid::Uuid::new_v4().to_string()),
        consumed_capacity: (!consumed.is_empty()).then(|| amounts.collect()),
        binding_conditions: device.spec.binding_conditions.clone(),
        binding_failure_conditions: device.spec.binding_failure_conditions.clone(),
        skip_node_operations: None,
    }
}

/// The configuration of the classes and then of the claim, for the requests and subrequests that were chosen.
fn config(claim: &ResourceClaim, requests: &[&Request]) -> Vec<DeviceAllocationConfiguration> {
    let entry = |source: &str, names: Option<Vec<String>>, opaque: &Option<OpaqueDeviceConfiguration>| {
        let names = names.filter(|names| !requests.iter().all(|request| request.is_in(Some(names))));
        DeviceAllocationConfiguration { source: source.to_owned(), requests: names, opaque: opaque.clone() }
    };
    let mut entries = Vec::new();
    for (position, Request { class, .. }) in requests.iter().enumerate() {
        let has_class = |other: &&&Request| Arc::ptr_eq(&other.class, class);
        if requests[..position].iter().any(|other| has_class(&other)) {
            continue;
        }
        let names = Vec::from_iter(requests.iter().filter(has_class).map(|request| request.name.clone()));
        let configs = class.spec.iter().flat_map(|spec| spec.config.iter().flatten());
        entries.extend(configs.map(|config| entry("FromClass", Some(names.clone()), &config.opaque)));
    }
    for config in request::spec(claim).into_iter().flat_map(|spec| spec.config.iter().flatten()) {
        if config.requests.is_none() || requests.iter().any(|request| request.is_in(config.requests.as_deref())) {
            entries.push(entry("FromClaim", config.requests.clone(), &config.opaque));
        }
    }
    entries
}

/// The nodes that reach all of the devices; `None` for all nodes.
fn node_selector(choices: &[&Choice<'_>], node: &str) -> Option<NodeSelector> {
    let (mut expressions, mut fields) = (Vec::new(), Vec::new());
    for Choice { device, .. } in choices {
        match &*device.reach {
            Reach::AllNodes if device.spec.binds_to_node != Some(true) => {}
            // The API allows only one term.
            Reach::Selected(selector, _) if device.spec.binds_to_node != Some(true) => {
                for term in &selector.node_selector_terms {
                    add_new(&mut expressions, term.match_expressions.as_deref());
                    add_new(&mut fields, term.match_fields.as_deref());
                }
            }
            _ => {
                let (key, operator) = ("metadata.name".to_owned(), "In".to_owned());
                expressions.clear();
                fields = vec![NodeSelectorRequirement { key, operator, values: Some(vec![node.to_owned()]) }];
                break;
            }
        }
    }
    let term = NodeSelectorTerm { match_expressions: non_empty(expressions), match_fields: non_empty(fields) };
    (term != NodeSelectorTerm::default()).then(|| NodeSelector { node_selector_terms: vec![term] })
}

fn add_new(requirements: &mut Vec<NodeSelectorRequirement>, more: Option<&[NodeSelectorRequirement]>) {
    for requirement in more.unwrap_or_default() {
        if !requirements.contains(requirement) {
            requirements.push(requirement.clone());
        }
    }
}
