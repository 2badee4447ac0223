//! Whether a volume's data is removed, and whether the volume needs the deletion finalizer.

use k8s_openapi::api::core::v1::PersistentVolume;
use trireme_client::Object as _;
use trireme_testing::REVIVED_ANNOTATION;

use super::{FINALIZER, NODE_ANNOTATION, PROVISIONED_BY, annotation};
use crate::PROVISIONER;

/// What to do about a volume.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Plan {
    Ignore,
    AddFinalizer,
    RemoveFinalizer,
    /// A reset has brought the volume back, so it may need its directory again.
    Revive,
    /// Remove the directory, then the volume.
    Delete,
    /// The volume is due for deletion, but its handle may name another volume's directory.
    ForeignHandle,
}

pub(crate) fn is_provisioned_on(volume: &PersistentVolume, node: &str) -> bool {
    annotation(&volume.metadata, PROVISIONED_BY) == Some(PROVISIONER)
        && annotation(&volume.metadata, NODE_ANNOTATION) == Some(node)
}

pub(crate) fn plan(volume: &PersistentVolume, node: &str) -> Plan {
    let Some(spec) = volume.spec.as_ref().filter(|_| is_provisioned_on(volume, node)) else { return Plan::Ignore };
    let has_finalizer = volume.metadata.finalizers.iter().flatten().any(|finalizer| finalizer == FINALIZER);
    // An administrator who removes the finalizer from a deleted volume opts out of the cleanup.
    if volume.is_deleting() && !has_finalizer {
        return Plan::Ignore;
    }
    if annotation(&volume.metadata, REVIVED_ANNOTATION).is_some() {
        return Plan::Revive;
    }
    let is_retained = spec.persistent_volume_reclaim_policy.as_deref() != Some("Delete");
    // A volume without a claim is never released, so the finalizer would hold it forever.
    let is_unclaimed = spec.claim_ref.is_none();
    if is_retained || is_unclaimed {
        return if has_finalizer { Plan::RemoveFinalizer } else { Plan::Ignore };
    }
    let handle = spec.csi.as_ref().filter(|csi| csi.driver == PROVISIONER).map(|csi| &csi.volume_handle);
    match volume.status.as_ref().and_then(|status| status.phase.as_deref()) {
        Some("Released") if handle == volume.metadata.name.as_ref() => Plan::Delete,
        Some("Released") => Plan::ForeignHandle,
        Some("Bound") if !has_finalizer => Plan::AddFinalizer,
        _ => Plan::Ignore,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::from_json;

    /// The plan for a released volume after the given changes.
    fn plan_with(changes: &[(&str, Value)]) -> Plan {
        let mut volume = json!({
            "metadata": {
                "name": "pvc-1",
                "annotations": {PROVISIONED_BY: PROVISIONER, NODE_ANNOTATION: "node-1"},
                "finalizers": [FINALIZER],
                "deletionTimestamp": null,
            },
            "spec": {
                "claimRef": {"name": "data", "uid": "1"},
                "csi": {"driver": PROVISIONER, "volumeHandle": "pvc-1"},
                "persistentVolumeReclaimPolicy": "Delete",
            },
            "status": {"phase": "Released"},
        });
        for (pointer, value) in changes {
            *volume.pointer_mut(pointer).unwrap() = value.clone();
        }
        plan(&from_json(&volume), "node-1")
    }

    fn deleting() -> (&'static str, Value) {
        ("/metadata/deletionTimestamp", json!("2026-01-01T00:00:00Z"))
    }

    fn no_finalizer() -> (&'static str, Value) {
        ("/metadata/finalizers", json!(["kubernetes.io/pv-protection"]))
    }

    #[test]
    fn a_released_volume_is_deleted_even_after_an_interrupted_attempt() {
        assert_eq!(plan_with(&[]), Plan::Delete);
        assert_eq!(plan_with(&[no_finalizer()]), Plan::Delete);
        assert_eq!(plan_with(&[deleting()]), Plan::Delete);
    }

    #[test]
    fn data_is_preserved_in_all_other_cases() {
        for phase in ["Pending", "Available", "Bound", "Failed"] {
            assert_eq!(plan_with(&[("/status/phase", json!(phase)), deleting()]), Plan::Ignore, "{phase}");
        }
        for annotations in
            [json!({PROVISIONED_BY: PROVISIONER, NODE_ANNOTATION: "node-2"}), json!({NODE_ANNOTATION: "node-1"})]
        {
            assert_eq!(plan_with(&[("/metadata/annotations", annotations)]), Plan::Ignore);
        }
        assert_eq!(plan_with(&[deleting(), no_finalizer()]), Plan::Ignore);
        assert_eq!(plan_with(&[("/spec/csi/volumeHandle", json!("pvc-2"))]), Plan::ForeignHandle);
        assert_eq!(plan_with(&[("/spec/csi/driver", json!("example.com"))]), Plan::ForeignHandle);
    }

    #[test]
    fn the_finalizer_follows_the_reclaim_policy() {
        let retain = ("/spec/persistentVolumeReclaimPolicy", json!("Retain"));
        assert_eq!(plan_with(std::slice::from_ref(&retain)), Plan::RemoveFinalizer);
        assert_eq!(plan_with(&[retain, no_finalizer()]), Plan::Ignore);
        assert_eq!(plan_with(&[("/spec/claimRef", Value::Null), deleting()]), Plan::RemoveFinalizer);
        assert_eq!(plan_with(&[("/status/phase", json!("Bound")), no_finalizer()]), Plan::AddFinalizer);
    }
}
