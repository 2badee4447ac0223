//! Persistent volumes: binding claims, releasing volumes, and creating the claims of ephemeral volumes.
//!
//! A binding is two references, written in this order: the volume's `claimRef`, then the claim's `volumeName`. Every
//! write is conditional on the resource version, so a volume is bound to only one claim, and an interrupted binding is
//! resumed.

pub(crate) mod binder;
mod binding;
pub(crate) mod ephemeral;
mod phase;
pub(crate) mod reclaimer;
#[cfg(test)]
mod tests;

use k8s_openapi::api::core::v1::{ObjectReference, PersistentVolume};
use trireme_client::{Api, Error, ObjectKey, PostParams};

/// The source of the binder's events.
const COMPONENT: &str = "persistentvolume-controller";

fn claim_ref(volume: &PersistentVolume) -> Option<&ObjectReference> {
    volume.spec.as_ref()?.claim_ref.as_ref()
}

/// The claim that a volume refers to.
pub(crate) fn claim_key(volume: &PersistentVolume) -> Option<ObjectKey> {
    let reference = claim_ref(volume)?;
    Some(ObjectKey::new(reference.namespace.as_deref()?, reference.name.as_deref()?))
}

/// The UID of the claim that a volume is bound to. A volume that is only reserved by name has none.
fn claim_uid(volume: &PersistentVolume) -> Option<&str> {
    claim_ref(volume)?.uid.as_deref().filter(|uid| !uid.is_empty())
}

fn phase_of(volume: &PersistentVolume) -> &str {
    volume.status.as_ref().and_then(|status| status.phase.as_deref()).unwrap_or_default()
}

/// Writes a volume's phase unless it is unchanged, and returns the current volume.
async fn set_phase(
    api: &Api<PersistentVolume>,
    mut volume: PersistentVolume,
    phase: &str,
    message: Option<String>,
) -> Result<PersistentVolume, Error> {
    if phase_of(&volume) == phase {
        return Ok(volume);
    }
    let status = volume.status.get_or_insert_default();
    status.phase = Some(phase.to_owned());
    status.message = message;
    api.update_status(&PostParams::default(), &volume).await
}
