//! What a pending Pod needs from dynamic resource allocation.

use k8s_openapi::api::core::v1::{Container, Pod, PodResourceClaim, PodSpec};

use super::Resources;

/// A Pod's ResourceClaims, and the requests that a DeviceClass may provide.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct PodDevices {
    pub(crate) claims: Vec<ClaimReference>,
    /// The init containers and then the others; empty if the Pod has no scalar resources.
    pub(crate) containers: Vec<ContainerRequests>,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum ClaimReference {
    Named(String),
    /// Created for this Pod from a template.
    Generated(String),
    /// The controller has yet to create it from its template.
    Pending,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct ContainerRequests {
    pub(crate) name: String,
    /// It exits before the next container starts, which can then have its devices.
    pub(crate) is_short_lived: bool,
    /// The names of all requested resources, sorted, each with its amount if it is a scalar.
    pub(crate) requests: Vec<(String, i64)>,
}

impl PodDevices {
    /// `None` for a bound Pod, and for one with neither claims nor scalar resources.
    pub(super) fn new(pod: &Pod, spec: &PodSpec, requests: &Resources) -> Option<Box<Self>> {
        let is_bound = spec.node_name.as_deref().is_some_and(|name| !name.is_empty());
        if is_bound || spec.resource_claims.is_none() && requests.scalars.is_empty() {
            return None;
        }
        let claims = spec.resource_claims.iter().flatten().filter_map(|claim| reference(pod, claim)).collect();
        let init = spec.init_containers.iter().flatten().map(|it| (it, it.restart_policy.as_deref() != Some("Always")));
        let containers = init.chain(spec.containers.iter().map(|container| (container, false)));
        let containers = containers.filter(|_| !requests.scalars.is_empty()).map(ContainerRequests::new).collect();
        Some(Box::new(Self { claims, containers }))
    }
}

/// `None` if the controller has reported that no claim is needed.
fn reference(pod: &Pod, claim: &PodResourceClaim) -> Option<ClaimReference> {
    if let Some(name) = &claim.resource_claim_name {
        return Some(ClaimReference::Named(name.clone()));
    }
    let mut statuses = pod.status.iter().flat_map(|status| status.resource_claim_statuses.iter().flatten());
    match statuses.find(|status| status.name == claim.name) {
        Some(status) => status.resource_claim_name.clone().map(ClaimReference::Generated),
        None => Some(ClaimReference::Pending),
    }
}

impl ContainerRequests {
    fn new((container, is_short_lived): (&Container, bool)) -> Self {
        let list = container.resources.as_ref().and_then(|resources| resources.requests.as_ref());
        let amounts = Resources::of(list);
        let requests = list.into_iter().flatten().map(|(name, _)| (name.clone(), amounts.scalar(name))).collect();
        Self { name: container.name.clone(), is_short_lived, requests }
    }
}
