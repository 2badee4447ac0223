//! The fields of a Pod's JSON that scheduling reads. Decoding skips all others, such as managed fields, environment
//! variables and container statuses, which are most of a Pod.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1 as api;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference, Time};
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::LabelMap;

#[derive(Deserialize)]
pub(super) struct Pod {
    metadata: Metadata,
    spec: Option<Spec>,
    status: Option<Status>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    name: Option<String>,
    namespace: Option<String>,
    uid: Option<String>,
    resource_version: Option<String>,
    generation: Option<i64>,
    creation_timestamp: Option<Time>,
    deletion_timestamp: Option<Time>,
    labels: Option<LabelMap>,
    owner_references: Option<Vec<OwnerReference>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Spec {
    affinity: Option<api::Affinity>,
    containers: Option<Vec<Container>>,
    init_containers: Option<Vec<Container>>,
    node_name: Option<String>,
    node_selector: Option<LabelMap>,
    overhead: Option<BTreeMap<String, Quantity>>,
    preemption_policy: Option<String>,
    priority: Option<i32>,
    resource_claims: Option<Vec<api::PodResourceClaim>>,
    resources: Option<Requests>,
    scheduler_name: Option<String>,
    scheduling_gates: Option<Vec<api::PodSchedulingGate>>,
    tolerations: Option<Vec<api::Toleration>>,
    topology_spread_constraints: Option<Vec<api::TopologySpreadConstraint>>,
    volumes: Option<Vec<Volume>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Container {
    name: Option<String>,
    image: Option<String>,
    ports: Option<Vec<api::ContainerPort>>,
    resources: Option<Requests>,
    restart_policy: Option<String>,
}

#[derive(Deserialize)]
struct Requests {
    requests: Option<BTreeMap<String, Quantity>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Volume {
    name: Option<String>,
    persistent_volume_claim: Option<api::PersistentVolumeClaimVolumeSource>,
    ephemeral: Option<IgnoredAny>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Status {
    conditions: Option<Vec<api::PodCondition>>,
    nominated_node_name: Option<String>,
    resource_claim_statuses: Option<Vec<api::PodResourceClaimStatus>>,
    start_time: Option<Time>,
}

impl From<Pod> for api::Pod {
    fn from(Pod { metadata, spec, status }: Pod) -> Self {
        Self { metadata: metadata.into(), spec: spec.map(Into::into), status: status.map(Into::into) }
    }
}

impl From<Metadata> for ObjectMeta {
    fn from(metadata: Metadata) -> Self {
        Self {
            name: metadata.name,
            namespace: metadata.namespace,
            uid: metadata.uid,
            resource_version: metadata.resource_version,
            generation: metadata.generation,
            creation_timestamp: metadata.creation_timestamp,
            deletion_timestamp: metadata.deletion_timestamp,
            labels: metadata.labels,
            owner_references: metadata.owner_references,
            ..Self::default()
        }
    }
}

impl From<Spec> for api::PodSpec {
    fn from(spec: Spec) -> Self {
        let containers = |list: Vec<Container>| list.into_iter().map(Into::into).collect();
        let claims = |list: Vec<Volume>| list.into_iter().filter(Volume::is_claim).map(Into::into).collect();
        Self {
            affinity: spec.affinity,
            containers: spec.containers.map(containers).unwrap_or_default(),
            init_containers: spec.init_containers.map(containers),
            node_name: spec.node_name,
            node_selector: spec.node_selector,
            overhead: spec.overhead,
            preemption_policy: spec.preemption_policy,
            priority: spec.priority,
            resource_claims: spec.resource_claims,
            resources: spec.resources.map(Into::into),
            scheduler_name: spec.scheduler_name,
            scheduling_gates: spec.scheduling_gates,
            tolerations: spec.tolerations,
            topology_spread_constraints: spec.topology_spread_constraints,
            volumes: spec.volumes.map(claims),
            ..Self::default()
        }
    }
}

impl From<Container> for api::Container {
    fn from(Container { name, image, ports, resources, restart_policy }: Container) -> Self {
        Self {
            name: name.unwrap_or_default(),
            image,
            ports,
            resources: resources.map(Into::into),
            restart_policy,
            ..Self::default()
        }
    }
}

impl From<Requests> for api::ResourceRequirements {
    fn from(Requests { requests }: Requests) -> Self {
        Self { requests, ..Self::default() }
    }
}

impl Volume {
    fn is_claim(&self) -> bool {
        self.persistent_volume_claim.is_some() || self.ephemeral.is_some()
    }
}

impl From<Volume> for api::Volume {
    fn from(Volume { name, persistent_volume_claim, ephemeral }: Volume) -> Self {
        let ephemeral = ephemeral.map(|_| api::EphemeralVolumeSource::default());
        Self { name: name.unwrap_or_default(), persistent_volume_claim, ephemeral, ..Self::default() }
    }
}

impl From<Status> for api::PodStatus {
    fn from(Status { conditions, nominated_node_name, resource_claim_statuses, start_time }: Status) -> Self {
        Self { conditions, nominated_node_name, resource_claim_statuses, start_time, ..Self::default() }
    }
}
