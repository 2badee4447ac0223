//! The actor that measures the node, publishes its pressure conditions and evicts Pods.

use super::monitor::{Monitor, Shortage};
use super::observe::observe;
use super::{storage_limits, victim};
use crate::config::Config;
use crate::desired::{Desired, Eviction, EvictionReason};
use crate::error::{Error, Result};
use crate::gc::GarbageCollector;
use crate::host::Host;
use crate::manager::{Evict, ListPods, Manager};
use crate::model::{qos, view};
use crate::pressure::Pressure;
use crate::stats::model::NodeStats;
use crate::stats::{Detail, StatsProvider};
use crate::thresholds::{Resource, Signal};
use actix::{Actor, ActorFutureExt as _, AsyncContext as _, Context, WrapFuture as _};
use k8s_openapi::api::core::v1::Pod;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use trireme_service::actor::{self, Address, Limits};

const MONITOR_INTERVAL: Duration = Duration::from_secs(10);
/// How long an evicted Pod may take to release its resources after its grace period, before the next one is evicted.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(30);
const CLEANUP_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The pressure used for admission and the Node's first status, before the eviction manager has started.
pub(crate) async fn initial_pressure(config: &Config, stats: &StatsProvider) -> Result<Pressure> {
    let (mut monitor, now) = (Monitor::new(config), Instant::now());
    monitor.update(&observe(&stats.node().await?), now);
    Ok(monitor.pressure(now))
}

/// Starts the eviction manager. It runs until the returned address is dropped.
pub(crate) fn start(
    host: Arc<Host>,
    manager: Address<Manager>,
    collector: GarbageCollector,
    pressure: watch::Sender<Pressure>,
) -> Address<EvictionManager> {
    let evictor = Evictor { host, manager, collector };
    let create = move || EvictionManager {
        monitor: Monitor::new(&evictor.host.config),
        evictor: evictor.clone(),
        pressure: pressure.clone(),
    };
    actor::spawn("eviction", create, Limits::default())
}

pub(crate) struct EvictionManager {
    monitor: Monitor,
    evictor: Evictor,
    pressure: watch::Sender<Pressure>,
}

impl Actor for EvictionManager {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        self.synchronize(ctx);
    }
}

impl EvictionManager {
    /// One round. It schedules the next one when it is done, so rounds never overlap.
    fn synchronize(&mut self, ctx: &mut Context<Self>) {
        let stats = self.evictor.host.stats.clone();
        let measurement = async move { stats.node().await }.into_actor(self);
        let eviction = measurement.then(|node, manager, _| {
            let shortage = node.map(|node| manager.record(&node));
            let (evictor, monitor) = (manager.evictor.clone(), manager.monitor.clone());
            async move { evictor.run(shortage?, &monitor).await }.into_actor(manager)
        });
        ctx.spawn(eviction.map(|outcome, _, ctx| {
            let has_evicted = outcome.inspect_err(|error| tracing::info!(%error, "failed to check for evictions"));
            let delay = if has_evicted.unwrap_or_default() { Duration::ZERO } else { MONITOR_INTERVAL };
            ctx.run_later(delay, Self::synchronize);
        }));
    }

    fn record(&mut self, node: &NodeStats) -> Option<Shortage> {
        let now = Instant::now();
        let shortage = self.monitor.update(&observe(node), now);
        let pressure = self.monitor.pressure(now);
        self.pressure.send_if_modified(|current| std::mem::replace(current, pressure) != pressure);
        shortage
    }
}

/// The part of a round that waits for other components.
#[derive(Clone)]
struct Evictor {
    host: Arc<Host>,
    manager: Address<Manager>,
    collector: GarbageCollector,
}

impl Evictor {
    /// Returns whether it evicted a Pod.
    async fn run(&self, shortage: Option<Shortage>, monitor: &Monitor) -> Result<bool> {
        if self.host.config.eviction.enforce_storage_limits && self.enforce_storage_limits().await? {
            return Ok(true);
        }
        match shortage {
            Some(shortage) => self.reclaim(&shortage, monitor).await,
            None => Ok(false),
        }
    }

