//! VolumeRestrictions: a ReadWriteOncePod claim serves one Pod in the whole cluster.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use trireme_client::Object;

use crate::framework::{Check, Filter, Prepared, Rejection, SchedulingInput};
use crate::hints::{ClusterEvent, StorageEvent};
use crate::model::{NodeInfo, PodInfo};

pub(crate) struct VolumeRestrictions;

/// Rejects every node. Unlike a refusal, that lets preemption evict the Pod that uses the claim.
struct InUse;

impl Filter for VolumeRestrictions {
    fn name(&self) -> &'static str {
        "VolumeRestrictions"
    }

    fn prepare<'a>(&self, input: SchedulingInput<'a>) -> Prepared<'a> {
        let mut prepared = Prepared::Skip;
        for used in input.pod.claims.iter().filter(|used| !used.ephemeral) {
            let Some(claim) = input.snapshot.storage().claims.get(&used.key) else {
                return Prepared::Refuse(used.not_found());
            };
            let mut placed = input.snapshot.nodes().iter().flat_map(|node| node.pods());
            if is_exclusive(claim) && placed.any(|other| other.uses_claim(&used.key)) {
                prepared = Prepared::Check(Box::new(InUse));
            }
        }
        prepared
    }

    fn helps(&self, pod: &PodInfo, event: &ClusterEvent) -> bool {
        match event {
            ClusterEvent::PodGone { pod: gone, .. } => gone.claims.iter().any(|freed| pod.uses_claim(&freed.key)),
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

impl Check for InUse {
    fn check(&self, _: &NodeInfo) -> Result<(), Rejection> {
        Err(Rejection::preemptible(
            "node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod access mode already in-use by another pod",
        ))
    }
}
