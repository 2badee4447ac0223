//! The controller that removes the directory of a released volume, and then the volume.

use std::sync::Arc;

use k8s_openapi::api::core::v1::PersistentVolume;
use serde_json::json;
use trireme_client::{
    Action, Api, Controller, DeleteParams, Error, EventRecorder, EventType, Informer, Object as _, ObjectKey, Patch,
    PatchParams, Preconditions, ReconcileError, Reconciler,
};
use trireme_service::actor::Address;
use trireme_testing::REVIVED_ANNOTATION;

use crate::directories::{Directories, Operation};
use crate::plan::FINALIZER;
use crate::plan::volume::{Plan, is_provisioned_on, plan};

const WORKERS: usize = 4;

pub(crate) struct Reclaimer {
    pub(crate) node: String,
    pub(crate) api: Api<PersistentVolume>,
    pub(crate) volumes: Informer<PersistentVolume>,
    pub(crate) directories: Address<Directories>,
    pub(crate) events: EventRecorder,
}

impl Reclaimer {
    pub(crate) async fn run(self: Arc<Self>) {
        let node = self.node.clone();
        Controller::new("local-path-volume")
            .watch(&self.volumes, move |volume| {
                is_provisioned_on(volume, &node).then(|| volume.key()).into_iter().collect()
            })
            .run(WORKERS, self)
            .await;
    }

    async fn delete(&self, volume: &PersistentVolume) -> Result<(), ReconcileError> {
        let name = volume.key().name;
        if let Err(error) = Operation::Remove(name.clone()).run(&self.directories).await {
            self.report_failure(volume, &format!("failed to remove the volume's directory: {error}"));
            return Err(ReconcileError::other(error));
        }
        // A reset may have bound it again meanwhile.
        let resource_version = volume.metadata.resource_version.clone();
        let preconditions = Some(Preconditions { uid: None, resource_version });
        let unchanged = DeleteParams { preconditions, ..DeleteParams::default() };
        let deleted = self.api.delete(&name, &unchanged).await?;
        if let Some(deleted) = deleted.filter(PersistentVolume::is_deleting) {
            self.set_finalizer(&deleted, false).await?;
        }
        tracing::info!(volume = name, "deleted volume");
        metrics::counter!("controller_persistentvolume_delete_total", "class" => class_name(volume)).increment(1);
        Ok(())
    }

    async fn revive(&self, name: &str) -> Result<(), ReconcileError> {
        Operation::CreateIfMissing(name.to_owned()).run(&self.directories).await.map_err(ReconcileError::other)?;
        let patch = Patch::Merge(json!({"metadata": {"annotations": {REVIVED_ANNOTATION: null}}}));
        self.api.patch(name, &PatchParams::default(), &patch).await?;
        Ok(())
    }

    async fn set_finalizer(&self, volume: &PersistentVolume, present: bool) -> Result<(), Error> {
        let directive = if present { "finalizers" } else { "$deleteFromPrimitiveList/finalizers" };
        let patch = Patch::Strategic(json!({"metadata": {"uid": volume.uid(), directive: [FINALIZER]}}));
        match self.api.patch(&volume.key().name, &PatchParams::default(), &patch).await {
            Err(error) if !error.is_not_found() => Err(error),
            _ => Ok(()),
        }
    }

    fn report_failure(&self, volume: &PersistentVolume, message: &str) {
        self.events.event(volume, EventType::Warning, "VolumeFailedDelete", message);
        metrics::counter!("controller_persistentvolume_delete_failed_total", "class" => class_name(volume))
            .increment(1);
    }
}

#[async_trait::async_trait]
impl Reconciler for Reclaimer {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        if self.volumes.store().get(key).is_none_or(|cached| plan(&cached, &self.node) == Plan::Ignore) {
            return Ok(Action::Done);
        }
        // The cache may have missed a change to Retain or a new binding, and removing data cannot be undone.
        let Some(volume) = self.api.get_opt(&key.name).await? else { return Ok(Action::Done) };
        match plan(&volume, &self.node) {
            Plan::Ignore => {}
            Plan::AddFinalizer => self.set_finalizer(&volume, true).await?,
            Plan::RemoveFinalizer => self.set_finalizer(&volume, false).await?,
            Plan::Revive => self.revive(&key.name).await?,
            Plan::Delete => self.delete(&volume).await?,
            Plan::ForeignHandle => {
                self.report_failure(&volume, "refusing to remove data: spec.csi.volumeHandle is not the volume's name");
            }
        }
        Ok(Action::Done)
    }
}

fn class_name(volume: &PersistentVolume) -> String {
    volume.spec.as_ref().and_then(|spec| spec.storage_class_name.clone()).unwrap_or_default()
}