    async fn enforce_storage_limits(&self) -> Result<bool> {
        let mut pods = self.active_pods().await?;
        pods.retain(|pod| storage_limits::has_limits(pod) && !qos::is_critical(pod));
        if pods.is_empty() {
            return Ok(false);
        }
        let snapshot = self.host.stats.snapshot(Detail::Everything).await?;
        let violations = pods.iter().filter_map(|pod| {
            let (signal, message) = storage_limits::violation(pod, snapshot.pod(view::uid(pod))?)?;
            let eviction = Eviction {
                reason: EvictionReason::StorageLimit,
                message,
                grace_seconds: Eviction::IMMEDIATE_GRACE_SECONDS,
            };
            Some(self.evict(pod, signal, eviction))
        });
        Ok(!futures::future::try_join_all(violations).await?.is_empty())
    }

    /// Collects garbage if that can help, and evicts one Pod if it is not enough.
    async fn reclaim(&self, shortage: &Shortage, monitor: &Monitor) -> Result<bool> {
        let Host { api, stats, config, .. } = &*self.host;
        let (signal, resource) = (shortage.signal, shortage.signal.resource().name());
        api.events.node(true, "EvictionThresholdMet", format!("Attempting to reclaim {resource}"));
        if can_gc_reclaim(signal, &stats.node().await?) {
            self.collector.reclaim().await?;
            if monitor.has_reclaimed_enough(&observe(&stats.node().await?)) {
                tracing::info!(resource, "reclaimed enough without evicting a Pod");
                return Ok(false);
            }
        }
        let pods = self.active_pods().await?;
        let is_disk = matches!(signal.resource(), Resource::Storage | Resource::Inodes);
        let snapshot = stats.snapshot(if is_disk { Detail::Everything } else { Detail::CpuAndMemory }).await?;
        let Some(pod) = victim::choose(&pods, signal, &snapshot) else {
            tracing::info!(resource, "an eviction threshold is met, but no Pod can be evicted");
            return Ok(false);
        };
        let usage = snapshot.pod(view::uid(pod));
        let eviction = victim::eviction(pod, shortage, usage, config.eviction.max_pod_grace_seconds);
        self.evict(pod, signal.name(), eviction).await?;
        Ok(true)
    }

    /// Empty until all sources have been read, since a ranking of only some Pods would choose the wrong one.
    async fn active_pods(&self) -> Result<Vec<Arc<Pod>>> {
        let pods = self.manager.send(ListPods).await.map_err(Error::unavailable("pod manager"))?;
        Ok(pods.into_iter().flatten().filter(Desired::is_active).map(|desired| desired.pod).collect())
    }

    /// Evicts the Pod and waits until it has released its resources, so that the next measurement shows the effect.
    async fn evict(&self, pod: &Pod, signal: &'static str, eviction: Eviction) -> Result<()> {
        let (name, uid) = (view::formatted(pod), view::uid(pod));
        tracing::warn!(pod = name, signal, reason = eviction.message, "evicting Pod");
        let timeout = CLEANUP_TIMEOUT + Duration::from_secs(eviction.grace_seconds.max(0).unsigned_abs());
        let request = Evict { uid: uid.to_owned(), eviction };
        self.manager.send(request).await.map_err(Error::unavailable("pod manager"))?;
        metrics::counter!("kubelet_evictions", "eviction_signal" => signal).increment(1);
        let removed = async {
            while !self.host.cri.pod_state(uid).await.is_ok_and(|state| state.is_empty()) {
                tokio::time::sleep(CLEANUP_POLL_INTERVAL).await;
            }
        };
        if tokio::time::timeout(timeout, removed).await.is_err() {
            tracing::warn!(pod = name, "timed out waiting for an evicted Pod to be cleaned up");
        }
        Ok(())
    }
}

/// Whether dead containers and unused images are on the filesystem that `signal` measures.
fn can_gc_reclaim(signal: Signal, node: &NodeStats) -> bool {
    match signal {
        Signal::ImageFsBytes | Signal::ImageFsInodes => true,
        Signal::NodeFsBytes | Signal::NodeFsInodes => !node.has_dedicated_image_fs,
        Signal::Memory | Signal::AllocatableMemory | Signal::Pids => false,
    }
}
