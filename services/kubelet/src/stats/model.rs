//! The measurements, independent of any output format.

use crate::cgroup::Usage;
use crate::volumes::ClaimRef;
use k8s_openapi::jiff::Timestamp;

/// The node and its running Pods at one moment.
#[derive(Debug, Clone, Default)]
pub(crate) struct Snapshot {
    pub(crate) node: NodeStats,
    pub(crate) pods: Vec<PodStats>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct NodeStats {
    pub(crate) name: String,
    pub(crate) start_time: Option<Timestamp>,
    pub(crate) cores: u64,
    pub(crate) memory_capacity: u64,
    pub(crate) usage: Option<Usage>,
    /// The parent cgroup of all Pods.
    pub(crate) pods_usage: Option<Usage>,
    /// The processes of the kubelet and of the container runtime.
    pub(crate) kubelet_usage: Option<Usage>,
    pub(crate) runtime_usage: Option<Usage>,
    pub(crate) network: Option<Network>,
    /// The filesystem of `--root-dir`.
    pub(crate) fs: Option<Filesystem>,
    pub(crate) image_fs: Option<Filesystem>,
    /// Images and writable layers are on a different filesystem from `--root-dir`.
    pub(crate) has_dedicated_image_fs: bool,
    pub(crate) pids: Option<Pids>,
}

/// The node's processes and threads.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct Pids {
    pub(crate) time: Timestamp,
    pub(crate) used: u64,
    pub(crate) limit: u64,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct PodStats {
    pub(crate) name: String,
    pub(crate) namespace: String,
    pub(crate) uid: String,
    pub(crate) start_time: Timestamp,
    pub(crate) usage: Option<Usage>,
    pub(crate) containers: Vec<ContainerStats>,
    pub(crate) network: Option<Network>,
    pub(crate) volumes: Vec<VolumeStats>,
    /// The files that the kubelet mounts and containers can write: `/etc/hosts` and termination messages.
    pub(crate) managed_files: Vec<Filesystem>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct ContainerStats {
    pub(crate) name: String,
    pub(crate) id: String,
    pub(crate) image: String,
    pub(crate) start_time: Timestamp,
    pub(crate) usage: Option<Usage>,
    /// The writable layer.
    pub(crate) rootfs: Option<Filesystem>,
    pub(crate) logs: Option<Filesystem>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct VolumeStats {
    pub(crate) name: String,
    pub(crate) claim_ref: Option<ClaimRef>,
    /// It counts towards the Pod's ephemeral storage.
    pub(crate) is_ephemeral_storage: bool,
    pub(crate) fs: Filesystem,
}

/// A filesystem's capacity, and one consumer's usage of it.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct Filesystem {
    pub(crate) time: Timestamp,
    pub(crate) capacity_bytes: u64,
    pub(crate) available_bytes: u64,
    pub(crate) used_bytes: u64,
    pub(crate) inodes: u64,
    pub(crate) inodes_free: u64,
    pub(crate) inodes_used: u64,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Network {
    pub(crate) time: Timestamp,
    pub(crate) interfaces: Vec<Interface>,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Interface {
    pub(crate) name: String,
    pub(crate) receive: Traffic,
    pub(crate) transmit: Traffic,
}

#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct Traffic {
    pub(crate) bytes: u64,
    pub(crate) packets: u64,
    pub(crate) errors: u64,
    pub(crate) dropped: u64,
}

impl Snapshot {
    pub(crate) fn pod(&self, uid: &str) -> Option<&PodStats> {
        self.pods.iter().find(|pod| pod.uid == uid)
    }

    /// Every cgroup reading.
    pub(crate) fn usages_mut(&mut self) -> impl Iterator<Item = &mut Usage> {
        let pods = self
            .pods
            .iter_mut()
            .flat_map(|pod| pod.containers.iter_mut().map(|container| &mut container.usage).chain([&mut pod.usage]));
        let NodeStats { usage, pods_usage, kubelet_usage, runtime_usage, .. } = &mut self.node;
        pods.chain([usage, pods_usage, kubelet_usage, runtime_usage]).flatten()
    }
}

impl PodStats {
    /// The total usage of writable layers, logs, managed files, and volumes on the node's disk.
    pub(crate) fn ephemeral_storage(&self, node_fs: Filesystem) -> Filesystem {
        let containers = self.containers.iter().flat_map(|container| [container.rootfs, container.logs]).flatten();
        let volumes = self.volumes.iter().filter(|volume| volume.is_ephemeral_storage).map(|volume| volume.fs);
        let mut total = Filesystem { used_bytes: 0, inodes_used: 0, ..node_fs };
        for part in containers.chain(volumes).chain(self.managed_files.iter().copied()) {
            total.used_bytes += part.used_bytes;
            total.inodes_used += part.inodes_used;
        }
        total
    }
}
