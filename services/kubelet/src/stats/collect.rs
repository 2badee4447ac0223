//! Takes a snapshot: the runtime lists the running containers, and cgroups, `/proc` and the disk supply the numbers.

use super::model::{ContainerStats, Filesystem, NodeStats, Pids, PodStats, Snapshot};
use super::{disk, procfs};
use crate::blocking;
use crate::cgroup::{Cpu, Memory, Reader, Usage};
use crate::cri::{Cri, names};
use crate::error::Result;
use crate::volumes::VolumeManager;
use futures::future::try_join_all;
use k8s_openapi::jiff::Timestamp;
use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use trireme_proto::runtime::v1 as pb;

/// A runtime that hangs must not keep the eviction manager from seeing the node's memory.
const IMAGE_FS_TIMEOUT: Duration = Duration::from_secs(10);

/// Where measurements come from.
pub(crate) struct Sources {
    pub(crate) node_name: String,
    pub(crate) root_dir: PathBuf,
    pub(crate) pod_log_dir: PathBuf,
    pub(crate) memory_capacity: u64,
    /// Measuring a volume walks all its files, so it is done in the background, this often.
    pub(crate) volume_period: Duration,
    pub(crate) cri: Cri,
    pub(crate) runtime_endpoint: String,
    pub(crate) cgroups: Reader,
    pub(crate) volumes: VolumeManager,
}

/// How much to measure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Detail {
    CpuAndMemory,
    Everything,
}

/// The image and start time of each container, by container ID. They are fetched from the runtime only once.
pub(super) type ContainerInfoCache = HashMap<String, ContainerInfo>;

#[derive(Debug, Clone)]
pub(super) struct ContainerInfo {
    pub(super) image: String,
    pub(super) start_time: Timestamp,
}

struct RunningPod {
    sandbox: pb::PodSandbox,
    containers: Vec<ContainerStats>,
}

/// Measures everything but volumes and CPU rates, which need earlier measurements.
pub(super) async fn snapshot(sources: Arc<Sources>, detail: Detail, cached: ContainerInfoCache) -> Result<Snapshot> {
    let pods = running_pods(&sources.cri, &cached).await?;
    let task_sources = sources.clone();
    let mut snapshot = blocking::run(move || {
        let pods = pods.into_iter().map(|pod| measure_pod(&task_sources, pod, detail)).collect();
        let mut node = measure_node(&task_sources, detail);
        if detail == Detail::Everything {
            node.kubelet_usage = procfs::process(std::process::id());
            node.runtime_usage = procfs::listener_of(&task_sources.runtime_endpoint).and_then(procfs::process);
        }
        Ok(Snapshot { node, pods })
    })
    .await?;
    let measured_pods = snapshot.pods.iter().filter(|pod| pod.usage.is_some());
    let lacks_cgroup = measured_pods.flat_map(|pod| &pod.containers).any(|container| container.usage.is_none());
    if detail == Detail::Everything {
        add_image_fs(&sources, &mut snapshot.node).await;
    }
    if detail == Detail::Everything || lacks_cgroup {
        match sources.cri.list_container_stats().await {
            Ok(runtime_stats) => add_runtime_stats(&mut snapshot, &runtime_stats),
            Err(error) => tracing::info!(%error, "failed to list container stats"),
        }
    }
    Ok(snapshot)
}

/// Measures the node without its Pods, which is much cheaper.
pub(super) async fn node(sources: Arc<Sources>) -> Result<NodeStats> {
    let task_sources = sources.clone();
    let mut node = blocking::run(move || Ok(measure_node(&task_sources, Detail::Everything))).await?;
    add_image_fs(&sources, &mut node).await;
    Ok(node)
}

/// The node's tasks: those of its container or limited cgroup if it has one, otherwise the machine's. It blocks.
pub(crate) fn pids(cgroups: &Reader) -> Option<Pids> {
    let (machine, (used, limit)) = (procfs::pids()?, cgroups.node_pids());
    let limit = limit.map_or(machine.limit, |limit| limit.min(machine.limit));
    Some(Pids { used: used.unwrap_or(machine.used), limit, ..machine })
}

