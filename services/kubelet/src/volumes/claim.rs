//! Resolves a Pod's persistentVolumeClaim or ephemeral volume to its PersistentVolume.

use super::volume::ClaimRef;
use crate::api::Objects;
use crate::error::{Error, Result};
use crate::model::view;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, PersistentVolumeSpec, Pod, Volume};
use trireme_client::placement::node_term;

const PVC_PROTECTION_FINALIZER: &str = "kubernetes.io/pvc-protection";
const GID_ANNOTATION: &str = "pv.beta.kubernetes.io/gid";

/// A PersistentVolume as one Pod uses it.
#[derive(Clone)]
pub(super) struct BoundVolume {
    pub(super) claim_ref: ClaimRef,
    pub(super) claim: PersistentVolumeClaim,
    pub(super) spec: PersistentVolumeSpec,
    pub(super) read_only: bool,
    /// The name of the directory in which a CSI driver mounts it.
    pub(super) directory: String,
}

/// Looks up the volume behind a claim. Returns `None` for a volume that uses no claim.
pub(super) async fn resolve(pod: &Pod, volume: &Volume, objects: &dyn Objects) -> Result<Option<BoundVolume>> {
    let (name, read_only) = match (&volume.persistent_volume_claim, &volume.ephemeral) {
        (Some(source), _) => (source.claim_name.clone(), source.read_only == Some(true)),
        (None, Some(_)) => (format!("{}-{}", view::name(pod), volume.name), false),
        (None, None) => return Ok(None),
    };
    let namespace = view::namespace(pod);
    let with_context = |error: Error| Error::Pod(format!("error processing PVC {namespace}/{name}: {error}"));
    let claim = fetch_claim(namespace, &name, objects).await.map_err(with_context)?;
    if volume.ephemeral.is_some() && !is_controlled_by(&claim, pod) {
        let pod = view::name(pod);
        let message = format!("PVC {namespace}/{name} was not created for pod {namespace}/{pod} (pod is not owner)");
        return Err(Error::Pod(message));
    }
    let PersistentVolume { metadata, spec, .. } = fetch_volume(&claim, objects).await.map_err(with_context)?;
    let spec = spec.unwrap_or_default();
    check_mode(pod, &volume.name, &spec)?;
    let gid = metadata.annotations.as_ref().and_then(|annotations| annotations.get(GID_ANNOTATION)?.parse().ok());
    let claimed =
        ClaimRef { namespace: namespace.to_owned(), claim: name, volume: metadata.name.unwrap_or_default(), gid };
    let directory = directory_name(pod, volume, &claimed);
    Ok(Some(BoundVolume { claim_ref: claimed, claim, spec, read_only, directory }))
}

/// The PersistentVolume's name, as upstream, unless another of the Pod's volumes has that directory.
fn directory_name(pod: &Pod, volume: &Volume, claimed: &ClaimRef) -> String {
    let mut earlier = super::needs::volumes(pod).take_while(|other| other.name != volume.name);
    let is_taken = earlier
        .any(|other| other.persistent_volume_claim.as_ref().is_some_and(|c| c.claim_name == claimed.claim))
        || super::needs::volumes(pod).any(|other| other.csi.is_some() && other.name == claimed.volume);
    if is_taken { format!("{}~{}", claimed.volume, volume.name) } else { claimed.volume.clone() }
}

/// Checks the volume's node affinity. The scheduler has already done so, unless the Pod was created with a `nodeName`.
pub(super) async fn check_node_affinity(spec: &PersistentVolumeSpec, objects: &dyn Objects) -> Result<()> {
    let Some(required) = spec.node_affinity.as_ref().and_then(|affinity| affinity.required.as_ref()) else {
        return Ok(());
    };
    let node = objects.node().await?.metadata;
    let (name, labels) = (node.name.unwrap_or_default(), node.labels.unwrap_or_default());
    if required.node_selector_terms.iter().any(|term| node_term(term).matches(&name, &labels)) {
        return Ok(());
    }
    Err(Error::Pod("no matching NodeSelectorTerms".into()))
}

async fn fetch_claim(namespace: &str, name: &str, objects: &dyn Objects) -> Result<PersistentVolumeClaim> {
    let fetched = objects.claim(namespace, name).await;
    let claim = fetched.map_err(|error| Error::Pod(format!("failed to fetch PVC from API server: {error}")))?;
    let is_protected =
        claim.metadata.finalizers.iter().flatten().any(|finalizer| finalizer == PVC_PROTECTION_FINALIZER);
    if claim.metadata.deletion_timestamp.is_some() && !is_protected {
        return Err(Error::Pod("PVC is being deleted".into()));
    }
    if claim.status.as_ref().and_then(|status| status.phase.as_deref()) != Some("Bound") {
        return Err(Error::Pod("PVC is not bound".into()));
    }
    Ok(claim)
}

async fn fetch_volume(claim: &PersistentVolumeClaim, objects: &dyn Objects) -> Result<PersistentVolume> {
    let name = claim.spec.as_ref().and_then(|spec| spec.volume_name.as_deref()).unwrap_or_default();
    if name.is_empty() {
        return Err(Error::Pod("PVC has empty pvc.Spec.VolumeName".into()));
    }
    let fetched = objects.persistent_volume(name).await;
    let volume = fetched.map_err(|error| Error::Pod(format!("failed to fetch PV {name} from API server: {error}")))?;
    let Some(reference) = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref()) else {
        return Err(Error::Pod(format!(
            "found PV object {name} but it has a nil pv.Spec.ClaimRef indicating it is not yet bound to the claim"
        )));
    };
    let bound_to = reference.uid.as_deref().unwrap_or_default();
    let expected = claim.metadata.uid.as_deref().unwrap_or_default();
    if bound_to != expected {
        return Err(Error::Pod(format!(
            "found PV object {name} but its pv.Spec.ClaimRef.UID {bound_to} does not point to claim.UID {expected}"
        )));
    }
    Ok(volume)
}

fn is_controlled_by(claim: &PersistentVolumeClaim, pod: &Pod) -> bool {
    let mut owners = claim.metadata.owner_references.iter().flatten();
    owners.any(|owner| owner.controller == Some(true) && owner.uid == view::uid(pod))
}

fn check_mode(pod: &Pod, volume: &str, spec: &PersistentVolumeSpec) -> Result<()> {
    let mode = spec.volume_mode.as_deref().unwrap_or("Filesystem");
    let problem = match (mode, super::needs::is_device(pod, volume)) {
        ("Filesystem", true) => "but is specified in volumeDevices",
        ("Block", false) => "but is specified in volumeMounts",
        _ => return Ok(()),
    };
    Err(Error::Pod(format!("volume {volume} has volumeMode {mode}, {problem}")))
}
