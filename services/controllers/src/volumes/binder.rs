//! Binds PersistentVolumeClaims to volumes, or hands them to a provisioner. It runs on the leader, since claims of all
//! namespaces compete for the same volumes.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, PersistentVolumeClaimStatus};
use k8s_openapi::api::storage::v1::StorageClass;
use trireme_client::{
    Action, Api, Client, Controller, Error, EventRecorder, EventType, ListParams, Object, ObjectKey, PostParams,
    ReconcileError, Reconciler, Store, storage,
};

use super::binding::{self, Step};
use super::{COMPONENT, claim_key, set_phase};
use crate::cluster::{CLAIMS_BY_VOLUME, Cluster};
use crate::common::pods;
use crate::slim::Pod;

const PROVISIONER_ANNOTATIONS: [&str; 2] =
    ["volume.kubernetes.io/storage-provisioner", "volume.beta.kubernetes.io/storage-provisioner"];
/// Events expire, so the event of a claim that stays Pending is repeated.
const EVENT_REPEAT_INTERVAL: Duration = Duration::from_secs(300);

struct Binder {
    client: Client,
    events: EventRecorder,
    claims: Store<PersistentVolumeClaim>,
    volumes: Store<PersistentVolume>,
    classes: Store<StorageClass>,
}

pub(crate) fn controller(cluster: &Cluster) -> (Controller, Arc<dyn Reconciler>) {
    let (claims, volumes, classes) = (cluster.all_claims(), cluster.volumes(), cluster.storage_classes());
    let (claims_for_volume, claims_for_class) = (claims.store(), claims.store());
    let controller = cluster
        .leader_controller("persistentvolume-binder")
        .watch(&claims, |claim| vec![claim.key()])
        .depends_on(&volumes, move |change| affected_claims(change.object(), &claims_for_volume))
        .depends_on(&classes, move |_| {
            claims_for_class.by_index(CLAIMS_BY_VOLUME, "").iter().map(|claim| claim.key()).collect()
        });
    let binder = Binder {
        client: cluster.client.clone(),
        events: cluster.event_recorder(COMPONENT),
        claims: claims.store(),
        volumes: volumes.store(),
        classes: classes.store(),
    };
    (controller, Arc::new(binder))
}

/// The claims that reference the volume, that it references, or that could be bound to it.
fn affected_claims(volume: &PersistentVolume, claims: &Store<PersistentVolumeClaim>) -> Vec<ObjectKey> {
    let referencing = claims.by_index(CLAIMS_BY_VOLUME, &volume.key().name);
    let matching =
        claims.by_index(CLAIMS_BY_VOLUME, "").into_iter().filter(|claim| storage::is_available_for(volume, claim));
    referencing.into_iter().chain(matching).map(|claim| claim.key()).chain(claim_key(volume)).collect()
}

#[async_trait::async_trait]
impl Reconciler for Binder {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        let Some(claim) = self.claims.get(key) else { return Ok(Action::Done) };
        let volumes = self.candidates(&claim).await?;
        match binding::plan(&claim, &volumes, &self.classes.list()) {
            Step::Bind(volume) => {
                self.bind(&claim, &volume).await?;
                return Ok(Action::Done);
            }
            Step::Lost(event) => {
                if self.set_status(&claim, binding::unbound_status(&claim, "Lost")).await? {
                    event.record(&self.events, &*claim);
                }
                return Ok(Action::Done);
            }
            Step::SetClass(class) => {
                let mut claim = (*claim).clone();
                claim.spec.get_or_insert_default().storage_class_name = Some(class);
                self.api(&claim).update(&PostParams::default(), &claim).await?;
            }
            Step::Provision(provisioner) => self.provision(&claim, &provisioner).await?,
            Step::AwaitConsumer => self.report_consumers(&claim).await?,
            Step::Pending(event) => {
                event.iter().for_each(|event| event.record(&self.events, &*claim));
                self.set_status(&claim, binding::unbound_status(&claim, "Pending")).await?;
            }
        }
        Ok(Action::RequeueAfter(EVENT_REPEAT_INTERVAL))
    }
}

