//! The actor that collects garbage, periodically and when the eviction manager needs disk space.

use super::images::{self, History, Inventory, Removal};
use super::pods;
use crate::blocking;
use crate::containers::gc;
use crate::desired::Desired;
use crate::error::{Error, Result};
use crate::host::Host;
use crate::manager::{ListPods, Manager};
use crate::model::view;
use crate::stats::model::Filesystem;
use actix::{
    Actor, ActorFutureExt as _, AsyncContext as _, AtomicResponse, Context, Handler, Message, ResponseActFuture,
    WrapFuture as _,
};
use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};
use trireme_service::actor::{self, Address, Limits};

const IMAGE_GC_INTERVAL: Duration = Duration::from_secs(300);
const LOG_GC_INTERVAL: Duration = Duration::from_secs(60);

/// A handle to the garbage collector, which runs until the last handle is dropped.
#[derive(Clone)]
pub(crate) struct GarbageCollector {
    address: Address<Collector>,
}

impl GarbageCollector {
    pub(crate) fn start(host: Arc<Host>, manager: Address<Manager>) -> Self {
        let create = move || Collector { host: host.clone(), manager: manager.clone(), history: History::default() };
        Self { address: actor::spawn("garbage collector", create, Limits::default()) }
    }

    /// Removes the containers and logs of all finished Pods, and then all unused images.
    pub(crate) async fn reclaim(&self) -> Result<()> {
        self.address.send(Reclaim).await.map_err(Error::unavailable("garbage collector"))
    }
}

#[derive(Message)]
#[rtype(result = "()")]
struct Reclaim;

struct Collector {
    host: Arc<Host>,
    manager: Address<Manager>,
    history: History,
}

/// How many unused images to remove.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ImageGcMode {
    ToLowThreshold,
    All,
}

impl Actor for Collector {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        // `wait` holds back messages and timers, so collections never overlap.
        ctx.wait(self.collect_images(ImageGcMode::ToLowThreshold));
        ctx.run_interval(IMAGE_GC_INTERVAL, |collector, ctx| {
            ctx.wait(collector.collect_images(ImageGcMode::ToLowThreshold))
        });
        ctx.run_interval(LOG_GC_INTERVAL, |collector, ctx| {
            let removal = remove_orphaned_logs(collector.host.clone(), collector.manager.clone());
            ctx.wait(removal.into_actor(collector).map(|outcome, _, _| log_failure("logs", outcome)));
        });
    }
}

impl Handler<Reclaim> for Collector {
    type Result = AtomicResponse<Self, ()>;

    fn handle(&mut self, _: Reclaim, _: &mut Context<Self>) -> Self::Result {
        let removal = remove_finished_pods(self.host.clone(), self.manager.clone()).into_actor(self);
        AtomicResponse::new(Box::pin(removal.then(|outcome, collector, _| {
            log_failure("containers", outcome);
            collector.collect_images(ImageGcMode::All)
        })))
    }
}

impl Collector {
    fn collect_images(&self, mode: ImageGcMode) -> ResponseActFuture<Self, ()> {
        let host = self.host.clone();
        let observed = async move { Ok((inventory(&host).await?, host.stats.node().await?.image_fs)) };
        Box::pin(observed.into_actor(self).then(move |observed: Result<_>, collector, _| {
            let plan = observed.map(|(inventory, fs)| collector.plan(&inventory, fs, mode));
            let host = collector.host.clone();
            async move {
                match plan {
                    Ok(plan) => remove_images(&host, plan).await,
                    Err(error) => log_failure("images", Err(error)),
                }
            }
            .into_actor(collector)
        }))
    }

    fn plan(&mut self, inventory: &Inventory, fs: Option<Filesystem>, mode: ImageGcMode) -> ImagePlan {
        let policy = &self.host.config.image_gc;
        let fs = fs.unwrap_or_default();
        let required = if mode == ImageGcMode::All { 0 } else { images::bytes_to_free(&fs, policy) };
        let bytes_to_free = if mode == ImageGcMode::All { u64::MAX } else { required };
        ImagePlan { removals: self.history.plan(inventory, policy, bytes_to_free, Instant::now()), fs, required }
    }
}

struct ImagePlan {
    removals: Vec<Removal>,
    fs: Filesystem,
    /// Freeing fewer bytes is reported as a failure.
    required: u64,
}

async fn inventory(host: &Host) -> Result<Inventory> {
    let cri = &host.cri;
    let images = cri.list_images().await?;
    let mut in_use = HashSet::new();
    for container in cri.list_containers(None).await? {
        let mounts = cri.container_status(&container.id).await?.unwrap_or_default().mounts;
        let volumes = mounts.into_iter().filter_map(|mount| mount.image);
        in_use.extend(container.image.into_iter().chain(volumes).map(|spec| spec.image));
        in_use.extend([container.image_ref, container.image_id]);
    }
    // Older runtimes do not pin the sandbox image, and no container refers to it.
    for name in cri.sandbox_image().await?.iter().chain(&host.config.sandbox_image) {
        in_use.extend(cri.image_status(name).await?.map(|image| image.id));
    }
    Ok(Inventory { images, in_use })
}

async fn remove_images(host: &Host, ImagePlan { removals, fs, required }: ImagePlan) {
    let mut freed = 0;
    for Removal { id, size, reason } in removals {
        if let Err(error) = host.cri.remove_image(&id).await {
            host.api.events.node(true, "ImageGCFailed", format!("failed to remove image {id}: {error}"));
            continue;
        }
        tracing::info!(image = id, size, reason, "removed an unused image");
        metrics::counter!("kubelet_image_garbage_collected_total", "reason" => reason).increment(1);
        freed += size;
    }
    if freed < required {
        host.api.events.node(true, "FreeDiskSpaceFailed", images::shortfall_message(&fs, freed));
    }
}

async fn remove_finished_pods(host: Arc<Host>, manager: Address<Manager>) -> Result<()> {
    for pod in pods::finished(list_pods(&manager).await?.unwrap_or_default()) {
        let state = host.cri.pod_state(view::uid(&pod)).await?;
        if !state.is_empty() && state.alive().next().is_none() {
            gc::remove_pod(&host, &pod, &state).await?;
        }
    }
    Ok(())
}

async fn remove_orphaned_logs(host: Arc<Host>, manager: Address<Manager>) -> Result<()> {
    // Listed before the Pods, so that the directory of a Pod that arrives meanwhile is not among them.
    let root = host.config.pod_log_dir.clone();
    let directories = blocking::run(move || {
        let entries = std::fs::read_dir(&root).map_err(|error| Error::io("list", &root, error))?;
        Ok(entries.flatten().filter_map(|entry| entry.file_name().into_string().ok()).collect())
    })
    .await?;
    let Some(pods) = list_pods(&manager).await? else { return Ok(()) };
    for directory in pods::orphaned_logs(directories, &pods) {
        gc::remove_logs(&host, host.config.pod_log_dir.join(directory)).await?;
    }
    Ok(())
}

async fn list_pods(manager: &Address<Manager>) -> Result<Option<Vec<Desired>>> {
    manager.send(ListPods).await.map_err(Error::unavailable("pod manager"))
}

fn log_failure(kind: &str, outcome: Result<()>) {
    if let Err(error) = outcome {
        tracing::warn!(%error, kind, "garbage collection failed");
    }
}
