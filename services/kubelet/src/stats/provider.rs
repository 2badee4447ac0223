//! The actor that owns the state kept between measurements: CPU readings, start times, volume sizes and probe counts.

use super::collect::{self, ContainerInfo, ContainerInfoCache, Detail, Sources};
use super::disk;
use super::model::{NodeStats, Snapshot, VolumeStats};
use super::probes::ProbeMetrics;
use super::rates::CpuRates;
use crate::blocking;
use crate::error::{Error, Result};
use crate::probe::{Observation, Observer};
use actix::{
    Actor, ActorFutureExt as _, AsyncContext as _, Context, Handler, Message, ResponseActFuture, WrapFuture as _,
};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use trireme_service::actor::{self, Address, Limits};

/// How soon a new Pod's volumes are measured.
const VOLUME_POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The time between two readings, for a cgroup that has no recent one.
const FIRST_RATE_DELAY: Duration = Duration::from_millis(250);

/// A handle to the node's stats provider.
#[derive(Clone)]
pub(crate) struct StatsProvider {
    address: Address<Provider>,
    sources: Arc<Sources>,
}

impl StatsProvider {
    pub(crate) fn start(sources: Sources) -> Self {
        let sources = Arc::new(sources);
        let shared = sources.clone();
        let create = move || Provider {
            sources: shared.clone(),
            identities: ContainerInfoCache::new(),
            rates: CpuRates::default(),
            volumes: HashMap::new(),
            probes: ProbeMetrics::default(),
        };
        Self { address: actor::spawn("stats", create, Limits { mailbox: 1024, ..Limits::default() }), sources }
    }

    /// Measures the node alone, without CPU rates.
    pub(crate) async fn node(&self) -> Result<NodeStats> {
        collect::node(self.sources.clone()).await
    }

    /// Measures now. CPU rates may be missing.
    pub(crate) async fn snapshot(&self, detail: Detail) -> Result<Snapshot> {
        self.address.send(Collect(detail)).await.map_err(Error::unavailable("stats provider"))?
    }

    /// Measures now, and once more if a CPU rate needs a second reading.
    pub(crate) async fn snapshot_with_rates(&self, detail: Detail) -> Result<Snapshot> {
        let mut snapshot = self.snapshot(detail).await?;
        if snapshot.usages_mut().filter_map(|usage| usage.cpu).all(|cpu| cpu.nano_cores.is_some()) {
            return Ok(snapshot);
        }
        tokio::time::sleep(FIRST_RATE_DELAY).await;
        self.snapshot(detail).await
    }

    /// The latest measurements of all volumes. Needs nothing from the runtime.
    pub(crate) async fn volumes(&self) -> Result<Vec<VolumeStats>> {
        self.address.send(ListVolumes).await.map_err(Error::unavailable("stats provider"))
    }

    /// The body of `/metrics/probes`.
    pub(crate) async fn probe_metrics(&self) -> Result<String> {
        self.address.send(RenderProbes).await.map_err(Error::unavailable("stats provider"))
    }

    /// Counts probe results. Under overload a result goes uncounted rather than delaying its probe.
    pub(crate) fn probe_observer(&self) -> Observer {
        let address = self.address.clone();
        Arc::new(move |observation| {
            let _ = address.try_send(CountProbe(observation));
        })
    }

    /// Drops the probe series of a Pod that has stopped.
    pub(crate) fn forget_probes(&self, uid: &str) {
        let _ = self.address.try_send(ForgetProbes(uid.to_owned()));
    }
}

impl std::fmt::Debug for StatsProvider {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("StatsProvider").field("address", &self.address).finish_non_exhaustive()
    }
}

#[derive(Message)]
#[rtype(result = "Result<Snapshot>")]
struct Collect(Detail);

#[derive(Message)]
#[rtype(result = "Vec<VolumeStats>")]
struct ListVolumes;

#[derive(Message)]
#[rtype(result = "()")]
struct CountProbe(Observation);

#[derive(Message)]
#[rtype(result = "()")]
struct ForgetProbes(String);

