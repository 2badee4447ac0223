//! The rules for matching PersistentVolumes with claims, which the binder and the scheduler must agree on.

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::StorageClass;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use trireme_machinery::infallible;
use trireme_machinery::labels::Selector;
use trireme_machinery::quantity::Quantity;

use crate::events;
use crate::object::Object as _;

/// Marks a claim whose binding is complete.
pub const BIND_COMPLETED: &str = "pv.kubernetes.io/bind-completed";
/// Marks a claim or volume whose counterpart was chosen by the control plane and not by its author.
pub const BOUND_BY_CONTROLLER: &str = "pv.kubernetes.io/bound-by-controller";
/// The node that the scheduler chose for a claim's volume to be provisioned on.
pub const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
/// Predates `storageClassName`, and overrides it.
pub const BETA_STORAGE_CLASS: &str = "volume.beta.kubernetes.io/storage-class";

/// The value of an annotation.
#[must_use]
pub fn annotation<'a>(meta: &'a ObjectMeta, key: &str) -> Option<&'a str> {
    meta.annotations.as_ref()?.get(key).map(String::as_str)
}

/// Sets an annotation.
pub fn annotate(meta: &mut ObjectMeta, key: &str, value: &str) {
    meta.annotations.get_or_insert_default().insert(key.to_owned(), value.to_owned());
}

/// The name of a claim's StorageClass; empty if it has none.
#[must_use]
pub fn claim_class(claim: &PersistentVolumeClaim) -> &str {
    let field = || claim.spec.as_ref()?.storage_class_name.as_deref();
    annotation(&claim.metadata, BETA_STORAGE_CLASS).or_else(field).unwrap_or_default()
}

/// The name of a volume's StorageClass; empty if it has none.
#[must_use]
pub fn volume_class(volume: &PersistentVolume) -> &str {
    let field = || volume.spec.as_ref()?.storage_class_name.as_deref();
    annotation(&volume.metadata, BETA_STORAGE_CLASS).or_else(field).unwrap_or_default()
}

/// The volume that a claim names.
#[must_use]
pub fn volume_name(claim: &PersistentVolumeClaim) -> Option<&str> {
    claim.spec.as_ref()?.volume_name.as_deref().filter(|name| !name.is_empty())
}

/// Whether the class leaves its claims unbound until a Pod is scheduled.
#[must_use]
pub fn delays_binding(class: &StorageClass) -> bool {
    class.volume_binding_mode.as_deref() == Some("WaitForFirstConsumer")
}

/// The size that a claim requests.
#[must_use]
pub fn requested_size(claim: &PersistentVolumeClaim) -> Quantity {
    let size = || claim.spec.as_ref()?.resources.as_ref()?.requests.as_ref()?.get("storage");
    size().and_then(|size| Quantity::parse(&size.0).ok()).unwrap_or_default()
}

/// The size of a volume.
#[must_use]
pub fn capacity(volume: &PersistentVolume) -> Quantity {
    let size = || volume.spec.as_ref()?.capacity.as_ref()?.get("storage");
    size().and_then(|size| Quantity::parse(&size.0).ok()).unwrap_or_default()
}

/// Whether the volume's `claimRef` names the claim. A reference without a UID matches by name.
#[must_use]
pub fn refers_to(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> bool {
    volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref()).is_some_and(|reference| {
        reference.name == claim.metadata.name
            && reference.namespace == claim.metadata.namespace
            && reference.uid.as_deref().is_none_or(|uid| uid.is_empty() || uid == claim.uid())
    })
}

/// Whether both are block devices or both are file systems.
#[must_use]
pub fn same_volume_mode(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> bool {
    let volume_mode = volume.spec.as_ref().and_then(|spec| spec.volume_mode.as_deref());
    let claim_mode = claim.spec.as_ref().and_then(|spec| spec.volume_mode.as_deref());
    volume_mode.unwrap_or("Filesystem") == claim_mode.unwrap_or("Filesystem")
}

/// Why the volume cannot serve the claim, with upstream's message. A volume that refers to the claim may be of any
/// class.
#[must_use]
pub fn mismatch_reason(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> Option<String> {
    let (volume_spec, claim_spec) = (volume.spec.as_ref(), claim.spec.as_ref());
    let volume_attributes = volume_spec.and_then(|spec| spec.volume_attributes_class_name.as_deref());
    let claim_attributes = claim_spec.and_then(|spec| spec.volume_attributes_class_name.as_deref());
    let volume_modes = volume_spec.and_then(|spec| spec.access_modes.as_deref()).unwrap_or_default();
    let claim_modes = claim_spec.and_then(|spec| spec.access_modes.as_deref()).unwrap_or_default();
    let reason = if volume.is_deleting() {
        return Some(format!("the volume is marked for deletion {:?}", volume.key().name));
    } else if capacity(volume) < requested_size(claim) {
        "requested PV is too small"
    } else if volume_class(volume) != claim_class(claim) && !refers_to(volume, claim) {
        "storageClassName does not match"
    } else if volume_attributes.unwrap_or_default() != claim_attributes.unwrap_or_default() {
        "volumeAttributesClassName does not match"
    } else if !same_volume_mode(volume, claim) {
        "incompatible volumeMode"
    } else if !claim_modes.iter().all(|mode| volume_modes.contains(mode)) {
        "incompatible accessMode"
    } else {
        return None;
    };
    Some(reason.to_owned())
}

/// Whether the volume is pre-bound to the claim and satisfies it. Such a volume takes precedence over any other.
#[must_use]
pub fn is_prebound_to(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> bool {
    refers_to(volume, claim) && mismatch_reason(volume, claim).is_none()
}

/// Whether the volume is unclaimed, can serve the claim and matches its selector.
#[must_use]
pub fn is_available_for(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> bool {
    let is_selected = |selector| {
        let selector = Selector::from_label_selector(&infallible::to_value(selector));
        selector.is_ok_and(|selector| selector.matches(&volume.metadata.labels))
    };
    volume.spec.as_ref().is_some_and(|spec| spec.claim_ref.is_none())
        && volume.status.as_ref().is_some_and(|status| status.phase.as_deref() == Some("Available"))
        && mismatch_reason(volume, claim).is_none()
        && claim.spec.as_ref().and_then(|spec| spec.selector.as_ref()).is_none_or(is_selected)
}

/// The volume with a complete reference to the claim; `None` if it has one already.
#[must_use]
pub fn with_claim_ref(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> Option<PersistentVolume> {
    let is_pre_bound = refers_to(volume, claim);
    let mut bound = volume.clone();
    let reference = &mut bound.spec.get_or_insert_default().claim_ref;
    if is_pre_bound && reference.as_ref().is_some_and(|reference| reference.uid == claim.metadata.uid) {
        return None;
    }
    *reference = Some(events::reference(claim));
    if !is_pre_bound {
        annotate(&mut bound.metadata, BOUND_BY_CONTROLLER, "yes");
    }
    Some(bound)
}
