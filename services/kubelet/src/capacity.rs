//! The machine's capacity, and the share of it that Pods may use.

use crate::model::downward::DownwardValues;

/// The machine's addresses and capacity, measured when the kubelet starts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Machine {
    /// Addresses of the node, the primary one first.
    pub(crate) ips: Vec<String>,
    /// CPU capacity in millicores.
    pub(crate) milli_cpu: i64,
    /// Bytes of memory.
    pub(crate) memory: i64,
    /// Capacity in bytes of the file system that holds `--root-dir`.
    pub(crate) storage: i64,
    /// The share of these that Pods may use.
    pub(crate) allocatable: Allocatable,
}

impl Machine {
    /// The values of the downward API for a Pod with these addresses.
    pub(crate) fn downward_values(&self, pod_ips: &[String]) -> DownwardValues {
        DownwardValues {
            node_ips: self.ips.clone(),
            pod_ips: pod_ips.to_vec(),
            node_milli_cpu: self.allocatable.milli_cpu,
            node_memory: self.allocatable.memory,
            node_storage: self.allocatable.storage,
        }
    }
}

/// The resources that are available to Pods.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Allocatable {
    /// CPU in millicores.
    pub(crate) milli_cpu: i64,
    /// Bytes of memory.
    pub(crate) memory: i64,
    /// Bytes of ephemeral storage.
    pub(crate) storage: i64,
    /// The maximum number of Pods.
    pub(crate) pods: i64,
}
