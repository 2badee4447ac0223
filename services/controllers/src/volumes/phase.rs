//! Plans the next step for a PersistentVolume.

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use trireme_client::Object;
use trireme_client::storage::{self, BOUND_BY_CONTROLLER, annotation};

use super::{claim_uid, phase_of};

const PROVISIONED_BY: &str = "pv.kubernetes.io/provisioned-by";
const MIGRATED_TO: &str = "pv.kubernetes.io/migrated-to";

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    Nothing,
    SetPhase(&'static str),
    /// The volume is released, and its reclaim policy cannot be carried out.
    Fail {
        reason: &'static str,
        message: String,
    },
    /// Its claim was bound to another volume.
    Unbind,
    /// Its claim requests another volume mode, so the binding cannot complete.
    ReportModeMismatch,
}

/// `claim` is the claim with the UID that the volume refers to, if it exists.
pub(super) fn plan(volume: &PersistentVolume, claim: Option<&PersistentVolumeClaim>) -> Step {
    if claim_uid(volume).is_none() {
        return Step::SetPhase("Available");
    }
    let Some(claim) = claim else { return release(volume) };
    let is_disposable = annotation(&volume.metadata, PROVISIONED_BY).is_some() && reclaim_policy(volume) == "Delete";
    match storage::volume_name(claim) {
        None if storage::same_volume_mode(volume, claim) => Step::Nothing,
        None => Step::ReportModeMismatch,
        Some(name) if name == volume.key().name => Step::SetPhase("Bound"),
        Some(_) if is_disposable => release(volume),
        Some(_) => Step::Unbind,
    }
}

fn reclaim_policy(volume: &PersistentVolume) -> &str {
    volume.spec.as_ref().and_then(|spec| spec.persistent_volume_reclaim_policy.as_deref()).unwrap_or_default()
}

fn release(volume: &PersistentVolume) -> Step {
    match (phase_of(volume), reclaim_policy(volume)) {
        ("Failed", _) => Step::Nothing,
        ("Released", _) if annotation(&volume.metadata, MIGRATED_TO).is_some() => Step::Nothing,
        ("Released", "Recycle") => {
            Step::Fail { reason: "VolumeFailedRecycle", message: "No recycler plugin found for the volume!".to_owned() }
        }
        ("Released", "Delete") => match deletion_error(volume) {
            Some(message) => Step::Fail { reason: "VolumeFailedDelete", message },
            None => Step::Nothing,
        },
        _ => Step::SetPhase("Released"),
    }
}

/// `None` if deleting the volume is up to an external provisioner. There are no in-tree deleters.
fn deletion_error(volume: &PersistentVolume) -> Option<String> {
    let spec = volume.spec.as_ref()?;
    if let Some(provisioner) = annotation(&volume.metadata, PROVISIONED_BY).filter(|name| !name.is_empty()) {
        return provisioner
            .starts_with("kubernetes.io/")
            .then(|| format!("no volume plugin matched name: {provisioner}"));
    }
    match &spec.host_path {
        _ if spec.csi.is_some() => None,
        Some(source) if !source.path.starts_with("/tmp/") => {
            Some(format!("host_path deleter only supports /tmp/.+ but received provided {}", source.path))
        }
        _ => Some(format!(
            "error getting deleter volume plugin for volume {:?}: no deletable volume plugin matched",
            volume.key().name
        )),
    }
}

/// The volume without its binding. A `claimRef` that the user set is preserved, without its UID.
pub(super) fn unbound(volume: &PersistentVolume) -> PersistentVolume {
    let mut volume = volume.clone();
    let bound_by_controller =
        volume.metadata.annotations.as_mut().and_then(|annotations| annotations.remove(BOUND_BY_CONTROLLER)).is_some();
    let reference = &mut volume.spec.get_or_insert_default().claim_ref;
    match reference {
        Some(reference) if !bound_by_controller => reference.uid = None,
        _ => *reference = None,
    }
    volume
}
