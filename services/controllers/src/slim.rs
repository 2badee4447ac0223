//! The Pod that controllers cache: only the fields that some controller reads.
//!
//! k8s-openapi stores every optional struct inline, so a full Pod takes over 12 kB even when almost nothing is set.
//! Field names match the API's. A cached Pod is incomplete: patch it, and never send it in an update.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use serde::{Deserialize, Serialize};

/// A list without spare capacity.
pub(crate) type List<T> = Option<Box<[T]>>;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Pod {
    pub(crate) metadata: ObjectMeta,
    pub(crate) spec: Option<PodSpec>,
    pub(crate) status: Option<PodStatus>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PodSpec {
    pub(crate) active_deadline_seconds: Option<i64>,
    pub(crate) affinity: Option<Box<v1::Affinity>>,
    #[serde(default)]
    pub(crate) containers: Arc<[Container]>,
    pub(crate) hostname: Option<String>,
    pub(crate) init_containers: List<Container>,
    pub(crate) node_name: Option<String>,
    pub(crate) overhead: Option<BTreeMap<String, Quantity>>,
    pub(crate) priority_class_name: Option<String>,
    pub(crate) resource_claims: List<v1::PodResourceClaim>,
    pub(crate) resources: Option<Box<v1::ResourceRequirements>>,
    pub(crate) subdomain: Option<String>,
    pub(crate) termination_grace_period_seconds: Option<i64>,
    pub(crate) tolerations: Option<Arc<[v1::Toleration]>>,
    pub(crate) volumes: List<Volume>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Container {
    pub(crate) name: String,
    pub(crate) ports: List<v1::ContainerPort>,
    pub(crate) resources: Option<v1::ResourceRequirements>,
    pub(crate) restart_policy: Option<String>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Volume {
    pub(crate) name: String,
    pub(crate) ephemeral: Option<Box<v1::EphemeralVolumeSource>>,
    pub(crate) persistent_volume_claim: Option<v1::PersistentVolumeClaimVolumeSource>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PodStatus {
    pub(crate) allocated_resources: Option<BTreeMap<String, Quantity>>,
    pub(crate) conditions: List<v1::PodCondition>,
    pub(crate) container_statuses: List<ContainerStatus>,
    pub(crate) extended_resource_claim_status: Option<Box<v1::PodExtendedResourceClaimStatus>>,
    pub(crate) init_container_statuses: List<ContainerStatus>,
    pub(crate) phase: Option<String>,
    #[serde(rename = "podIPs")]
    pub(crate) pod_ips: List<v1::PodIP>,
    pub(crate) qos_class: Option<String>,
    pub(crate) resource_claim_statuses: List<v1::PodResourceClaimStatus>,
    pub(crate) resources: Option<Box<v1::ResourceRequirements>>,
    pub(crate) start_time: Option<Time>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ContainerStatus {
    pub(crate) name: String,
    pub(crate) allocated_resources: Option<BTreeMap<String, Quantity>>,
    pub(crate) resources: Option<v1::ResourceRequirements>,
    pub(crate) restart_count: i32,
    pub(crate) state: Option<ContainerState>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ContainerState {
    pub(crate) terminated: Option<Terminated>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Terminated {
    pub(crate) exit_code: i32,
    pub(crate) finished_at: Option<Time>,
}

impl Pod {
    /// The statuses of the containers, then of the init containers.
    pub(crate) fn container_statuses(&self) -> impl Iterator<Item = &ContainerStatus> {
        self.status
            .iter()
            .flat_map(|status| status.container_statuses.iter().chain(&status.init_container_statuses).flatten())
    }
}

impl Volume {
    pub(crate) fn has_claim(&self) -> bool {
        self.persistent_volume_claim.is_some() || self.ephemeral.is_some()
    }
}

impl ContainerStatus {
    pub(crate) fn terminated(&self) -> Option<&Terminated> {
        self.state.as_ref()?.terminated.as_ref()
    }
}

impl k8s_openapi::Resource for Pod {
    const API_VERSION: &'static str = "v1";
    const GROUP: &'static str = "";
    const KIND: &'static str = "Pod";
    const VERSION: &'static str = "v1";
    const URL_PATH_SEGMENT: &'static str = "pods";
    type Scope = k8s_openapi::NamespaceResourceScope;
}

impl k8s_openapi::Metadata for Pod {
    type Ty = ObjectMeta;

    fn metadata(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn metadata_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}