impl Binder {
    fn api(&self, claim: &PersistentVolumeClaim) -> Api<PersistentVolumeClaim> {
        self.client.namespaced(&claim.key().namespace)
    }

    async fn candidates(&self, claim: &PersistentVolumeClaim) -> Result<Vec<Arc<PersistentVolume>>, Error> {
        let Some(name) = storage::volume_name(claim) else { return Ok(self.volumes.list()) };
        let volume = match self.volumes.find("", name) {
            Some(volume) => Some(volume),
            // A stale cache must not make a claim Lost.
            None => self.client.api().get_opt(name).await?.map(Arc::new),
        };
        Ok(volume.into_iter().collect())
    }

    async fn bind(&self, claim: &PersistentVolumeClaim, volume: &PersistentVolume) -> Result<(), Error> {
        let (volumes, params) = (self.client.api(), PostParams::default());
        let volume = match storage::with_claim_ref(volume, claim) {
            Some(bound) => volumes.update(&params, &bound).await?,
            None => volume.clone(),
        };
        let volume = set_phase(&volumes, volume, "Bound", None).await?;
        let claim = match binding::with_volume_name(claim, &volume.key().name) {
            Some(bound) => self.api(claim).update(&params, &bound).await?,
            None => claim.clone(),
        };
        self.set_status(&claim, binding::bound_status(&claim, &volume)).await.map(drop)
    }

    /// Returns whether the status changed.
    async fn set_status(
        &self,
        claim: &PersistentVolumeClaim,
        status: PersistentVolumeClaimStatus,
    ) -> Result<bool, Error> {
        if claim.status.as_ref() == Some(&status) {
            return Ok(false);
        }
        let updated = PersistentVolumeClaim { status: Some(status), ..claim.clone() };
        self.api(claim).update_status(&PostParams::default(), &updated).await?;
        Ok(true)
    }

    async fn provision(&self, claim: &PersistentVolumeClaim, provisioner: &str) -> Result<(), Error> {
        if storage::annotation(&claim.metadata, PROVISIONER_ANNOTATIONS[0]) != Some(provisioner) {
            let mut annotated = claim.clone();
            PROVISIONER_ANNOTATIONS.iter().for_each(|key| storage::annotate(&mut annotated.metadata, key, provisioner));
            self.api(claim).update(&PostParams::default(), &annotated).await?;
        }
        let message = format!(
            "Waiting for a volume to be created either by the external provisioner '{provisioner}' or manually by the \
             system administrator. If volume creation is delayed, please verify that the provisioner is running and \
             correctly registered."
        );
        self.events.event(claim, EventType::Normal, "ExternalProvisioning", message);
        Ok(())
    }

    /// Records an event that names the Pods that the claim waits for. They are listed from the API server, since the
    /// leader caches only the Pods of its own shards.
    async fn report_consumers(&self, claim: &PersistentVolumeClaim) -> Result<(), Error> {
        let key = claim.key();
        let unscheduled = ListParams::default().fields("spec.nodeName=");
        let pod_list = self.client.namespaced::<Pod>(&key.namespace).list(&unscheduled).await?;
        let is_waiting =
            |pod: &&Pod| !pods::is_finished(pod) && pods::claims(pod).any(|claim_ref| claim_ref.key == key);
        let names: Vec<String> = pod_list.items.iter().filter(is_waiting).map(|pod| pod.key().name).collect();
        let (reason, message) = match names.as_slice() {
            [] => ("WaitForFirstConsumer", "waiting for first consumer to be created before binding".to_owned()),
            [name] => ("WaitForPodScheduled", format!("waiting for pod {name} to be scheduled")),
            _ => ("WaitForPodScheduled", format!("waiting for pods {} to be scheduled", names.join(","))),
        };
        self.events.event(claim, EventType::Normal, reason, message);
        Ok(())
    }
}
