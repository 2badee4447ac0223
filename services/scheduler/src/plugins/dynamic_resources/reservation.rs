//! Holds a Pod's claims in flight while they are allocated and reserved, or released.
//!
//! A failed binding cycle leaves its claims reserved, since the binding may have been written after all. The next
//! attempt uses them, or releases them if they rule out every node.

use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::ContainerExtendedResourceRequest;
use k8s_openapi::api::resource::v1::{AllocationResult, ResourceClaim, ResourceClaimStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use trireme_client::{Client, Object as _};

use super::writes::Writer;
use super::{NAME, binding_conditions, is_reserved_for};
use crate::cache::Cache;
use crate::devices::{WriteLock, results};
use crate::framework::{Permit, PreBind, Reservation};
use crate::model::{NodeInfo, PodInfo};

/// Allocates the Pod's claims, and reserves them for it.
pub(super) struct ClaimReservation {
    writer: Arc<Writer>,
    /// The claims that are allocated already.
    existing: Vec<(Arc<ResourceClaim>, Arc<WriteLock>)>,
    /// The others, with their new allocations.
    new: Vec<Arc<ResourceClaim>>,
    /// If there are any, the last of `new` is for the extended resources, and has yet to be created.
    mappings: Vec<ContainerExtendedResourceRequest>,
}

/// Takes a claim from an unschedulable Pod, so that it can be allocated elsewhere.
pub(super) struct ClaimRelease {
    writer: Arc<Writer>,
    claim: Arc<ResourceClaim>,
    /// The claim without its allocation.
    released: Arc<ResourceClaim>,
    /// The claim is the scheduler's own, for extended resources.
    deletes: bool,
}

// === impl ClaimReservation ===

impl ClaimReservation {
    pub(super) fn new(
        pod: &PodInfo,
        existing: Vec<(Arc<ResourceClaim>, Arc<WriteLock>)>,
        allocations: Vec<(Arc<ResourceClaim>, AllocationResult)>,
        mappings: Vec<ContainerExtendedResourceRequest>,
    ) -> Self {
        let allocate = |(claim, mut allocation): (Arc<ResourceClaim>, AllocationResult)| {
            allocation.allocation_timestamp = Some(Time(Timestamp::now()));
            let status = ResourceClaimStatus { allocation: Some(allocation), ..ResourceClaimStatus::default() };
            Arc::new(ResourceClaim { status: Some(status), ..Arc::unwrap_or_clone(claim) })
        };
        Self { writer: Writer::new(pod), existing, new: allocations.into_iter().map(allocate).collect(), mappings }
    }
}

impl Reservation for ClaimReservation {
    fn plugin(&self) -> &'static str {
        NAME
    }

    fn reserve(&self, cache: &mut Cache) {
        self.new.iter().for_each(|claim| cache.devices_mut().begin_write(claim));
    }

    fn unreserve(&self, cache: &mut Cache) {
        self.pre_bound(cache);
    }

    fn pre_bind(&self, client: &Client) -> PreBind {
        let (client, writer, mappings) = (client.clone(), self.writer.clone(), self.mappings.clone());
        let (existing, mut new) = (self.existing.clone(), self.new.clone());
        Box::pin(async move {
            let extended = new.pop_if(|_| !mappings.is_empty());
            for (claim, lock) in existing {
                let mut latest = lock.lock().await;
                let base = latest.take().filter(|it| it.uid() == claim.uid() && it.revision() > claim.revision());
                let base = base.unwrap_or_else(|| ResourceClaim::clone(&claim));
                *latest = Some(writer.reserve(&client, &claim, base, false).await?);
            }
            for claim in new {
                writer
                    .reserve(&client, &claim, ResourceClaim { status: None, ..ResourceClaim::clone(&claim) }, true)
                    .await?;
            }
            match extended {
                Some(claim) => writer.create(&client, &claim, &mappings).await,
                None => Ok(()),
            }
        })
    }

    fn claims_revision(&self) -> i64 {
        self.writer.revision()
    }

    fn pre_bound(&self, cache: &mut Cache) {
        self.new.iter().for_each(|claim| cache.devices_mut().end_write(claim));
    }

    fn permit(&self, cache: &Cache, _: &NodeInfo) -> Permit {
        let has_conditions =
            |claim: &&Arc<ResourceClaim>| results(claim).iter().any(|it| it.binding_conditions.is_some());
        let mut permit = Permit::Allow;
        for key in self
            .existing
            .iter()
            .map(|(claim, _)| claim)
            .chain(&self.new)
            .filter(has_conditions)
            .map(|claim| claim.key())
        {
            let Some(claim) = cache.devices().claim(&key).filter(|claim| is_reserved_for(claim, &self.writer.uid))
            else {
                return Permit::Deny(format!("claim {key} got deallocated elsewhere in the meantime"));
            };
            match binding_conditions::are_met(claim, Timestamp::now()) {
                Ok(true) => {}
                Ok(false) => permit = Permit::Wait,
                Err(reason) => return Permit::Deny(reason),
            }
        }
        permit
    }
}

// === impl ClaimRelease ===

impl ClaimRelease {
    pub(super) fn new(pod: &PodInfo, claim: &Arc<ResourceClaim>, deletes: bool) -> Self {
        let released = Arc::new(ResourceClaim { metadata: claim.metadata.clone(), ..ResourceClaim::default() });
        Self { writer: Writer::new(pod), claim: claim.clone(), released, deletes }
    }
}

impl Reservation for ClaimRelease {
    fn plugin(&self) -> &'static str {
        NAME
    }

    fn reserve(&self, cache: &mut Cache) {
        cache.devices_mut().begin_write(&self.released);
    }

    fn unreserve(&self, cache: &mut Cache) {
        cache.devices_mut().end_write(&self.released);
    }

    fn pre_bind(&self, client: &Client) -> PreBind {
        let (client, writer, claim, deletes) = (client.clone(), self.writer.clone(), self.claim.clone(), self.deletes);
        Box::pin(async move { writer.release(&client, &claim, deletes).await })
    }

    fn claims_revision(&self) -> i64 {
        self.writer.revision()
    }

    fn permit(&self, _: &Cache, _: &NodeInfo) -> Permit {
        Permit::Allow
    }
}
