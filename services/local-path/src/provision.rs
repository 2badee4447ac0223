//! The controller that creates a directory and a volume for each claim that is scheduled to this node.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::StorageClass;
use trireme_client::{
    Action, ApiResource, Client, Controller, EventRecorder, EventType, Informer, Object as _, ObjectKey, PostParams,
    ReconcileError, Reconciler,
};
use trireme_service::actor::Address;

use crate::directories::{Directories, Operation};
use crate::plan::claim::{self, HOSTNAME, Plan};

const WORKERS: usize = 4;
/// Events expire, so a rejection is reported again for as long as the claim is pending.
const REPORT_INTERVAL: Duration = Duration::from_secs(15 * 60);

pub(crate) struct Provisioner {
    pub(crate) node: String,
    /// The names by which a StorageClass selects it.
    pub(crate) names: Vec<String>,
    pub(crate) client: Client,
    pub(crate) claims: Informer<PersistentVolumeClaim>,
    pub(crate) volumes: Informer<PersistentVolume>,
    pub(crate) classes: Informer<StorageClass>,
    pub(crate) directories: Address<Directories>,
    pub(crate) events: EventRecorder,
}

impl Provisioner {
    pub(crate) async fn synced(&self) {
        tokio::join!(self.claims.synced(), self.volumes.synced(), self.classes.synced());
    }

    pub(crate) async fn run(self: Arc<Self>) {
        let claims = self.claims.store();
        let names = self.names.clone();
        let pending_key = move |claim: &PersistentVolumeClaim| claim::is_pending(claim, &names).then(|| claim.key());
        let changed_key = pending_key.clone();
        Controller::new("local-path-claim")
            .watch(&self.claims, move |claim| changed_key(claim).into_iter().collect())
            .depends_on(&self.classes, move |_| claims.list().iter().filter_map(|claim| pending_key(claim)).collect())
            .reads(&self.volumes)
            .run(WORKERS, self)
            .await;
    }

    async fn provision(&self, claim: &PersistentVolumeClaim, class: &StorageClass) -> anyhow::Result<()> {
        let message = format!("External provisioner is provisioning volume for claim \"{}\"", claim.key());
        self.events.event(claim, EventType::Normal, "Provisioning", message);
        let name = claim::volume_name(claim);
        let volume = claim::build_volume(claim, class, &self.node, &self.hostname().await?);
        Operation::Create(name.clone()).run(&self.directories).await?;
        match self.client.api().create(&PostParams::default(), &volume).await {
            Err(error) if !error.is_already_exists() => return Err(error).context("failed to create the volume"),
            _ => {}
        }
        tracing::info!(claim = %claim.key(), volume = name, "provisioned volume");
        let message = format!("Successfully provisioned volume {name}");
        self.events.event(claim, EventType::Normal, "ProvisioningSucceeded", message);
        metrics::counter!("controller_persistentvolumeclaim_provision_total", "class" => class.key().name).increment(1);
        Ok(())
    }

    async fn hostname(&self) -> anyhow::Result<String> {
        let nodes = self.client.metadata(&ApiResource::of::<Node>(), "");
        let node = nodes.get(&self.node).await.context("failed to get target node")?;
        let hostname = node.metadata.labels.and_then(|mut labels| labels.remove(HOSTNAME));
        hostname.with_context(|| format!("node {} has no {HOSTNAME} label", self.node))
    }

    fn report_failure(&self, claim: &PersistentVolumeClaim, reason: &str) {
        let class = claim::class_name(claim).to_owned();
        let message = format!("failed to provision volume with StorageClass {class:?}: {reason}");
        self.events.event(claim, EventType::Warning, "ProvisioningFailed", message);
        metrics::counter!("controller_persistentvolumeclaim_provision_failed_total", "class" => class).increment(1);
    }
}

#[async_trait::async_trait]
impl Reconciler for Provisioner {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Action, ReconcileError> {
        let Some(claim) = self.claims.store().get(key) else { return Ok(Action::Done) };
        // The PV controller reports a missing class, and its creation requeues the claim.
        let Some(class) = self.classes.store().find("", claim::class_name(&claim)) else { return Ok(Action::Done) };
        if self.volumes.store().find("", &claim::volume_name(&claim)).is_some() {
            return Ok(Action::Done);
        }
        match claim::plan(&claim, &class, &self.node, &self.names) {
            Plan::Ignore => {}
            Plan::Reject(reason) => {
                self.report_failure(&claim, &reason);
                return Ok(Action::RequeueAfter(REPORT_INTERVAL));
            }
            Plan::Provision => {
                if let Err(error) = self.provision(&claim, &class).await {
                    let reason = format!("{error:#}");
                    self.report_failure(&claim, &reason);
                    return Err(ReconcileError::Other(reason));
                }
            }
        }
        Ok(Action::Done)
    }
}
