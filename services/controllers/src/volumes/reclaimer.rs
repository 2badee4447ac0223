//! Updates the phase of PersistentVolumes, and releases those whose claim was deleted.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use trireme_client::{
    Action, Client, Controller, Error, EventRecorder, EventType, Object, ObjectKey, PostParams, ReconcileError,
    Reconciler, Store,
};

use super::phase::{self, Step};
use super::{COMPONENT, claim_key, claim_uid, set_phase};
use crate::cluster::{Cluster, VOLUMES_BY_CLAIM};

struct Reclaimer {
    client: Client,
    events: EventRecorder,
    claims: Store<PersistentVolumeClaim>,
    volumes: Store<PersistentVolume>,
}

pub(crate) fn controller(cluster: &Cluster) -> (Controller, Arc<dyn Reconciler>) {
    let (claims, volumes) = (cluster.all_claims(), cluster.volumes());
    let cached = volumes.store();
    let controller = cluster
        .leader_controller("persistentvolume")
        .watch(&volumes, |volume| vec![volume.key()])
        .depends_on(&claims, move |change| {
            let referring = cached.by_index(VOLUMES_BY_CLAIM, &change.object().key().to_string());
            referring.iter().map(|volume| volume.key()).collect()
        });
    let reclaimer = Reclaimer {
        client: cluster.client.clone(),
        events: cluster.event_recorder(COMPONENT),
        claims: claims.store(),
        volumes: volumes.store(),
    };
    (controller, Arc::new(reclaimer))
}

#[async_trait::async_trait]
impl Reconciler for Reclaimer {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        let Some(volume) = self.volumes.get(key) else { return Ok(Action::Done) };
        let claim = self.claim_of(&volume).await?;
        let api = self.client.api();
        match phase::plan(&volume, claim.as_deref()) {
            Step::Nothing => {}
            Step::SetPhase(phase) => {
                set_phase(&api, (*volume).clone(), phase, None).await?;
            }
            Step::Fail { reason, message } => {
                set_phase(&api, (*volume).clone(), "Failed", Some(message.clone())).await?;
                self.events.event(&*volume, EventType::Warning, reason, message);
            }
            Step::Unbind => {
                api.update(&PostParams::default(), &phase::unbound(&volume)).await?;
            }
            Step::ReportModeMismatch => claim.iter().for_each(|claim| self.report_mode_mismatch(&volume, claim)),
        }
        Ok(Action::Done)
    }
}

impl Reclaimer {
    /// Releasing a volume can destroy its data, so a claim that is missing from the cache is confirmed with the API
    /// server.
    async fn claim_of(&self, volume: &PersistentVolume) -> Result<Option<Arc<PersistentVolumeClaim>>, Error> {
        let (Some(key), Some(uid)) = (claim_key(volume), claim_uid(volume)) else { return Ok(None) };
        let has_uid = |claim: &Arc<PersistentVolumeClaim>| claim.uid() == uid;
        if let Some(cached) = self.claims.get(&key).filter(has_uid) {
            return Ok(Some(cached));
        }
        let live = self.client.namespaced(&key.namespace).get_opt(&key.name).await?;
        Ok(live.map(Arc::new).filter(has_uid))
    }

    fn report_mode_mismatch(&self, volume: &PersistentVolume, claim: &PersistentVolumeClaim) {
        let volume_message = format!(
            "Cannot bind PersistentVolume to requested PersistentVolumeClaim {:?} due to incompatible volumeMode.",
            claim.key().name
        );
        let claim_message = format!(
            "Cannot bind PersistentVolume {:?} to requested PersistentVolumeClaim due to incompatible volumeMode.",
            volume.key().name
        );
        self.events.event(volume, EventType::Warning, "VolumeMismatch", volume_message);
        self.events.event(claim, EventType::Warning, "VolumeMismatch", claim_message);
    }
}