#[derive(Message)]
#[rtype(result = "String")]
struct RenderProbes;

/// The volumes of each Pod, by its UID.
type VolumeSizes = HashMap<String, VolumeMeasurement>;

#[derive(Clone)]
struct VolumeMeasurement {
    at: Instant,
    /// How many volumes were mounted, including those that have no stats.
    mounted: usize,
    stats: Vec<VolumeStats>,
}

struct Provider {
    sources: Arc<Sources>,
    identities: ContainerInfoCache,
    rates: CpuRates,
    volumes: VolumeSizes,
    probes: ProbeMetrics,
}

impl Actor for Provider {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        self.measure_volumes(ctx);
    }
}

impl Provider {
    fn measure_volumes(&mut self, ctx: &mut Context<Self>) {
        let measurement = volume_sizes(self.sources.clone(), self.volumes.clone());
        ctx.spawn(measurement.into_actor(self).map(|measurement, provider, ctx| {
            match measurement {
                Ok(volumes) => provider.volumes = volumes,
                Err(error) => tracing::info!(%error, "failed to measure volumes"),
            }
            ctx.run_later(VOLUME_POLL_INTERVAL, Self::measure_volumes);
        }));
    }

    fn enrich(&mut self, mut snapshot: Snapshot, detail: Detail) -> Snapshot {
        self.rates.apply(&mut snapshot);
        self.identities.clear();
        for pod in &mut snapshot.pods {
            for container in &pod.containers {
                let identity = ContainerInfo { image: container.image.clone(), start_time: container.start_time };
                self.identities.insert(container.id.clone(), identity);
            }
            if let Some(measurement) = self.volumes.get(&pod.uid).filter(|_| detail == Detail::Everything) {
                pod.volumes.clone_from(&measurement.stats);
            }
        }
        snapshot
    }
}

async fn volume_sizes(sources: Arc<Sources>, mut previous: VolumeSizes) -> Result<VolumeSizes> {
    let mounted = sources.volumes.mounted().await?;
    blocking::run(move || {
        let mut sizes = VolumeSizes::new();
        for (uid, volumes) in mounted {
            let recent = previous
                .remove(&uid)
                .filter(|old| old.at.elapsed() < sources.volume_period && old.mounted == volumes.len());
            let measurement = recent.unwrap_or_else(|| VolumeMeasurement {
                at: Instant::now(),
                mounted: volumes.len(),
                stats: volumes.iter().filter_map(|(name, volume)| disk::volume(name, volume)).collect(),
            });
            sizes.insert(uid, measurement);
        }
        Ok(sizes)
    })
    .await
}

impl Handler<Collect> for Provider {
    type Result = ResponseActFuture<Self, Result<Snapshot>>;

    fn handle(&mut self, Collect(detail): Collect, _: &mut Context<Self>) -> Self::Result {
        let snapshot = collect::snapshot(self.sources.clone(), detail, self.identities.clone());
        Box::pin(snapshot.into_actor(self).map(move |snapshot, provider, _| Ok(provider.enrich(snapshot?, detail))))
    }
}

impl Handler<ListVolumes> for Provider {
    type Result = Vec<VolumeStats>;

    fn handle(&mut self, _: ListVolumes, _: &mut Context<Self>) -> Self::Result {
        self.volumes.values().flat_map(|measurement| measurement.stats.clone()).collect()
    }
}

impl Handler<CountProbe> for Provider {
    type Result = ();

    fn handle(&mut self, CountProbe(observation): CountProbe, _: &mut Context<Self>) {
        self.probes.record(&observation);
    }
}

impl Handler<ForgetProbes> for Provider {
    type Result = ();

    fn handle(&mut self, ForgetProbes(uid): ForgetProbes, _: &mut Context<Self>) {
        self.probes.forget(&uid);
    }
}

impl Handler<RenderProbes> for Provider {
    type Result = String;

    fn handle(&mut self, _: RenderProbes, _: &mut Context<Self>) -> String {
        self.probes.render()
    }
}
