//! Extended resources that a DeviceClass provides. The scheduler creates one claim for all of them, which the Pod owns.

use std::sync::Arc;

use k8s_openapi::api::core::v1::ContainerExtendedResourceRequest;
use k8s_openapi::api::resource::v1::{
    DeviceClaim, DeviceRequest, ExactDeviceRequest, ResourceClaim, ResourceClaimSpec,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use trireme_client::ObjectKey;
use trireme_machinery::names;

use super::is_owned_by;
use crate::devices::Devices;
use crate::model::{ContainerRequests, PodInfo};

const ANNOTATION: &str = "resource.kubernetes.io/extended-resource-claim";
/// A generated name keeps at least this much of its prefix.
const KEPT_PREFIX_LENGTH: usize = 50;

/// A request's name and number of devices.
type Request = (String, i64);

fn name_prefix(pod: &PodInfo) -> String {
    format!("{}-extended-resources-", pod.name())
}

/// The claim that an earlier attempt has created for the Pod.
pub(super) fn find_claim<'a>(pod: &PodInfo, devices: &'a Devices) -> Option<&'a Arc<ResourceClaim>> {
    let prefix: String = name_prefix(pod).chars().take(KEPT_PREFIX_LENGTH).collect();
    devices.claims_with_prefix(ObjectKey::new(pod.namespace(), prefix)).find(|claim| {
        claim.metadata.annotations.as_ref().is_some_and(|it| it.contains_key(ANNOTATION)) && is_owned_by(claim, pod)
    })
}

/// The claim for these resources, and the requests that each container gets. `None` if no container requests any.
pub(super) fn new_claim(
    pod: &PodInfo,
    resources: &[&str],
    devices: &Devices,
) -> Option<(ResourceClaim, Vec<ContainerExtendedResourceRequest>)> {
    let containers = &pod.devices.as_ref()?.containers;
    let (mut requests, mut mappings) = (Vec::new(), Vec::new());
    for resource in resources {
        let class = devices.class_providing(resource)?;
        requests.extend(requests_for(resource, containers, &mut mappings).into_iter().map(|(name, count)| {
            let exactly = ExactDeviceRequest {
                device_class_name: class.to_owned(),
                allocation_mode: Some("ExactCount".to_owned()),
                count: Some(count),
                ..ExactDeviceRequest::default()
            };
            DeviceRequest { name, exactly: Some(exactly), first_available: None }
        }));
    }
    if requests.is_empty() {
        return None;
    }
    requests.sort_by(|a, b| a.name.cmp(&b.name));
    let owner = OwnerReference {
        api_version: "v1".to_owned(),
        kind: "Pod".to_owned(),
        name: pod.name().to_owned(),
        uid: pod.uid().to_owned(),
        controller: Some(true),
        block_owner_deletion: None,
    };
    let metadata = ObjectMeta {
        namespace: Some(pod.namespace().to_owned()),
        // The name is chosen here, so that a repeated request creates no second claim.
        name: Some(names::generate(&name_prefix(pod))),
        annotations: Some([(ANNOTATION.to_owned(), "true".to_owned())].into()),
        owner_references: Some(vec![owner]),
        ..ObjectMeta::default()
    };
    let spec = ResourceClaimSpec { devices: Some(DeviceClaim { requests: Some(requests), ..DeviceClaim::default() }) };
    Some((ResourceClaim { metadata, spec: Some(spec), status: None }, mappings))
}

/// Each long-lived container has a request of its own. An init container borrows those of later containers, and all
/// init containers share one request for what they lack.
fn requests_for(
    resource: &str,
    containers: &[ContainerRequests],
    mappings: &mut Vec<ContainerExtendedResourceRequest>,
) -> Vec<Request> {
    let requesting = containers.iter().enumerate().filter_map(|(position, container)| {
        let index = container.requests.iter().position(|(name, amount)| name == resource && *amount > 0)?;
        Some((position, (format!("container-{position}-request-{index}"), container.requests[index].1)))
    });
    let (short_lived, long_lived): (Vec<_>, Vec<_>) = requesting.partition(|(at, _)| containers[*at].is_short_lived);
    // The requests of each container; `None` for the shared one.
    let mut used = Vec::from_iter(long_lived.iter().map(|(position, (name, _))| (*position, Some(name))));
    let mut shared: Option<Request> = None;
    for (position, (name, mut lacking)) in short_lived {
        for (_, (borrowed, count)) in long_lived.iter().filter(|(later, _)| *later > position) {
            if lacking > 0 {
                used.push((position, Some(borrowed)));
                lacking -= count;
            }
        }
        if lacking > 0 {
            used.push((position, None));
            shared = shared.filter(|(_, count)| *count >= lacking).or(Some((name, lacking)));
        }
    }
    mappings.extend(used.into_iter().map(|(position, name)| ContainerExtendedResourceRequest {
        container_name: containers[position].name.clone(),
        resource_name: resource.to_owned(),
        request_name: name.or(shared.as_ref().map(|(name, _)| name)).cloned().unwrap_or_default(),
    }));
    shared.into_iter().chain(long_lived.into_iter().map(|(_, request)| request)).collect()
}
