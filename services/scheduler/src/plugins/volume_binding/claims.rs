//! A Pod's claims, and the volumes that they would get on a node.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, TopologySelectorTerm};
use k8s_openapi::api::storage::v1::{CSIStorageCapacity, StorageClass};
use trireme_client::Object;
use trireme_client::storage::{self, BIND_COMPLETED, SELECTED_NODE, annotation};
use trireme_machinery::quantity::Quantity;

use super::matches_node_affinity;
use crate::framework::SchedulingInput;
use crate::model::{NodeInfo, PodClaim, PodInfo, Storage, selector};

const NO_VOLUME: &str = "node(s) didn't find available persistent volumes to bind";
const NO_SPACE: &str = "node(s) did not have enough free storage";
const UNREACHABLE: &str = "node(s) didn't match PersistentVolume's node affinity";
const VOLUME_MISSING: &str = "node(s) unavailable due to one or more pvc(s) bound to non-existent pv(s)";

pub(super) struct PodClaims<'a> {
    storage: &'a Storage,
    bound: Vec<&'a PersistentVolumeClaim>,
    /// Smallest first, so that a small claim does not take the only volume that fits a large one.
    delayed: Vec<DelayedClaim<'a>>,
}

/// An unbound claim of a WaitForFirstConsumer class.
struct DelayedClaim<'a> {
    claim: &'a PersistentVolumeClaim,
    class: &'a StorageClass,
    /// The volumes that it could be bound to on some node, smallest first.
    candidates: Vec<&'a PersistentVolume>,
}

/// Where a delayed claim gets its volume from.
pub(super) struct Assignment<'a> {
    pub(super) claim: &'a PersistentVolumeClaim,
    pub(super) source: Source<'a>,
}

pub(super) enum Source<'a> {
    Existing(&'a PersistentVolume),
    /// With the capacity to provision from, if the driver publishes any.
    Provisioned(Option<&'a CSIStorageCapacity>),
}

pub(super) fn is_bound(claim: &PersistentVolumeClaim) -> bool {
    storage::volume_name(claim).is_some() && annotation(&claim.metadata, BIND_COMPLETED).is_some()
}

impl<'a> PodClaims<'a> {
    /// Fails if the claims make the Pod unschedulable on every node.
    pub(super) fn new(input: SchedulingInput<'a>) -> Result<Self, String> {
        let storage = input.snapshot.storage();
        let claims = input.pod.claims.iter().map(|claim| usable_claim(input.pod, claim, storage));
        let (bound, unbound): (Vec<_>, Vec<_>) =
            claims.collect::<Result<Vec<_>, _>>()?.into_iter().partition(|claim| is_bound(claim));
        let delayed: Option<Vec<_>> = unbound.into_iter().map(|claim| DelayedClaim::new(claim, storage)).collect();
        let mut delayed = delayed.ok_or("pod has unbound immediate PersistentVolumeClaims")?;
        delayed.sort_by_cached_key(|delayed| storage::requested_size(delayed.claim));
        Ok(Self { storage, bound, delayed })
    }

    pub(super) fn check_bound(&self, node: &NodeInfo) -> Result<(), &'static str> {
        self.bound.iter().try_for_each(|claim| match self.storage.volume_of(claim) {
            Some(volume) if matches_node_affinity(volume, node) => Ok(()),
            Some(_) => Err(UNREACHABLE),
            None => Err(VOLUME_MISSING),
        })
    }

    /// Gives each delayed claim an existing volume or, failing that, a provisioner.
    pub(super) fn assign(&self, node: &NodeInfo) -> Result<Vec<Assignment<'a>>, &'static str> {
        let mut assigned = Vec::new();
        let mut assignments = Vec::new();
        for delayed in &self.delayed {
            let is_free =
                |volume: &&PersistentVolume| !assigned.contains(&volume.key()) && matches_node_affinity(volume, node);
            let existing = match annotation(&delayed.claim.metadata, SELECTED_NODE) {
                Some(selected) if selected != node.name() => return Err(NO_VOLUME),
                Some(_) => None,
                None => delayed.candidates.iter().copied().find(is_free),
            };
            assigned.extend(existing.map(Object::key));
            let source = match existing {
                Some(volume) => Source::Existing(volume),
                None => self.provision(delayed, node)?,
            };
            assignments.push(Assignment { claim: delayed.claim, source });
        }
        Ok(assignments)
    }

    fn provision(&self, delayed: &DelayedClaim<'a>, node: &NodeInfo) -> Result<Source<'a>, &'static str> {
        let class = delayed.class;
        let topologies = class.allowed_topologies.as_deref().unwrap_or_default();
        let is_allowed = topologies.is_empty() || topologies.iter().any(|term| is_in_topology(node, term));
        if class.provisioner == "kubernetes.io/no-provisioner" || !is_allowed {
            return Err(NO_VOLUME);
        }
        let driver = self.storage.drivers.by_name(&class.provisioner);
        if driver.is_none_or(|driver| driver.spec.storage_capacity != Some(true)) {
            return Ok(Source::Provisioned(None));
        }
        let requested = storage::requested_size(delayed.claim);
        let is_sufficient = |capacity: &&CSIStorageCapacity| {
            let limit = capacity.maximum_volume_size.as_ref().or(capacity.capacity.as_ref());
            class.metadata.name.as_ref() == Some(&capacity.storage_class_name)
                && limit.and_then(|limit| Quantity::parse(&limit.0).ok()).is_some_and(|limit| limit >= requested)
                && selector(capacity.node_topology.as_ref()).matches(node.labels())
        };
        let capacity = self.storage.capacities.iter().map(Arc::as_ref).find(is_sufficient).ok_or(NO_SPACE)?;
        Ok(Source::Provisioned(Some(capacity)))
    }
}

