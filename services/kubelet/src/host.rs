//! The state that all Pod workers share. Each part is immutable or has a single owner elsewhere.

use crate::admission::{self, sysctls::Allowlist};
use crate::api::Api;
use crate::capacity::Machine;
use crate::cgroup::Cgroups;
use crate::config::Config;
use crate::cri::Cri;
use crate::device_health;
use crate::devices::Devices;
use crate::dra::Claims;
use crate::model::downward::DownwardValues;
use crate::model::view;
use crate::pod::images::Puller;
use crate::pod::spec::dns::Resolver;
use crate::pod::status::reporter::Reporter;
use crate::pressure::Pressure;
use crate::runtime_health::{Features, Network};
use crate::stats::StatsProvider;
use crate::volumes::{VolumeManager, VolumeRoot};
use k8s_openapi::api::core::v1::{Pod, Service};
use std::sync::Arc;
use tokio::sync::watch;
use trireme_client::Informer;

/// The node, as Pods see it.
pub(crate) struct Host {
    /// Flags and configuration.
    pub(crate) config: Config,
    /// The runtime.
    pub(crate) cri: Cri,
    /// The API server.
    pub(crate) api: Api,
    /// The directories of Pods.
    pub(crate) volumes: VolumeRoot,
    /// Sets up and tears down volumes.
    pub(crate) volume_manager: VolumeManager,
    /// Allocates the devices of device plugins.
    pub(crate) devices: Devices,
    /// Prepares ResourceClaims; `None` in standalone mode.
    pub(crate) claims: Option<Claims>,
    /// The health of the Pods' devices, published by its poller.
    pub(crate) device_health: watch::Receiver<device_health::Snapshot>,
    /// Measures resource usage.
    pub(crate) stats: StatsProvider,
    /// Cgroups of Pods.
    pub(crate) cgroups: Cgroups,
    /// Builds the DNS configuration of Pods.
    pub(crate) resolver: Resolver,
    /// Pulls images.
    pub(crate) puller: Puller,
    /// The machine.
    pub(crate) machine: Machine,
    /// All services of the cluster, for environment variables; `None` in standalone mode.
    pub(crate) services: Option<Informer<Service>>,
    /// The Pod network's readiness, published by the runtime status poller.
    pub(crate) network: watch::Receiver<Network>,
    /// The runtime's features, published with its status.
    pub(crate) features: watch::Receiver<Features>,
    /// Published by the eviction manager.
    pub(crate) pressure: watch::Receiver<Pressure>,
    /// Sysctls that Pods may set.
    pub(crate) sysctls: Allowlist,
    /// AppArmor is enabled.
    pub(crate) apparmor: bool,
    /// Writes statuses.
    pub(crate) reporter: Reporter,
}

impl Host {
    /// The node's properties that admission checks.
    pub(crate) fn capabilities(&self) -> admission::NodeCapabilities<'_> {
        admission::NodeCapabilities {
            allocatable: &self.machine.allocatable,
            sysctls: &self.sysctls,
            apparmor: self.apparmor,
            groups_policy: self.features.borrow().groups_policy,
        }
    }

    /// All Services, once the informer has synced.
    pub(crate) async fn services(&self) -> Vec<Arc<Service>> {
        match &self.services {
            Some(informer) => {
                informer.synced().await;
                informer.store().list()
            }
            None => Vec::new(),
        }
    }

    /// The Services for a Pod's environment. A static Pod does not wait for them, because it may be the API server.
    pub(crate) async fn services_for(&self, pod: &Pod) -> Vec<Arc<Service>> {
        match &self.services {
            Some(informer) if view::is_static(pod) => informer.store().list(),
            _ => self.services().await,
        }
    }

    /// Whether a DRA driver may hold devices for the Pod.
    pub(crate) fn has_prepared_claims(&self, pod: &Pod) -> bool {
        self.claims.as_ref().is_some_and(|claims| claims.is_used_by(view::uid(pod)))
    }

    /// The values of the downward API for a Pod with these addresses.
    pub(crate) fn downward_values(&self, pod_ips: &[String]) -> DownwardValues {
        self.machine.downward_values(pod_ips)
    }
}

impl std::fmt::Debug for Host {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Host").field("machine", &self.machine).finish_non_exhaustive()
    }
}