/// The running Pods. Only the newest of each name is returned, since metrics identify Pods by name.
async fn running_pods(cri: &Cri, cached: &ContainerInfoCache) -> Result<Vec<RunningPod>> {
    let (mut sandboxes, containers) = tokio::try_join!(cri.list_pod_sandboxes(None), cri.list_containers(None))?;
    let running = containers.iter().filter(|container| container.state() == pb::ContainerState::ContainerRunning);
    let described = try_join_all(running.map(|container| describe(cri, container, cached))).await?;
    let mut by_sandbox: HashMap<&str, BTreeMap<String, ContainerStats>> = HashMap::new();
    for (sandbox, container) in described.into_iter().flatten() {
        by_sandbox.entry(sandbox).or_default().insert(container.name.clone(), container);
    }
    sandboxes.retain(|sandbox| sandbox.state() == pb::PodSandboxState::SandboxReady);
    sandboxes.sort_by_key(|sandbox| sandbox.created_at);
    let mut pods = BTreeMap::new();
    for sandbox in sandboxes {
        let Some(metadata) = sandbox.metadata.clone() else { continue };
        let containers = by_sandbox.remove(sandbox.id.as_str()).unwrap_or_default().into_values().collect();
        pods.insert((metadata.namespace, metadata.name), RunningPod { sandbox, containers });
    }
    Ok(pods.into_values().collect())
}

/// Returns the container with the ID of its sandbox, or `None` if it was removed meanwhile.
async fn describe<'a>(
    cri: &Cri,
    container: &'a pb::Container,
    cached: &ContainerInfoCache,
) -> Result<Option<(&'a str, ContainerStats)>> {
    let ContainerInfo { image, start_time } = match cached.get(&container.id) {
        Some(identity) => identity.clone(),
        None => {
            let Some(status) = cri.container_status(&container.id).await? else { return Ok(None) };
            ContainerInfo { image: status.image.unwrap_or_default().image, start_time: timestamp(status.started_at) }
        }
    };
    let name = container.labels.get(names::CONTAINER_NAME).cloned().unwrap_or_default();
    let stats = ContainerStats { name, id: container.id.clone(), image, start_time, ..ContainerStats::default() };
    Ok(Some((&container.pod_sandbox_id, stats)))
}

fn measure_node(sources: &Sources, detail: Detail) -> NodeStats {
    let mut node = NodeStats {
        name: sources.node_name.clone(),
        start_time: procfs::start_time(),
        cores: std::thread::available_parallelism().map_or(1, |cores| cores.get() as u64),
        memory_capacity: sources.memory_capacity,
        usage: sources.cgroups.node(),
        pods_usage: sources.cgroups.all_pods(),
        ..NodeStats::default()
    };
    if detail == Detail::Everything {
        node.network = procfs::network(std::process::id());
        node.fs = disk::filesystem(&sources.root_dir);
        node.pids = pids(&sources.cgroups);
    }
    node
}

fn measure_pod(sources: &Sources, RunningPod { sandbox, mut containers }: RunningPod, detail: Detail) -> PodStats {
    let pb::PodSandboxMetadata { name, namespace, uid, .. } = sandbox.metadata.unwrap_or_default();
    let cgroups = &sources.cgroups;
    let cgroup = cgroups.find_pod(&uid);
    let cgroup_of = |id: &str| cgroups.find_container(cgroup.as_deref()?, id);
    for container in &mut containers {
        container.usage = cgroup_of(&container.id).and_then(|path| cgroups.read(&path));
    }
    let mut network = None;
    let mut managed_files = Vec::new();
    if detail == Detail::Everything {
        let logs = sources.pod_log_dir.join(format!("{namespace}_{name}_{uid}"));
        for container in &mut containers {
            container.logs = disk::dir_usage(&logs.join(&container.name));
        }
        managed_files = disk::managed_files(&sources.root_dir.join("pods").join(&uid));
        let mut ids = std::iter::once(&sandbox.id).chain(containers.iter().map(|container| &container.id));
        network = ids.find_map(|id| procfs::network(cgroups.any_pid(&cgroup_of(id)?)?));
    }
    let usage = cgroup.as_deref().and_then(|path| cgroups.read(path));
    let start_time = timestamp(sandbox.created_at);
    PodStats { name, namespace, uid, start_time, usage, containers, network, volumes: Vec::new(), managed_files }
}

