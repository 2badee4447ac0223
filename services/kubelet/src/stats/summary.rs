//! `/stats/summary`, in the shape of upstream's `stats/v1alpha1`.

use super::model::{self, Snapshot};
use crate::cgroup::Usage;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde::Serialize;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Summary {
    node: Node,
    pods: Vec<Pod>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Node {
    node_name: String,
    system_containers: Vec<Container>,
    #[serde(skip_serializing_if = "Option::is_none")]
    start_time: Option<Time>,
    #[serde(flatten)]
    resources: Resources,
    #[serde(skip_serializing_if = "Option::is_none")]
    network: Option<Network>,
    #[serde(skip_serializing_if = "Option::is_none")]
    fs: Option<Filesystem>,
    #[serde(skip_serializing_if = "Option::is_none")]
    runtime: Option<Runtime>,
    #[serde(skip_serializing_if = "Option::is_none")]
    rlimit: Option<Rlimit>,
}

#[derive(Serialize)]
struct Rlimit {
    time: Time,
    maxpid: u64,
    curproc: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Runtime {
    image_fs: Filesystem,
    container_fs: Filesystem,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Pod {
    pod_ref: PodReference,
    start_time: Time,
    containers: Vec<Container>,
    #[serde(flatten)]
    resources: Resources,
    #[serde(skip_serializing_if = "Option::is_none")]
    network: Option<Network>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    volume: Vec<Volume>,
    #[serde(rename = "ephemeral-storage", skip_serializing_if = "Option::is_none")]
    ephemeral_storage: Option<Filesystem>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct PodReference {
    name: String,
    namespace: String,
    uid: String,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Container {
    name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    start_time: Option<Time>,
    #[serde(flatten)]
    resources: Resources,
    #[serde(skip_serializing_if = "Option::is_none")]
    rootfs: Option<Filesystem>,
    #[serde(skip_serializing_if = "Option::is_none")]
    logs: Option<Filesystem>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Resources {
    #[serde(skip_serializing_if = "Option::is_none")]
    cpu: Option<Cpu>,
    #[serde(skip_serializing_if = "Option::is_none")]
    memory: Option<Memory>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Cpu {
    time: Time,
    #[serde(skip_serializing_if = "Option::is_none")]
    usage_nano_cores: Option<u64>,
    usage_core_nano_seconds: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Memory {
    time: Time,
    #[serde(skip_serializing_if = "Option::is_none")]
    available_bytes: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    usage_bytes: Option<u64>,
    working_set_bytes: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    rss_bytes: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    page_faults: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    major_page_faults: Option<u64>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Network {
    time: Time,
    #[serde(flatten)]
    default_interface: Option<Interface>,
    interfaces: Vec<Interface>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Interface {
    name: String,
    rx_bytes: u64,
    rx_errors: u64,
    tx_bytes: u64,
    tx_errors: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Volume {
    #[serde(flatten)]
    fs: Filesystem,
    name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pvc_ref: Option<ClaimReference>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ClaimReference {
    name: String,
    namespace: String,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Filesystem {
    time: Time,
    available_bytes: u64,
    capacity_bytes: u64,
    used_bytes: u64,
    inodes_free: u64,
    inodes: u64,
    inodes_used: u64,
}

impl From<Snapshot> for Summary {
    fn from(Snapshot { node, pods }: Snapshot) -> Self {
        Self { pods: pods.into_iter().map(|pod| Pod::new(pod, node.fs)).collect(), node: node.into() }
    }
}

impl From<model::NodeStats> for Node {
    fn from(node: model::NodeStats) -> Self {
        let start_time = node.start_time.map(Time);
        let parts = [("kubelet", node.kubelet_usage), ("runtime", node.runtime_usage), ("pods", node.pods_usage)];
        let system_container = |(name, usage): (&str, Option<Usage>)| {
            let resources = Resources::new(Some(&usage?), None);
            let start_time = start_time.clone().filter(|_| name == "pods");
            Some(Container { name: name.into(), start_time, resources, rootfs: None, logs: None })
        };
        Self {
            node_name: node.name,
            system_containers: parts.into_iter().filter_map(system_container).collect(),
            start_time,
            resources: Resources::new(node.usage.as_ref(), Some(node.memory_capacity)),
            network: node.network.map(Network::from),
            fs: node.fs.map(Filesystem::from),
            runtime: node.image_fs.map(|fs| Runtime { image_fs: fs.into(), container_fs: fs.into() }),
            rlimit: node.pids.map(|pids| Rlimit { time: Time(pids.time), maxpid: pids.limit, curproc: pids.used }),
        }
    }
}

impl Pod {
    fn new(pod: model::PodStats, node_fs: Option<model::Filesystem>) -> Self {
        let ephemeral_storage = node_fs.map(|fs| pod.ephemeral_storage(fs).into());
        let volumes = pod.volumes.into_iter().map(|volume| Volume {
            fs: volume.fs.into(),
            name: volume.name,
            pvc_ref: volume
                .claim_ref
                .map(|claimed| ClaimReference { name: claimed.claim, namespace: claimed.namespace }),
        });
        Self {
            volume: volumes.collect(),
            pod_ref: PodReference { name: pod.name, namespace: pod.namespace, uid: pod.uid },
            start_time: Time(pod.start_time),
            containers: pod.containers.into_iter().map(Container::from).collect(),
            resources: Resources::new(pod.usage.as_ref(), None),
            network: pod.network.map(Network::from),
            ephemeral_storage,
        }
    }
}

impl From<model::ContainerStats> for Container {
    fn from(container: model::ContainerStats) -> Self {
        Self {
            name: container.name,
            start_time: Some(Time(container.start_time)),
            resources: Resources::new(container.usage.as_ref(), None),
            rootfs: container.rootfs.map(Filesystem::from),
            logs: container.logs.map(Filesystem::from),
        }
    }
}

impl Resources {
    /// Available memory is measured against `capacity`, or else against the cgroup's limit.
    fn new(usage: Option<&Usage>, capacity: Option<u64>) -> Self {
        let Some(usage) = usage else { return Self { cpu: None, memory: None } };
        let cpu = usage.cpu.map(|cpu| Cpu {
            time: Time(usage.time),
            usage_nano_cores: cpu.nano_cores,
            usage_core_nano_seconds: cpu.total,
        });
        let memory = usage.memory.map(|memory| Memory {
            time: Time(usage.time),
            available_bytes: capacity.or(memory.limit).map(|limit| limit.saturating_sub(memory.working_set)),
            usage_bytes: memory.usage,
            working_set_bytes: memory.working_set,
            rss_bytes: memory.rss,
            page_faults: memory.page_faults,
            major_page_faults: memory.major_page_faults,
        });
        Self { cpu, memory }
    }
}

impl From<model::Network> for Network {
    fn from(model::Network { time, interfaces }: model::Network) -> Self {
        Self {
            time: Time(time),
            default_interface: interfaces.iter().find(|interface| interface.name == "eth0").map(Interface::from),
            interfaces: interfaces.iter().map(Interface::from).collect(),
        }
    }
}

impl From<&model::Interface> for Interface {
    fn from(model::Interface { name, receive, transmit }: &model::Interface) -> Self {
        Self {
            name: name.clone(),
            rx_bytes: receive.bytes,
            rx_errors: receive.errors,
            tx_bytes: transmit.bytes,
            tx_errors: transmit.errors,
        }
    }
}

impl From<model::Filesystem> for Filesystem {
    fn from(fs: model::Filesystem) -> Self {
        Self {
            time: Time(fs.time),
            available_bytes: fs.available_bytes,
            capacity_bytes: fs.capacity_bytes,
            used_bytes: fs.used_bytes,
            inodes_free: fs.inodes_free,
            inodes: fs.inodes,
            inodes_used: fs.inodes_used,
        }
    }
}