impl<'a> DelayedClaim<'a> {
    /// `None` if binding the claim is left to the PV controller.
    fn new(claim: &'a PersistentVolumeClaim, storage: &'a Storage) -> Option<Self> {
        let class = storage.class_of(claim)?;
        if !storage::delays_binding(class) || storage::volume_name(claim).is_some() {
            return None;
        }
        let volumes = || storage.volumes.iter().map(Arc::as_ref);
        let mut candidates: Vec<_> = match volumes().find(|volume| storage::is_prebound_to(volume, claim)) {
            Some(reserved) => vec![reserved],
            None => volumes().filter(|volume| storage::is_available_for(volume, claim)).collect(),
        };
        candidates.sort_by_cached_key(|volume| storage::capacity(volume));
        Some(Self { claim, class, candidates })
    }
}

fn usable_claim<'a>(
    pod: &PodInfo,
    pod_claim: &PodClaim,
    storage: &'a Storage,
) -> Result<&'a PersistentVolumeClaim, String> {
    let name = &pod_claim.key.name;
    let claim = storage.claims.get(&pod_claim.key).ok_or_else(|| pod_claim.not_found_message())?;
    let mut owners = claim.metadata.owner_references.iter().flatten();
    if claim.status.as_ref().is_some_and(|status| status.phase.as_deref() == Some("Lost")) {
        let volume = storage::volume_name(claim).unwrap_or_default();
        Err(format!("persistentvolumeclaim {name:?} bound to non-existent persistentvolume {volume:?}"))
    } else if claim.is_deleting() {
        Err(format!("persistentvolumeclaim {name:?} is being deleted"))
    } else if pod_claim.ephemeral && !owners.any(|owner| owner.controller == Some(true) && owner.uid == pod.uid()) {
        Err(format!("PVC {} was not created for pod {} (pod is not owner)", pod_claim.key, pod.key()))
    } else {
        Ok(claim)
    }
}

/// An empty term matches no node.
fn is_in_topology(node: &NodeInfo, term: &TopologySelectorTerm) -> bool {
    let requirements = term.match_label_expressions.as_deref().unwrap_or_default();
    !requirements.is_empty()
        && requirements
            .iter()
            .all(|requirement| node.label(&requirement.key).is_some_and(|value| requirement.values.contains(value)))
}
