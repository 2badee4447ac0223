//! The state that all Pod workers share. Each part is immutable or has a single owner elsewhere.

use crate::admission::{self, sysctls::Allowlist};
use crate::api::Api;
use crate::cgroup::Cgroups;
use crate::config::Config;
use crate::cri::Cri;
use crate::pod::images::Puller;
use crate::pod::spec::dns::Resolver;
use crate::pod::spec::downward::DownwardValues;
use crate::pod::status::reporter::Reporter;
use crate::pressure::Pressure;
use crate::stats::StatsProvider;
use crate::volumes::{VolumeManager, VolumeRoot};
use k8s_openapi::api::core::v1::Service;
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::sync::watch;
use trireme_client::Informer;

/// The machine's addresses and capacity, measured when the kubelet starts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Machine {
    /// Addresses of the node, the primary one first.
    pub ips: Vec<String>,
    /// CPU capacity in millicores.
    pub milli_cpu: i64,
    /// Bytes of memory.
    pub memory: i64,
    /// Capacity in bytes of the file system that holds `--root-dir`.
    pub storage: i64,
    /// The share of these that Pods may use.
    pub allocatable: Allocatable,
}

impl Machine {
    /// The values of the downward API for a Pod with these addresses.
    pub fn downward_values(&self, pod_ips: &[String]) -> DownwardValues {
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
pub struct Allocatable {
    /// CPU in millicores.
    pub milli_cpu: i64,
    /// Bytes of memory.
    pub memory: i64,
    /// Bytes of ephemeral storage.
    pub storage: i64,
    /// The maximum number of Pods.
    pub pods: i64,
}

/// Whether the Pod network is ready, with the runtime's message if it is not.
pub type Network = Result<(), String>;

/// The features that the runtime reports; older runtimes report none.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Features {
    /// It supports `supplementalGroupsPolicy`.
    pub groups_policy: bool,
    /// The runtime handlers that support recursive read-only mounts.
    pub read_only_below: BTreeSet<String>,
    /// Handlers that support user namespaces.
    pub user_namespaces: BTreeSet<String>,
}

/// The node, as Pods see it.
pub struct Host {
    /// Flags and configuration.
    pub config: Config,
    /// The runtime.
    pub cri: Cri,
    /// The API server.
    pub api: Api,
    /// The directories of Pods.
    pub volumes: VolumeRoot,
    /// Sets up and tears down volumes.
    pub volume_manager: VolumeManager,
    /// Measures resource usage.
    pub stats: StatsProvider,
    /// Cgroups of Pods.
    pub cgroups: Cgroups,
    /// Builds the DNS configuration of Pods.
    pub resolver: Resolver,
    /// Pulls images.
    pub puller: Puller,
    /// The machine.
    pub machine: Machine,
    /// All services of the cluster, for environment variables; `None` in standalone mode.
    pub services: Option<Informer<Service>>,
    /// The Pod network's readiness, published by the runtime status poller.
    pub network: watch::Receiver<Network>,
    /// The runtime's features, published with its status.
    pub features: watch::Receiver<Features>,
    /// Published by the eviction manager.
    pub pressure: watch::Receiver<Pressure>,
    /// Sysctls that Pods may set.
    pub sysctls: Allowlist,
    /// AppArmor is enabled.
    pub apparmor: bool,
    /// Writes statuses.
    pub reporter: Reporter,
}

impl Host {
    /// The node's properties that admission checks.
    pub fn capabilities(&self) -> admission::NodeCapabilities<'_> {
        admission::NodeCapabilities {
            allocatable: &self.machine.allocatable,
            sysctls: &self.sysctls,
            apparmor: self.apparmor,
            groups_policy: self.features.borrow().groups_policy,
        }
    }

    /// All Services, once the informer has synced.
    pub async fn services(&self) -> Vec<Arc<Service>> {
        match &self.services {
            Some(informer) => {
                informer.synced().await;
                informer.store().list()
            }
            None => Vec::new(),
        }
    }

    /// The values of the downward API for a Pod with these addresses.
    pub fn downward_values(&self, pod_ips: &[String]) -> DownwardValues {
        self.machine.downward_values(pod_ips)
    }
}

impl std::fmt::Debug for Host {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Host").field("machine", &self.machine).finish_non_exhaustive()
    }
}
