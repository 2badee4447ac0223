//! The quota usage of ResourceClaims: devices per class, also under their extended resource names.

use std::collections::BTreeMap;

use serde_json::Value;
use trireme_machinery::meta;
use trireme_machinery::resources::Resources;

use super::pods::{self, DEVICE_CLASS_PREFIX};
use super::{EvaluatorContext, count_quantity};
use crate::json;

/// The suffix after the class name in a quota's resource name.
const CLASS_DEVICES_SUFFIX: &str = ".deviceclass.resource.k8s.io/devices";
/// The maximum number of devices allocated to a claim.
const MAX_DEVICES: usize = 32;
/// Marks the claim that the scheduler creates for a Pod's extended resources.
const EXTENDED_CLAIM_ANNOTATION: &str = "resource.kubernetes.io/extended-resource-claim";

/// Whether a quota's resource name may apply to devices. DeviceClasses determine which extended resources are backed by
/// devices.
pub(super) fn applies_to(resource_name: &str) -> bool {
    resource_name.ends_with(CLASS_DEVICES_SUFFIX) || (resource_name.contains('/') && pods::applies_to(resource_name))
}

/// A claim's usage, apart from the object count.
pub(super) fn usage(claim: &Value, ctx: &dyn EvaluatorContext) -> Resources {
    let charged = owner_pod(claim, ctx).map(|pod| pods::usage(&pod)).unwrap_or_default();
    let mut usage = Resources::new();
    for (class, count) in devices_per_class(claim) {
        let names = [Some(format!("{DEVICE_CLASS_PREFIX}{class}")), ctx.extended_resource(class)];
        for resource_name in names.into_iter().flatten().map(|name| format!("requests.{name}")) {
            // The Pod's own request for this resource is already charged to the Pod.
            let rest = charged
                .get(&resource_name)
                .map_or_else(|| count_quantity(count), |pod_share| count_quantity(count).sub(pod_share));
            if !rest.is_zero() && !rest.is_negative() {
                usage.insert(resource_name, rest);
            }
        }
        usage.insert(format!("{class}{CLASS_DEVICES_SUFFIX}"), count_quantity(count));
    }
    usage
}

/// The maximum number of devices of each class that the claim can get.
fn devices_per_class(claim: &Value) -> BTreeMap<&str, usize> {
    let mut devices = BTreeMap::new();
    for request in json::list(claim, "spec.devices.requests") {
        // Only one alternative is allocated, so count the maximum per class.
        let mut max_per_class: BTreeMap<&str, usize> = BTreeMap::new();
        let exactly = Some(&request["exactly"]).filter(|exactly| exactly.is_object());
        for alternative in json::list(request, "firstAvailable").iter().chain(exactly) {
            let count = max_per_class.entry(json::str(alternative, "deviceClassName")).or_default();
            *count = (*count).max(match json::str(alternative, "allocationMode") {
                "ExactCount" => usize::try_from(json::int(alternative, "count")).unwrap_or(0),
                "All" => MAX_DEVICES,
                _ => 0,
            });
        }
        for (class, count) in max_per_class {
            *devices.entry(class).or_default() += count;
        }
    }
    devices
}

/// The Pod whose extended resources the claim represents.
fn owner_pod(claim: &Value, ctx: &dyn EvaluatorContext) -> Option<Value> {
    let owner = meta::controller(claim).filter(|owner| owner.kind == "Pod" && owner.api_version == "v1")?;
    if meta::annotation(claim, EXTENDED_CLAIM_ANNOTATION) != Some("true") {
        return None;
    }
    let pod = ctx.pod(meta::namespace(claim), owner.name)?;
    let claim_name = json::str(&pod, "status.extendedResourceClaimStatus.resourceClaimName");
    let is_owner = meta::uid(&pod) == owner.uid && (claim_name.is_empty() || claim_name == meta::name(claim));
    (is_owner && pods::is_charged(&pod, ctx.now())).then_some(pod)
}
