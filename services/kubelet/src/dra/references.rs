//! Which ResourceClaims a Pod and its containers refer to.

use crate::error::{Error, Result};
use crate::model::view;
use k8s_openapi::api::core::v1::{Container, Pod, PodExtendedResourceClaimStatus, PodResourceClaim};
use std::collections::BTreeMap;

pub(super) struct Reference<'a> {
    pub(super) name: &'a str,
    /// It was created for this Pod, which must then be its owner.
    pub(super) is_generated: bool,
}

/// The requests that a container uses, by the name of their ResourceClaim. The empty name stands for all requests.
pub(super) type Requests<'a> = BTreeMap<&'a str, Vec<&'a str>>;

/// All claims of the Pod, including the one that the scheduler created for its extended resources.
pub(super) fn of_pod(pod: &Pod) -> Result<Vec<Reference<'_>>> {
    let listed = view::spec(pod).resource_claims.iter().flatten().filter_map(|entry| resolve(pod, entry).transpose());
    let extended = extended(pod).map(|status| Ok(Reference { name: &status.resource_claim_name, is_generated: false }));
    listed.chain(extended).collect()
}

pub(super) fn of_container<'a>(pod: &'a Pod, container: &'a Container) -> Result<Requests<'a>> {
    let mut requests = Requests::new();
    for used in container.resources.iter().flat_map(|resources| resources.claims.iter().flatten()) {
        let entry = view::spec(pod).resource_claims.iter().flatten().find(|entry| entry.name == used.name);
        if let Some(claim) = entry.map(|entry| resolve(pod, entry)).transpose()?.flatten() {
            requests.entry(claim.name).or_default().push(used.request.as_deref().unwrap_or_default());
        }
    }
    if let Some(status) = extended(pod) {
        for mapping in status.request_mappings.iter().filter(|mapping| mapping.container_name == container.name) {
            requests.entry(&status.resource_claim_name).or_default().push(&mapping.request_name);
        }
    }
    Ok(requests)
}

/// The name of the ResourceClaim behind an entry of the Pod's `resourceClaims`.
pub(crate) fn claim_name<'a>(pod: &'a Pod, entry: &str) -> Option<&'a str> {
    let entry = view::spec(pod).resource_claims.iter().flatten().find(|it| it.name == entry)?;
    Some(resolve(pod, entry).ok()??.name)
}

/// Whether the Pod gets this extended resource from a DRA driver, and not from a device plugin.
pub(crate) fn is_backed_by_claim(pod: &Pod, resource: &str) -> bool {
    extended(pod).is_some_and(|status| status.request_mappings.iter().any(|mapping| mapping.resource_name == resource))
}

fn extended(pod: &Pod) -> Option<&PodExtendedResourceClaimStatus> {
    pod.status.as_ref()?.extended_resource_claim_status.as_ref()
}

/// `None` if the Pod's status specifies that the entry needs no claim.
fn resolve<'a>(pod: &'a Pod, entry: &'a PodResourceClaim) -> Result<Option<Reference<'a>>> {
    if let Some(name) = &entry.resource_claim_name {
        return Ok(Some(Reference { name, is_generated: false }));
    }
    let mut statuses = pod.status.iter().flat_map(|status| status.resource_claim_statuses.iter().flatten());
    let status = statuses.find(|status| status.name == entry.name).ok_or_else(|| {
        Error::Pod(format!("pod \"{}/{}\": ResourceClaim not created yet", view::namespace(pod), view::name(pod)))
    })?;
    Ok(status.resource_claim_name.as_deref().map(|name| Reference { name, is_generated: true }))
}
