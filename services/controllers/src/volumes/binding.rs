//! Plans the next step for a PersistentVolumeClaim.

use std::cmp::Reverse;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, PersistentVolumeClaimStatus};
use k8s_openapi::api::storage::v1::StorageClass;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use trireme_client::Object;
use trireme_client::storage::{
    self, BETA_STORAGE_CLASS, BIND_COMPLETED, BOUND_BY_CONTROLLER, SELECTED_NODE, annotation,
};

use super::{claim_ref, claim_uid};
use crate::common::effects::PlannedEvent;

const DEFAULT_CLASS: [&str; 2] =
    ["storageclass.kubernetes.io/is-default-class", "storageclass.beta.kubernetes.io/is-default-class"];
/// The annotation of a volume that was expanded but whose file system was not.
const PRE_RESIZE_CAPACITY: &str = "volume.alpha.kubernetes.io/pre-resize-capacity";

#[derive(Debug)]
pub(super) enum Step {
    /// Bind to this volume, or complete a partial binding.
    Bind(Arc<PersistentVolume>),
    /// The claim was created before there was a default class.
    SetClass(String),
    /// Hand the claim to this external provisioner.
    Provision(String),
    /// The scheduler chooses the volume or the node.
    AwaitConsumer,
    Pending(Option<PlannedEvent>),
    Lost(PlannedEvent),
}

/// `volumes` is the volume that the claim names, if it exists, or all volumes if the claim names none.
pub(super) fn plan(
    claim: &PersistentVolumeClaim,
    volumes: &[Arc<PersistentVolume>],
    classes: &[Arc<StorageClass>],
) -> Step {
    let was_bound = annotation(&claim.metadata, BIND_COMPLETED).is_some();
    match (was_bound, storage::volume_name(claim), volumes.first()) {
        (true, None, _) => {
            lost("ClaimLost", "Bound claim has lost reference to PersistentVolume. Data on the volume is lost!")
        }
        (true, Some(_), None) => {
            lost("ClaimLost", "Bound claim has lost its PersistentVolume. Data on the volume is lost!")
        }
        (true, Some(_), Some(volume)) if claim_ref(volume).is_none() || claim_uid(volume) == Some(claim.uid()) => {
            Step::Bind(volume.clone())
        }
        (true, Some(_), Some(_)) => {
            lost("ClaimMisbound", "Two claims are bound to the same volume, this one is bound incorrectly")
        }
        (false, Some(_), None) => Step::Pending(None),
        (false, Some(_), Some(volume)) => bind_to_requested_volume(claim, volume),
        (false, None, _) => find_volume(claim, volumes, classes),
    }
}

fn lost(reason: &str, message: &str) -> Step {
    Step::Lost(PlannedEvent::warning(reason, message))
}

fn blocked(reason: &str, message: String) -> Step {
    Step::Pending(Some(PlannedEvent::warning(reason, message)))
}

fn bind_to_requested_volume(claim: &PersistentVolumeClaim, volume: &Arc<PersistentVolume>) -> Step {
    let name = volume.key().name;
    if storage::refers_to(volume, claim) {
        Step::Bind(volume.clone())
    } else if claim_ref(volume).is_some() {
        blocked("FailedBinding", format!("volume {name:?} already bound to a different claim."))
    } else if let Some(reason) = storage::mismatch_reason(volume, claim) {
        blocked("VolumeMismatch", format!("Cannot bind to requested volume {name:?}: {reason}"))
    } else {
        Step::Bind(volume.clone())
    }
}

fn find_volume(
    claim: &PersistentVolumeClaim,
    volumes: &[Arc<PersistentVolume>],
    classes: &[Arc<StorageClass>],
) -> Step {
    let class_name = storage::claim_class(claim);
    let class = classes.iter().find(|class| class.metadata.name.as_deref() == Some(class_name));
    let is_delayed = class.is_some_and(|class| storage::delays_binding(class));
    let reserved = volumes.iter().find(|volume| storage::is_prebound_to(volume, claim));
    if let Some(volume) = reserved.or_else(|| best_match(claim, volumes).filter(|_| !is_delayed)) {
        return Step::Bind(volume.clone());
    }
    if let Some(default) = default_class(classes).filter(|_| !has_class(claim)) {
        return Step::SetClass(default.key().name);
    }
    match class {
        Some(_) if is_delayed && annotation(&claim.metadata, SELECTED_NODE).is_none() => Step::AwaitConsumer,
        Some(class) if class.provisioner.starts_with("kubernetes.io/") => {
            blocked("ProvisioningFailed", format!("no volume plugin matched name: {}", class.provisioner))
        }
        Some(class) => Step::Provision(class.provisioner.clone()),
        None if class_name.is_empty() => Step::Pending(Some(PlannedEvent::normal(
            "FailedBinding",
            "no persistent volumes available for this claim and no storage class is set",
        ))),
        None => blocked("ProvisioningFailed", format!("storageclass.storage.k8s.io {class_name:?} not found")),
    }
}

