//! Protects VolumeAttributesClasses that a claim or a volume refers to.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::VolumeAttributesClass;
use trireme_client::{Action, Change, Client, Controller, Object, ObjectKey, ReconcileError, Reconciler, Store};

use super::{needs_update, plan, write};
use crate::cluster::Cluster;

const NAME: &str = "volumeattributesclass-protection";
const FINALIZER: &str = "kubernetes.io/vac-protection";

struct Classes {
    client: Client,
    classes: Store<VolumeAttributesClass>,
    claims: Store<PersistentVolumeClaim>,
    volumes: Store<PersistentVolume>,
}

/// Builds the controller and its reconciler.
pub(crate) fn controller(cluster: &Cluster) -> (Controller, Arc<dyn Reconciler>) {
    let (classes, claims, volumes) = (cluster.volume_classes(), cluster.all_claims(), cluster.volumes());
    let controller = cluster
        .leader_controller(NAME)
        .watch(&classes, |class| if needs_update(class, FINALIZER) { vec![class.key()] } else { Vec::new() })
        .watch_changes(&claims, |change| released_classes(change, claim_classes))
        .watch_changes(&volumes, |change| released_classes(change, volume_classes));
    let reconciler = Classes {
        client: cluster.client.clone(),
        classes: classes.store(),
        claims: claims.store(),
        volumes: volumes.store(),
    };
    (controller, Arc::new(reconciler))
}

/// A claim's classes: the requested one, the current one, and the target of a modification.
fn claim_classes(claim: &PersistentVolumeClaim) -> Vec<&str> {
    let status = claim.status.as_ref();
    let requested = claim.spec.as_ref().and_then(|s| s.volume_attributes_class_name.as_deref());
    let current = status.and_then(|s| s.current_volume_attributes_class_name.as_deref());
    let target = status.and_then(|s| s.modify_volume_status.as_ref()?.target_volume_attributes_class_name.as_deref());
    [requested, current, target].into_iter().flatten().filter(|name| !name.is_empty()).collect()
}

fn volume_classes(volume: &PersistentVolume) -> Vec<&str> {
    let name = volume.spec.as_ref().and_then(|s| s.volume_attributes_class_name.as_deref());
    name.into_iter().filter(|name| !name.is_empty()).collect()
}

/// The classes that a change no longer refers to.
fn released_classes<K>(change: &Change<K>, names: impl Fn(&K) -> Vec<&str>) -> Vec<ObjectKey> {
    let (before, after) = match change {
        Change::Added(_) => return Vec::new(),
        Change::Updated { old, new } => (names(old), names(new)),
        Change::Deleted(old) => (names(old), Vec::new()),
    };
    before.into_iter().filter(|name| !after.contains(name)).map(ObjectKey::cluster).collect()
}

#[async_trait::async_trait]
impl Reconciler for Classes {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        let Some(class) = self.classes.get(key) else { return Ok(Action::Done) };
        let is_used = || {
            let name = key.name.as_str();
            self.volumes.list().iter().any(|volume| volume_classes(volume).contains(&name))
                || self.claims.list().iter().any(|claim| claim_classes(claim).contains(&name))
        };
        if let Some(action) = plan(&*class, FINALIZER, is_used) {
            write(&self.client.api(), &*class, FINALIZER, action).await?;
        }
        Ok(Action::Done)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn claim(spec: &Value, status: &Value) -> PersistentVolumeClaim {
        serde_json::from_value(json!({"metadata": {"name": "c"}, "spec": spec, "status": status})).unwrap()
    }

    #[test]
    fn a_claim_uses_its_desired_current_and_target_classes() {
        let modifying = claim(
            &json!({"volumeAttributesClassName": "gold"}),
            &json!({"currentVolumeAttributesClassName": "silver",
                "modifyVolumeStatus": {"status": "InProgress", "targetVolumeAttributesClassName": "bronze"}}),
        );
        assert_eq!(claim_classes(&modifying), ["gold", "silver", "bronze"]);
        assert!(claim_classes(&claim(&json!({"volumeAttributesClassName": ""}), &json!({}))).is_empty());
    }

    #[test]
    fn a_class_is_enqueued_when_it_is_no_longer_referenced() {
        let claim_with = |name: &str| Arc::new(claim(&json!({"volumeAttributesClassName": name}), &json!({})));
        let released = |change: &Change<PersistentVolumeClaim>| released_classes(change, claim_classes);
        assert_eq!(
            released(&Change::Updated { old: claim_with("gold"), new: claim_with("tin") }),
            [ObjectKey::cluster("gold")]
        );
        assert_eq!(released(&Change::Deleted(claim_with("tin"))), [ObjectKey::cluster("tin")]);
        assert!(released(&Change::Updated { old: claim_with("tin"), new: claim_with("tin") }).is_empty());
        assert!(released(&Change::Added(claim_with("tin"))).is_empty());
    }
}