async fn add_image_fs(sources: &Sources, node: &mut NodeStats) {
    let Some(fs_usage) = reported_image_fs(&sources.cri).await else { return };
    let mount_point = PathBuf::from(fs_usage.fs_id.clone().unwrap_or_default().mountpoint);
    let root_dir = sources.root_dir.clone();
    let measure = move || Ok((disk::filesystem(&mount_point), disk::is_same_filesystem(&mount_point, &root_dir)));
    if let Ok((Some(fs), is_shared)) = blocking::run(measure).await {
        node.image_fs = Some(with_reported_usage(fs, &fs_usage));
        node.has_dedicated_image_fs = !is_shared;
    }
}

async fn reported_image_fs(cri: &Cri) -> Option<pb::FilesystemUsage> {
    let response = tokio::time::timeout(IMAGE_FS_TIMEOUT, cri.image_fs_info()).await.ok()?;
    let info = response.inspect_err(|error| tracing::debug!(%error, "failed to get image stats")).ok()?;
    info.image_filesystems.into_iter().next()
}

/// Adds writable layers, and CPU and memory for containers without a cgroup on the node (those in a VM, for example).
fn add_runtime_stats(snapshot: &mut Snapshot, runtime_stats: &[pb::ContainerStats]) {
    let by_id: HashMap<&str, _> =
        runtime_stats.iter().filter_map(|stats| Some((stats.attributes.as_ref()?.id.as_str(), stats))).collect();
    let image_fs = snapshot.node.image_fs;
    for pod in &mut snapshot.pods {
        for container in &mut pod.containers {
            let Some(stats) = by_id.get(container.id.as_str()) else { continue };
            container.rootfs =
                image_fs.zip(stats.writable_layer.as_ref()).map(|(fs, layer)| with_reported_usage(fs, layer));

            // If the Pod has no cgroup either, the runtime measures an enclosing one, such as the whole machine's.
            if container.usage.is_none() && pod.usage.is_some() {
                container.usage = runtime_usage(&container.id, stats);
            }
        }
    }
}

fn runtime_usage(id: &str, stats: &pb::ContainerStats) -> Option<Usage> {
    let (cpu, memory) = (stats.cpu.as_ref()?, stats.memory.as_ref()?);
    Some(Usage {
        id: id.to_owned(),
        time: timestamp(cpu.timestamp),
        cpu: Some(Cpu { total: value(&cpu.usage_core_nano_seconds)?, ..Cpu::default() }),
        memory: Some(Memory {
            working_set: value(&memory.working_set_bytes)?,
            usage: value(&memory.usage_bytes),
            rss: value(&memory.rss_bytes),
            page_faults: value(&memory.page_faults),
            major_page_faults: value(&memory.major_page_faults),
            ..Memory::default()
        }),
        ..Usage::default()
    })
}

fn with_reported_usage(fs: Filesystem, fs_usage: &pb::FilesystemUsage) -> Filesystem {
    Filesystem {
        used_bytes: value(&fs_usage.used_bytes).unwrap_or_default(),
        inodes_used: value(&fs_usage.inodes_used).unwrap_or_default(),
        ..fs
    }
}

fn value(number: &Option<pb::UInt64Value>) -> Option<u64> {
    number.as_ref().map(|number| number.value)
}

fn timestamp(nanos: i64) -> Timestamp {
    Timestamp::from_nanosecond(nanos.into()).unwrap_or_default()
}
