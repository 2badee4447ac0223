//! Binding conditions: a driver must report that it has attached a device before the Pod is bound.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::resource::v1::ResourceClaim;
use trireme_client::Object as _;

use crate::devices::{allocation, results};

/// Kubernetes' default `bindingTimeout`.
const TIMEOUT: SignedDuration = SignedDuration::from_mins(10);

/// Whether all devices of the claim are ready. Fails if one has failed or timed out.
pub(super) fn are_met(claim: &ResourceClaim, now: Timestamp) -> Result<bool, String> {
    let mut are_met = true;
    for result in results(claim).iter().filter(|result| result.binding_conditions.is_some()) {
        let statuses = claim.status.iter().flat_map(|status| status.devices.iter().flatten());
        let statuses =
            statuses.filter(|it| (&it.driver, &it.pool, &it.device) == (&result.driver, &result.pool, &result.device));
        let conditions = statuses.flat_map(|status| status.conditions.iter().flatten());
        let find_true = |name: &String| conditions.clone().find(|it| it.type_ == *name && it.status == "True");
        if let Some(failed) = result.binding_failure_conditions.iter().flatten().find_map(find_true) {
            let (claim, reason, message) = (claim.key().name, &failed.reason, &failed.message);
            return Err(format!("device binding failed: claim={claim}, reason={reason}, message={message:?}"));
        }
        are_met &= result.binding_conditions.iter().flatten().all(|name| find_true(name).is_some());
    }
    let allocated_at = allocation(claim).and_then(|allocation| allocation.allocation_timestamp.as_ref());
    if !are_met && allocated_at.is_some_and(|time| now.duration_since(time.0) >= TIMEOUT) {
        return Err(format!("device binding timeout: claim={}", claim.key().name));
    }
    Ok(are_met)
}
