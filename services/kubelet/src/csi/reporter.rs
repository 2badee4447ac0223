//! The actor that publishes the node's CSI drivers and the volumes that it uses.

use super::driver::Driver;
use super::node_info;
use super::staging::Staging;
use crate::api::Events;
use crate::blocking;
use crate::error::Result;
use crate::plugins::Registry;
use actix::{Actor, ActorFutureExt as _, AsyncContext as _, AtomicResponse, Context, Handler, Message, SpawnHandle};
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::storage::v1::{CSIDriver, CSINode};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use trireme_client::context::untraced;
use trireme_client::{Client, Patch, PatchParams, PostParams};
use trireme_service::actor::{self, Address, Limits};

const RETRY_DELAY: Duration = Duration::from_secs(2);
/// Restores both reports after the Node has been deleted and registered again.
const RESYNC_INTERVAL: Duration = Duration::from_secs(300);

pub(super) struct Sources {
    pub(super) client: Client,
    pub(super) node_name: String,
    pub(super) events: Arc<dyn Events>,
    pub(super) staging: Staging,
    pub(super) registry: Registry,
    /// Notified when the drivers should be reported at once.
    pub(super) refresh: Arc<Notify>,
}

pub(super) struct Reporter {
    sources: Arc<Sources>,
    next_report: Option<SpawnHandle>,
}

#[derive(Message)]
#[rtype(result = "Result<Node>")]
pub(super) struct ReportVolumes;

impl Reporter {
    pub(super) fn start(sources: Sources) -> Address<Self> {
        let sources = Arc::new(sources);
        actor::spawn("csi reporter", move || Self { sources: sources.clone(), next_report: None }, Limits::default())
    }
}

impl Actor for Reporter {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        ctx.spawn(actix::fut::wrap_future(untraced(self.sources.clone().watch_drivers())));
        ctx.notify(ReportVolumes);
    }
}

impl Handler<ReportVolumes> for Reporter {
    /// One at a time, so that an older list never overwrites a newer one.
    type Result = AtomicResponse<Self, Result<Node>>;

    fn handle(&mut self, _: ReportVolumes, _: &mut Context<Self>) -> Self::Result {
        let report = actix::fut::wrap_future(untraced(self.sources.clone().report_volumes()));
        AtomicResponse::new(Box::pin(report.map(|outcome, reporter: &mut Self, ctx| {
            let next = ctx.notify_later(ReportVolumes, if outcome.is_ok() { RESYNC_INTERVAL } else { RETRY_DELAY });
            if let Some(previous) = reporter.next_report.replace(next) {
                ctx.cancel_future(previous);
            }
            outcome
        })))
    }
}

impl Sources {
    async fn report_volumes(self: Arc<Self>) -> Result<Node> {
        let staging = self.staging.clone();
        let in_use = blocking::run(move || staging.attachable_volumes()).await?;
        let in_use = (!in_use.is_empty()).then_some(in_use);
        let nodes = self.client.api::<Node>();
        let node = nodes.get(&self.node_name).await?;
        if node.status.as_ref().and_then(|status| status.volumes_in_use.as_ref()) == in_use.as_ref() {
            return Ok(node);
        }
        let patch = Patch::Merge(json!({"status": {"volumesInUse": in_use}}));
        Ok(nodes.patch_status(&self.node_name, &PatchParams::default(), &patch).await?)
    }

    async fn watch_drivers(self: Arc<Self>) {
        let mut registry = self.registry.clone();
        while registry.initial_scan().await {
            let interval = self.refresh_limits().await;
            let outcome = self.report_drivers().await;
            // The Node is not found until the kubelet has registered it.
            if let Some(error) = outcome.as_ref().err().filter(|error| !error.is_not_found()) {
                tracing::info!(%error, "failed to update the CSINode");
            }
            tokio::select! {
                () = tokio::time::sleep(if outcome.is_ok() { interval } else { RETRY_DELAY }) => {}
                () = self.refresh.notified() => {}
                _ = registry.changed() => {}
            }
        }
    }

    /// Refreshes the volume limit of each driver whose CSIDriver has an update period. Returns when to do so again.
    async fn refresh_limits(&self) -> Duration {
        let mut interval = RESYNC_INTERVAL;
        for driver in self.registry.plugins::<Driver>() {
            let object = self.client.api::<CSIDriver>().get_opt(&driver.name).await.ok().flatten();
            if let Some(seconds) = object.and_then(|object| object.spec.node_allocatable_update_period_seconds) {
                driver.refresh_limit().await;
                interval = interval.min(Duration::from_secs(seconds.unsigned_abs()));
            }
        }
        interval
    }

    async fn report_drivers(&self) -> Result<()> {
        let (nodes, csi_nodes) = (self.client.api::<Node>(), self.client.api::<CSINode>());
        let node = nodes.get(&self.node_name).await?;
        let drivers = self.registry.plugins::<Driver>().into_iter().map(|driver| (driver.name.clone(), driver.info()));
        let drivers = std::collections::BTreeMap::from_iter(drivers);
        let plan = node_info::plan(&node, drivers.iter().map(|(name, info)| (name.as_str(), info)));
        for collision in plan.collisions {
            self.events.node(true, "CSIDriverRejected", collision);
        }
        // A provisioner that sees the driver in the CSINode expects the Node to have its topology labels.
        if let Some(patch) = plan.node_patch {
            nodes.patch(&self.node_name, &PatchParams::default(), &Patch::Merge(patch)).await?;
        }
        let mut current = csi_nodes.get_opt(&self.node_name).await?;
        // Replacing a driver's entry takes two writes.
        for _ in 0..2 {
            let Some(next) = node_info::next_csi_node(&node, current.as_ref(), &plan.drivers) else { break };
            current = Some(match current {
                Some(_) => csi_nodes.update(&PostParams::default(), &next).await?,
                None => csi_nodes.create(&PostParams::default(), &next).await?,
            });
        }
        Ok(())
    }
}
