//! VolumeRestrictions: a ReadWriteOncePod claim serves one Pod in the whole cluster.

use std::sync::Arc;

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use trireme_client::{Object, ObjectKey};

use crate::framework::{Check, Filter, Prepared, Rejection, SchedulingInput};
use crate::hints::{ClusterEvent, StorageEvent};
use crate::model::{NodeInfo, PodInfo};

pub(crate) struct VolumeRestrictions;

/// Rejects every node. Unlike a PreFilter rejection, this lets preemption evict the Pod that uses the claim.
struct ClaimsInUse<'a> {
    /// The claims, each with the number of Pods that use it.
    claims: Vec<(&'a ObjectKey, usize)>,
}

impl Filter for VolumeRestrictions {
    fn name(&self) -> &'static str {
        "VolumeRestrictions"
    }

    fn discounts_evicted_pods(&self) -> bool {
        true
    }

    fn prepare<'a>(&self, input: SchedulingInput<'a>) -> Prepared<'a> {
        let mut claims = Vec::new();
        for pod_claim in input.pod.claims.iter().filter(|pod_claim| !pod_claim.ephemeral) {
            let Some(claim) = input.snapshot.storage().claims.get(&pod_claim.key) else {
                return Prepared::Refuse(pod_claim.not_found_message());
            };
            let users = if is_exclusive(claim) { input.snapshot.claim_user_count(&pod_claim.key) } else { 0 };
            if users > 0 {
                claims.push((&pod_claim.key, users));
            }
        }
        if claims.is_empty() { Prepared::Skip } else { Prepared::Check(Box::new(ClaimsInUse { claims })) }
    }

    fn helps(&self, pod: &PodInfo, event: &ClusterEvent) -> bool {
        match event {
            ClusterEvent::PodGone { pod: deleted, .. } => deleted.claims.iter().any(|freed| pod.uses_claim(&freed.key)),
            other => matches!(other, ClusterEvent::NodeGone(_)),
        }
    }

    fn storage_helps(&self, pod: &PodInfo, event: &StorageEvent) -> bool {
        matches!(event, StorageEvent::Claim(change) if pod.uses_claim(&change.object().key()))
    }
}

fn is_exclusive(claim: &PersistentVolumeClaim) -> bool {
    claim.spec.iter().flat_map(|spec| spec.access_modes.iter().flatten()).any(|mode| mode == "ReadWriteOncePod")
}

impl Check for ClaimsInUse<'_> {
    fn check(&self, _: &NodeInfo) -> Result<(), Rejection> {
        Err(Rejection::preemptible(
            "node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod access mode already in-use by another pod",
        ))
    }

    fn check_after_eviction(&self, node: &NodeInfo, evicted: &[Arc<PodInfo>]) -> Result<(), Rejection> {
        let evicted_users = |claim: &ObjectKey| evicted.iter().filter(|pod| pod.uses_claim(claim)).count();
        if self.claims.iter().all(|(claim, users)| evicted_users(claim) == *users) { Ok(()) } else { self.check(node) }
    }
}
