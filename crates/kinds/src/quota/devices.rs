//! The quota usage of ResourceClaims: devices per class, also under their extended resource names.

use std::collections::BTreeMap;

use serde_json::Value;
use trireme_machinery::meta;
use trireme_machinery::resources::Resources;

use super::pods::{self, DEVICES};
use super::{Surroundings, number};
use crate::cells;

/// The suffix after the class name in a device limit.
const OF_CLASS: &str = ".deviceclass.resource.k8s.io/devices";
/// The maximum number of devices allocated to a claim.
const MAX_DEVICES: usize = 32;
/// Marks the claim that the scheduler creates for a Pod's extended resources.
const EXTENDED: &str = "resource.kubernetes.io/extended-resource-claim";

/// Whether a limit may apply to devices. The device classes determine which extended resources do.
pub(super) fn applies_to(limit: &str) -> bool {
    limit.ends_with(OF_CLASS) || (limit.contains('/') && pods::applies_to(limit))
}

/// A claim's usage, apart from the object count.
pub(super) fn cost(claim: &Value, around: &dyn Surroundings) -> Resources {
    let charged = pod_of(claim, around).map(|pod| pods::cost(&pod)).unwrap_or_default();
    let mut cost = Resources::new();
    for (class, count) in devices(claim) {
        let names = [Some(format!("{DEVICES}{class}")), around.extended_resource(class)];
        for limit in names.into_iter().flatten().map(|name| format!("requests.{name}")) {
            // The Pod's own request for this resource is already charged to the Pod.
            let rest = charged.get(&limit).map_or_else(|| number(count), |paid| number(count).sub(paid));
            if !rest.is_zero() && !rest.is_negative() {
                cost.insert(limit, rest);
            }
        }
        cost.insert(format!("{class}{OF_CLASS}"), number(count));
    }
    cost
}

/// The maximum number of devices of each class that the claim can get.
fn devices(claim: &Value) -> BTreeMap<&str, usize> {
    let mut devices = BTreeMap::new();
    for request in cells::list(claim, "spec.devices.requests") {
        // Only one alternative is allocated, so count the maximum per class.
        let mut most: BTreeMap<&str, usize> = BTreeMap::new();
        let exactly = Some(&request["exactly"]).filter(|exactly| exactly.is_object());
        for part in cells::list(request, "firstAvailable").iter().chain(exactly) {
            let count = most.entry(cells::str(part, "deviceClassName")).or_default();
            *count = (*count).max(match cells::str(part, "allocationMode") {
                "ExactCount" => usize::try_from(cells::int(part, "count")).unwrap_or(0),
                "All" => MAX_DEVICES,
                _ => 0,
            });
        }
        for (class, count) in most {
            *devices.entry(class).or_default() += count;
        }
    }
    devices
}

/// The Pod whose extended resources the claim represents.
fn pod_of(claim: &Value, around: &dyn Surroundings) -> Option<Value> {
    let owner = meta::controller(claim).filter(|owner| owner.kind == "Pod" && owner.api_version == "v1")?;
    if meta::annotation(claim, EXTENDED) != Some("true") {
        return None;
    }
    let pod = around.pod(meta::namespace(claim), owner.name)?;
    let claimed = cells::str(&pod, "status.extendedResourceClaimStatus.resourceClaimName");
    let is_owner = meta::uid(&pod) == owner.uid && (claimed.is_empty() || claimed == meta::name(claim));
    (is_owner && pods::is_charged(&pod, around.now())).then_some(pod)
}
