//! Creates the claims of generic ephemeral volumes. The Pod owns them, so the garbage collector deletes them with it.

use std::sync::Arc;

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use trireme_client::{
    Action, Change, Client, Controller, EventRecorder, EventType, Object, ObjectKey, PostParams, ReconcileError,
    Reconciler, Store,
};

use crate::cluster::{Cluster, PODS_BY_CLAIM};
use crate::common::{owner, pods};
use crate::slim::{Pod, Volume};

struct Ephemeral {
    client: Client,
    events: EventRecorder,
    pods: Store<Pod>,
    claims: Store<PersistentVolumeClaim>,
}

pub(crate) fn controller(cluster: &Cluster) -> (Controller, Arc<dyn Reconciler>) {
    let (pods, claims) = (cluster.pods(), cluster.claims());
    let cached = pods.store();
    let controller =
        cluster.controller("ephemeral-volume").watch(&pods, key_if_ephemeral).depends_on(&claims, move |change| {
            match change {
                Change::Deleted(claim) => {
                    let users = cached.by_index(PODS_BY_CLAIM, &claim.key().to_string());
                    users.iter().flat_map(|pod| key_if_ephemeral(pod)).collect()
                }
                _ => Vec::new(),
            }
        });
    let reconciler = Ephemeral {
        client: cluster.client.clone(),
        events: cluster.event_recorder("ephemeral_volume"),
        pods: pods.store(),
        claims: claims.store(),
    };
    (controller, Arc::new(reconciler))
}

fn key_if_ephemeral(pod: &Pod) -> Vec<ObjectKey> {
    if pods::claims(pod).any(|claim| claim.ephemeral) { vec![pod.key()] } else { Vec::new() }
}

/// The claim that a volume needs, if it is an ephemeral one.
pub(super) fn claim_for(pod: &Pod, volume: &Volume) -> Option<PersistentVolumeClaim> {
    let template = volume.ephemeral.as_ref()?.volume_claim_template.clone()?;
    let ObjectMeta { labels, annotations, .. } = template.metadata.unwrap_or_default();
    let metadata = ObjectMeta {
        name: Some(format!("{}-{}", pod.key().name, volume.name)),
        namespace: pod.metadata.namespace.clone(),
        owner_references: Some(vec![owner::reference_to(pod)]),
        labels,
        annotations,
        ..ObjectMeta::default()
    };
    Some(PersistentVolumeClaim { metadata, spec: Some(template.spec), status: None })
}

#[async_trait::async_trait]
impl Reconciler for Ephemeral {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        let Some(pod) = self.pods.get(key).filter(|pod| !pod.is_deleting()) else { return Ok(Action::Done) };
        for volume in pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten()) {
            let Some(claim) = claim_for(&pod, volume) else { continue };
            if let Err(reason) = self.ensure(&pod, &claim).await {
                let message = format!("ephemeral volume {}: {reason}", volume.name);
                self.events.event(&*pod, EventType::Warning, "FailedBinding", &message);
                return Err(ReconcileError::Other(message));
            }
        }
        Ok(Action::Done)
    }
}

impl Ephemeral {
    async fn ensure(&self, pod: &Pod, claim: &PersistentVolumeClaim) -> Result<(), String> {
        let key = claim.key();
        match self.claims.get(&key) {
            Some(existing) if owner::is_controlled_by(&existing.metadata, pod.uid()) => Ok(()),
            Some(_) => Err(format!("PVC {key} was not created for pod {} (pod is not owner)", pod.key())),
            None => {
                let created = self.client.namespaced(&key.namespace).create(&PostParams::default(), claim).await;
                created.map(drop).map_err(|error| format!("create PVC {}: {error}", key.name))
            }
        }
    }
}
