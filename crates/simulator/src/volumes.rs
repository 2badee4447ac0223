//! Provisions, expands and deletes PersistentVolumes that hold no data.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::StorageClass;
use serde_json::{Value, json};
use trireme_client::storage::annotation;
use trireme_client::{
    Action, Controller, DeleteParams, Error, Informer, Object as _, ObjectKey, Patch, PatchParams, ReconcileError,
    Reconciler, Store, Tasks,
};
use trireme_machinery::resources;

use crate::{Kubelet, WORKERS, nodes};

const PROVISIONER: &str = "trireme.dev/simulated";
/// The annotation with which the volume controller requests a volume for a claim.
const REQUESTED_FROM: &str = "volume.kubernetes.io/storage-provisioner";
const PROVISIONED_BY: &str = "pv.kubernetes.io/provisioned-by";

pub(crate) fn default_class() -> Value {
    json!({
        "apiVersion": "storage.k8s.io/v1",
        "kind": "StorageClass",
        "metadata": {"name": "standard", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
        "provisioner": PROVISIONER,
        "allowVolumeExpansion": true,
    })
}

pub(crate) fn start(kubelet: &Kubelet, tasks: &Tasks) {
    let claims = Informer::<PersistentVolumeClaim>::builder(&kubelet.client).start(tasks);
    let volumes = Informer::<PersistentVolume>::builder(&kubelet.client).start(tasks);
    let controller = Controller::new("simulated-claim").watch(&claims, |claim| vec![claim.key()]);
    let reconciler = Claims { kubelet: kubelet.clone(), claims: claims.store() };
    tasks.spawn("claims", controller.run(WORKERS, Arc::new(reconciler)));
    let controller = Controller::new("simulated-volume").watch(&volumes, |volume| vec![volume.key()]);
    let reconciler = Volumes { kubelet: kubelet.clone(), volumes: volumes.store() };
    tasks.spawn("volumes", controller.run(WORKERS, Arc::new(reconciler)));
}

fn is_own(kubelet: &Kubelet, provisioner: &str) -> bool {
    provisioner == PROVISIONER || kubelet.settings.provisions_all_classes
}

struct Claims {
    kubelet: Kubelet,
    claims: Store<PersistentVolumeClaim>,
}

#[async_trait::async_trait]
impl Reconciler for Claims {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        let claim = self.claims.get(key).filter(|claim| claim.metadata.deletion_timestamp.is_none());
        let Some(claim) = claim else { return Ok(Action::Done) };
        if annotation(&claim.metadata, REQUESTED_FROM).is_some_and(|provisioner| is_own(&self.kubelet, provisioner)) {
            let claim = json!(*claim);
            match claim["spec"]["volumeName"].as_str() {
                Some(volume) => self.expand(key, &claim, volume).await?,
                None => self.provision(&claim).await?,
            }
        }
        Ok(Action::Done)
    }
}

impl Claims {
    async fn provision(&self, claim: &Value) -> Result<(), Error> {
        let metadata = &claim["metadata"];
        let spec = &claim["spec"];
        let class = spec["storageClassName"].as_str().unwrap_or_default();
        let class = self.kubelet.client.api::<StorageClass>().get(class).await?;
        let name = format!("pvc-{}", metadata["uid"].as_str().unwrap_or_default());
        let volume = json!({
            "apiVersion": "v1",
            "kind": "PersistentVolume",
            "metadata": {"name": name, "annotations": {PROVISIONED_BY: class.provisioner}},
            "spec": {
                "capacity": {"storage": spec["resources"]["requests"]["storage"]},
                "accessModes": spec["accessModes"],
                "volumeMode": spec["volumeMode"],
                "storageClassName": class.metadata.name,
                "persistentVolumeReclaimPolicy": class.reclaim_policy,
                "hostPath": {"path": format!("/simulated/{name}")},
                "claimRef": {
                    "apiVersion": "v1", "kind": "PersistentVolumeClaim",
                    "namespace": metadata["namespace"], "name": metadata["name"], "uid": metadata["uid"],
                },
            },
        });
        nodes::create_if_absent::<PersistentVolume>(&self.kubelet, volume).await
    }

    async fn expand(&self, key: &ObjectKey, claim: &Value, volume: &str) -> Result<(), Error> {
        let requested = &claim["spec"]["resources"]["requests"]["storage"];
        let current = resources::parse(&claim["status"]["capacity"]["storage"]);
        if current.is_none() || current >= resources::parse(requested) {
            return Ok(());
        }
        let client = &self.kubelet.client;
        let params = PatchParams::default();
        let grown = json!({"capacity": {"storage": requested}});
        client.api::<PersistentVolume>().patch(volume, &params, &Patch::Merge(json!({"spec": grown}))).await?;
        let patch = json!({"metadata": {"resourceVersion": claim["metadata"]["resourceVersion"]}, "status": grown});
        let claims = client.namespaced::<PersistentVolumeClaim>(&key.namespace);
        claims.patch_status(&key.name, &params, &Patch::Merge(patch)).await.map(drop)
    }
}

struct Volumes {
    kubelet: Kubelet,
    volumes: Store<PersistentVolume>,
}

#[async_trait::async_trait]
impl Reconciler for Volumes {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        let Some(volume) = self.volumes.get(key) else { return Ok(Action::Done) };
        let policy = volume.spec.as_ref().and_then(|spec| spec.persistent_volume_reclaim_policy.as_deref());
        let phase = volume.status.as_ref().and_then(|status| status.phase.as_deref());
        let provisioner = annotation(&volume.metadata, PROVISIONED_BY).filter(|name| is_own(&self.kubelet, name));
        let is_unused = policy == Some("Delete") && phase == Some("Released");
        if provisioner.is_some() && is_unused && volume.metadata.deletion_timestamp.is_none() {
            let mut params = DeleteParams::default();
            params.preconditions.get_or_insert_default().resource_version.clone_from(&volume.metadata.resource_version);
            self.kubelet.client.api::<PersistentVolume>().delete(&key.name, &params).await?;
        }
        Ok(Action::Done)
    }
}
