//! The controllers of dynamic resource allocation. The scheduler allocates a ResourceClaim's devices; these create the
//! claims, free the devices again, and evict Pods from tainted ones.

pub(crate) mod eviction;
mod plan;
pub(crate) mod pod_claims;
pub(crate) mod release;
pub(crate) mod rule_status;
mod taints;

use k8s_openapi::api::resource::v1::{DeviceRequestAllocationResult, ResourceClaim, ResourceClaimConsumerReference};
use trireme_client::{Cacheable, ObjectKey};

use crate::slim::Pod;

/// The ResourceClaims that a Pod's spec and status name.
pub(crate) fn claim_keys(pod: &Pod) -> Vec<ObjectKey> {
    let named = plan::entries(pod).iter().filter_map(|entry| plan::claim_name(pod, entry).flatten());
    let extended = pod.status.as_ref().and_then(|status| status.extended_resource_claim_status.as_ref());
    let names = named.chain(extended.map(|status| status.resource_claim_name.as_str()));
    names.map(|name| ObjectKey::new(pod.identity().namespace, name)).collect()
}

fn consumers(claim: &ResourceClaim) -> &[ResourceClaimConsumerReference] {
    claim.status.as_ref().and_then(|status| status.reserved_for.as_deref()).unwrap_or_default()
}

/// The consumers that are Pods.
fn reserved_pods(claim: &ResourceClaim) -> impl Iterator<Item = &ResourceClaimConsumerReference> {
    consumers(claim).iter().filter(|it| it.resource == "pods" && it.api_group.as_deref().is_none_or(str::is_empty))
}

fn allocated_devices(claim: &ResourceClaim) -> &[DeviceRequestAllocationResult] {
    let results = || claim.status.as_ref()?.allocation.as_ref()?.devices.as_ref()?.results.as_deref();
    results().unwrap_or_default()
}
