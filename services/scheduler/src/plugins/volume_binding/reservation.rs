//! Starts the binding of a Pod's delayed claims, and waits for the controller and the provisioners to complete it.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use trireme_client::storage::{self, SELECTED_NODE, annotation};
use trireme_client::{Client, Object, ObjectKey, PostParams};

use super::claims::{Assignment, Source, is_bound};
use super::{NAME, matches_node_affinity};
use crate::cache::Cache;
use crate::framework::{Permit, PreBind, Reservation};
use crate::model::{NodeInfo, Storage};

#[derive(Default)]
pub(super) struct VolumeReservation {
    /// Each claim, with its volume unless that is to be provisioned.
    bindings: Vec<(ObjectKey, Option<ObjectKey>)>,
    /// The objects to write, except those that another Pod's reservation has already changed.
    volumes: Vec<Arc<PersistentVolume>>,
    claims: Vec<Arc<PersistentVolumeClaim>>,
}

impl VolumeReservation {
    pub(super) fn new(assignments: &[Assignment<'_>], node: &str) -> Self {
        let mut reservation = Self::default();
        for &Assignment { claim, ref source } in assignments {
            if let Source::Existing(volume) = source {
                reservation.bindings.push((claim.key(), Some(volume.key())));
                reservation.volumes.extend(storage::with_claim_ref(volume, claim).map(Arc::new));
                continue;
            }
            reservation.bindings.push((claim.key(), None));
            if annotation(&claim.metadata, SELECTED_NODE).is_none() {
                let mut selected = claim.clone();
                storage::annotate(&mut selected.metadata, SELECTED_NODE, node);
                reservation.claims.push(Arc::new(selected));
            }
        }
        reservation
    }
}

impl Reservation for VolumeReservation {
    fn plugin(&self) -> &'static str {
        NAME
    }

    fn reserve(&self, cache: &mut Cache) {
        let storage = cache.storage_mut();
        self.volumes.iter().for_each(|volume| storage.volumes.assume(volume));
        self.claims.iter().for_each(|claim| storage.claims.assume(claim));
    }

    fn unreserve(&self, cache: &mut Cache) {
        let storage = cache.storage_mut();
        self.volumes.iter().for_each(|volume| storage.volumes.restore(volume));
        self.claims.iter().for_each(|claim| storage.claims.restore(claim));
    }

    fn pre_bind(&self, client: &Client) -> PreBind {
        let (client, volumes, claims) = (client.clone(), self.volumes.clone(), self.claims.clone());
        Box::pin(async move {
            for volume in volumes {
                client.api().update(&PostParams::default(), &*volume).await?;
            }
            for claim in claims {
                client.namespaced(&claim.key().namespace).update(&PostParams::default(), &*claim).await?;
            }
            Ok(())
        })
    }

    fn permit(&self, cache: &Cache, node: &NodeInfo) -> Permit {
        let mut permit = Permit::Allow;
        for (claim, volume) in &self.bindings {
            match is_complete(cache.storage(), claim, volume.as_ref(), node) {
                Ok(true) => {}
                Ok(false) => permit = Permit::Wait,
                Err(reason) => return Permit::Deny(format!("binding volumes: {reason}")),
            }
        }
        permit
    }
}

/// Whether the claim's binding is complete. Fails if it can no longer complete on this node.
fn is_complete(
    storage: &Storage,
    key: &ObjectKey,
    chosen: Option<&ObjectKey>,
    node: &NodeInfo,
) -> Result<bool, String> {
    let claim = storage.claims.get(key).ok_or_else(|| format!("persistentvolumeclaim {:?} not found", key.name))?;
    match chosen {
        Some(chosen) if storage.volumes.get(chosen).is_none_or(|volume| !storage::refers_to(volume, claim)) => {
            return Err(format!("ClaimRef got reset for pv {:?}", chosen.name));
        }
        // A provisioner removes the annotation to request another node.
        None if annotation(&claim.metadata, SELECTED_NODE) != Some(node.name()) => {
            return Err(format!("provisioning failed for PVC {:?}", key.name));
        }
        _ => {}
    }
    match storage.volume_of(claim) {
        Some(volume) if matches_node_affinity(volume, node) => Ok(is_bound(claim)),
        Some(volume) => Err(format!("pv {:?} node affinity doesn't match node {:?}", volume.key().name, node.name())),
        None => Ok(false),
    }
}