/// The volume with the fewest access modes, and of those the smallest, so that versatile and large volumes stay free.
fn best_match<'a>(
    claim: &PersistentVolumeClaim,
    volumes: &'a [Arc<PersistentVolume>],
) -> Option<&'a Arc<PersistentVolume>> {
    let modes = |volume: &PersistentVolume| volume.spec.as_ref()?.access_modes.as_ref().map(Vec::len);
    let candidates = volumes.iter().filter(|volume| storage::is_available_for(volume, claim));
    candidates.min_by_key(|volume| (modes(volume), storage::capacity(volume)))
}

/// Whether the claim specifies a class. An empty name counts: it opts out of the default.
fn has_class(claim: &PersistentVolumeClaim) -> bool {
    annotation(&claim.metadata, BETA_STORAGE_CLASS).is_some()
        || claim.spec.as_ref().is_some_and(|spec| spec.storage_class_name.is_some())
}

/// The newest of the classes that are marked as the default.
fn default_class(classes: &[Arc<StorageClass>]) -> Option<&Arc<StorageClass>> {
    let is_default =
        |class: &StorageClass| DEFAULT_CLASS.iter().any(|key| annotation(&class.metadata, key) == Some("true"));
    let defaults = classes.iter().filter(|class| is_default(class));
    defaults.min_by_key(|class| (Reverse(&class.metadata.creation_timestamp), &class.metadata.name))
}

/// The claim with its `volumeName` and bind annotations set; `None` if it already has them.
pub(super) fn with_volume_name(claim: &PersistentVolumeClaim, volume: &str) -> Option<PersistentVolumeClaim> {
    let mut bound = claim.clone();
    if storage::volume_name(claim) != Some(volume) {
        bound.spec.get_or_insert_default().volume_name = Some(volume.to_owned());
        storage::annotate(&mut bound.metadata, BOUND_BY_CONTROLLER, "yes");
    } else if annotation(&claim.metadata, BIND_COMPLETED).is_some() {
        return None;
    }
    storage::annotate(&mut bound.metadata, BIND_COMPLETED, "yes");
    Some(bound)
}

/// The status of a claim that is bound to the volume. Once it is Bound, resizers own its capacity and attributes class.
pub(super) fn bound_status(claim: &PersistentVolumeClaim, volume: &PersistentVolume) -> PersistentVolumeClaimStatus {
    let mut status = claim.status.clone().unwrap_or_default();
    let spec = volume.spec.as_ref();
    let previous = status.phase.replace("Bound".to_owned());
    status.access_modes = spec.and_then(|spec| spec.access_modes.clone());
    if previous.as_deref() != Some("Bound") {
        status.capacity = spec.and_then(|spec| spec.capacity.clone());
        let before_resize = annotation(&volume.metadata, PRE_RESIZE_CAPACITY);
        if let Some(size) = before_resize.filter(|size| trireme_machinery::quantity::Quantity::parse(size).is_ok()) {
            status.capacity.get_or_insert_default().insert("storage".to_owned(), Quantity(size.to_owned()));
        }
    }
    if previous.as_deref() == Some("Pending") {
        status.current_volume_attributes_class_name = spec.and_then(|spec| spec.volume_attributes_class_name.clone());
    }
    status
}

/// The status of a claim without a volume.
pub(super) fn unbound_status(claim: &PersistentVolumeClaim, phase: &str) -> PersistentVolumeClaimStatus {
    PersistentVolumeClaimStatus {
        phase: Some(phase.to_owned()),
        access_modes: None,
        capacity: None,
        current_volume_attributes_class_name: None,
        ..claim.status.clone().unwrap_or_default()
    }
}
