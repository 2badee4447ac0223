//! A Pod with the derived values that scheduling needs.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, PodSpec, Toleration};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use trireme_client::{Object as _, ObjectKey};

use super::affinity::{NodeAffinity, PodAffinity};
use super::resources::{self, Resources};
use super::{LabelMap, PodDevices};

/// A Pod with the derived values that scheduling needs.
#[derive(Debug, Clone)]
pub(crate) struct PodInfo {
    /// The Pod. The informer's copy omits the fields from which the derived values are computed, and is empty once the
    /// Pod is bound.
    pub(crate) pod: Arc<Pod>,
    /// Its resource requests.
    pub(crate) requests: Resources,
    /// Its requests for scoring, with defaults for missing requests.
    pub(crate) scoring_requests: Resources,
    /// Its host ports.
    pub(crate) ports: Vec<HostPort>,
    /// Its node selector and node affinity.
    pub(crate) node_affinity: NodeAffinity,
    /// Its inter-Pod affinity and anti-affinity.
    pub(crate) pod_affinity: PodAffinity,
    /// The image of each container.
    pub(crate) images: Vec<String>,
    /// The distinct claims of its volumes.
    pub(crate) claims: Vec<PodClaim>,
    pub(crate) devices: Option<Box<PodDevices>>,
    summary: Summary,
}

/// The fields that are still read once a Pod is bound.
#[derive(Debug, Clone)]
struct Summary {
    namespace: Box<str>,
    name: Box<str>,
    uid: Box<str>,
    revision: i64,
    labels: Arc<LabelMap>,
    node_name: Box<str>,
    priority: i32,
    start_time: Option<Timestamp>,
    is_terminating: bool,
    is_preempted: bool,
    is_node_bound: bool,
    /// A hash of the workload's UID, which takes less memory than the UID.
    workload: u64,
}

/// A PersistentVolumeClaim that a Pod uses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PodClaim {
    /// Its namespace and name.
    pub(crate) key: ObjectKey,
    /// Whether it is created for this Pod, from the template of an ephemeral volume.
    pub(crate) ephemeral: bool,
}

/// A host port.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct HostPort {
    /// The address; `0.0.0.0` for all.
    pub(crate) address: String,
    /// `TCP`, `UDP` or `SCTP`.
    pub(crate) protocol: String,
    /// The number.
    pub(crate) port: i32,
}

// === impl PodInfo ===

impl PodInfo {
    /// Computes the derived values.
    pub(crate) fn new(pod: Arc<Pod>) -> Self {
        static EMPTY_SPEC: std::sync::LazyLock<PodSpec> = std::sync::LazyLock::new(PodSpec::default);
        let spec = pod.spec.as_ref().unwrap_or(&EMPTY_SPEC);
        let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
        let requests = resources::requests(spec);
        Self {
            devices: PodDevices::new(&pod, spec, &requests),
            requests,
            scoring_requests: resources::requests_for_scoring(spec),
            ports: host_ports(spec),
            node_affinity: NodeAffinity::new(spec.node_selector.as_ref(), spec.affinity.as_ref()),
            pod_affinity: PodAffinity::new(spec.affinity.as_ref(), namespace),
            images: images(spec),
            claims: claims(spec, &ObjectKey::of(&pod.metadata)),
            summary: Summary::new(&pod, spec),
            pod,
        }
    }

    /// Whether one of its volumes uses the claim.
    pub(crate) fn uses_claim(&self, key: &ObjectKey) -> bool {
        self.claims.iter().any(|claim| claim.key == *key)
    }

    /// Its images as nodes list them: with the tag `latest` where they have none.
    pub(crate) fn tagged_images(&self) -> impl Iterator<Item = String> {
        let has_tag = |image: &str| image.rfind(':') > image.rfind('/');
        self.images.iter().map(move |image| if has_tag(image) { image.clone() } else { format!("{image}:latest") })
    }

    /// Namespace and name.
    pub(crate) fn key(&self) -> ObjectKey {
        ObjectKey::new(self.namespace(), self.name())
    }

    pub(crate) fn revision(&self) -> i64 {
        self.summary.revision
    }

    /// A Pod with only the metadata that an Event refers to.
    pub(crate) fn metadata_only(&self) -> Pod {
        let metadata = ObjectMeta {
            namespace: Some(self.namespace().to_owned()),
            name: Some(self.name().to_owned()),
            uid: Some(self.uid().to_owned()),
            resource_version: Some(self.revision().to_string()),
            ..ObjectMeta::default()
        };
        Pod { metadata, ..Pod::default() }
    }

    /// The uid.
    pub(crate) fn uid(&self) -> &str {
        &self.summary.uid
    }

    /// The name.
    pub(crate) fn name(&self) -> &str {
        &self.summary.name
    }

    /// The namespace.
    pub(crate) fn namespace(&self) -> &str {
        &self.summary.namespace
    }

    /// The labels.
    pub(crate) fn labels(&self) -> &LabelMap {
        &self.summary.labels
    }

    /// The labels, to replace them with an equal map that other Pods share.
    pub(super) fn shared_labels(&mut self) -> &mut Arc<LabelMap> {
        &mut self.summary.labels
    }

    /// The specification, if there is one.
    pub(crate) fn spec(&self) -> Option<&PodSpec> {
        self.pod.spec.as_ref()
    }

    /// Its priority.
    pub(crate) fn priority(&self) -> i32 {
        self.summary.priority
    }

    /// The node that it is bound to; empty if none.
    pub(crate) fn node_name(&self) -> &str {
        &self.summary.node_name
    }

    /// The node on which it is preempting other Pods; empty if none.
    pub(crate) fn nominated_node(&self) -> &str {
        self.pod.status.as_ref().and_then(|status| status.nominated_node_name.as_deref()).unwrap_or_default()
    }

    /// Its tolerations.
    pub(crate) fn tolerations(&self) -> &[Toleration] {
        self.spec().and_then(|spec| spec.tolerations.as_deref()).unwrap_or_default()
    }

    /// Whether it has a deletion timestamp.
    pub(crate) fn is_terminating(&self) -> bool {
        self.summary.is_terminating
    }

    /// Whether it is terminating because a scheduler has preempted it.
    pub(crate) fn is_preempted(&self) -> bool {
        self.summary.is_terminating && self.summary.is_preempted
    }

    /// Whether it has scheduling gates.
    pub(crate) fn is_gated(&self) -> bool {
        self.spec().and_then(|spec| spec.scheduling_gates.as_ref()).is_some_and(|gates| !gates.is_empty())
    }

    /// When it started or, failing that, was created.
    pub(crate) fn start_time(&self) -> Option<Timestamp> {
        self.summary.start_time
    }

    /// Whether it belongs to its node, as a DaemonSet's Pod does.
    pub(crate) fn is_node_bound(&self) -> bool {
        self.summary.is_node_bound
    }

    /// Whether the workload has this [UID](workload_uid).
    pub(crate) fn belongs_to(&self, uid: &str) -> bool {
        self.summary.workload == hash(uid)
    }

    /// Whether it is waiting for a node that no preemption is freeing. A search for devices that has timed out does not
    /// show that it needs one, and is too costly to repeat in a simulation.
    pub(crate) fn is_unschedulable(&self) -> bool {
        let mut conditions = self.pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
        let has_timed_out = |message: &String| message.contains(crate::devices::TIMEOUT_MESSAGE);
        conditions.any(|it| it.reason.as_deref() == Some("Unschedulable") && !it.message.iter().any(has_timed_out))
            && self.node_name().is_empty()
            && self.nominated_node().is_empty()
            && !self.is_terminating()
            && !self.is_node_bound()
    }

    /// The same Pod under another UID, as another node would have it.
    pub(crate) fn copy_for(&self, node: &str) -> Self {
        let mut copy = self.clone();
        copy.summary.uid = format!("{}/{node}", self.uid()).into();
        copy
    }

    /// Whether its preemption policy lets it evict other Pods.
    pub(crate) fn may_preempt(&self) -> bool {
        self.spec().and_then(|spec| spec.preemption_policy.as_deref()) != Some("Never")
    }
}

// === impl Summary ===

impl Summary {
    fn new(pod: &Pod, spec: &PodSpec) -> Self {
        let text = |field: &Option<String>| field.as_deref().unwrap_or_default().into();
        let (metadata, status) = (&pod.metadata, pod.status.as_ref());
        let started = status.and_then(|status| status.start_time.as_ref());
        let mut conditions = status.into_iter().flat_map(|status| status.conditions.iter().flatten());
        Self {
            namespace: text(&metadata.namespace),
            name: text(&metadata.name),
            uid: text(&metadata.uid),
            revision: pod.revision(),
            labels: Arc::new(metadata.labels.clone().unwrap_or_default()),
            node_name: text(&spec.node_name),
            priority: spec.priority.unwrap_or_default(),
            start_time: started.or(metadata.creation_timestamp.as_ref()).map(|time| time.0),
            is_terminating: metadata.deletion_timestamp.is_some(),
            is_node_bound: trireme_node_pools::is_node_bound(metadata),
            workload: hash(workload_uid(metadata)),
            is_preempted: conditions.any(|condition| {
                condition.type_ == "DisruptionTarget"
                    && condition.status == "True"
                    && condition.reason.as_deref() == Some("PreemptionByScheduler")
            }),
        }
    }
}

/// The UID of a Pod's controller, or its own if it has none.
pub(crate) fn workload_uid(pod: &ObjectMeta) -> &str {
    let controller = pod.owner_references.iter().flatten().find(|owner| owner.controller == Some(true));
    controller.map(|owner| owner.uid.as_str()).or(pod.uid.as_deref()).unwrap_or_default()
}

fn hash(uid: &str) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(uid)
}

// === impl PodClaim ===

impl PodClaim {
    /// Why the Pod is unschedulable while the claim does not exist.
    pub(crate) fn not_found_message(&self) -> String {
        let name = &self.key.name;
        if self.ephemeral {
            format!("waiting for ephemeral volume controller to create the persistentvolumeclaim {name:?}")
        } else {
            format!("persistentvolumeclaim {name:?} not found")
        }
    }
}

fn claims(spec: &PodSpec, pod: &ObjectKey) -> Vec<PodClaim> {
    let mut claims = Vec::new();
    for volume in spec.volumes.iter().flatten() {
        let name = match (&volume.persistent_volume_claim, &volume.ephemeral) {
            (Some(source), _) => source.claim_name.clone(),
            (None, Some(_)) => format!("{}-{}", pod.name, volume.name),
            (None, None) => continue,
        };
        let claim = PodClaim { key: ObjectKey::new(&pod.namespace, name), ephemeral: volume.ephemeral.is_some() };
        if !claims.contains(&claim) {
            claims.push(claim);
        }
    }
    claims
}

fn images(spec: &PodSpec) -> Vec<String> {
    let containers = spec.init_containers.iter().flatten().chain(&spec.containers);
    containers.filter_map(|container| container.image.clone()).collect()
}

// === impl HostPort ===

impl HostPort {
    /// Whether the two cannot be used on the same node.
    pub(crate) fn conflicts(&self, other: &Self) -> bool {
        const WILDCARD: &str = "0.0.0.0";
        self.port == other.port
            && self.protocol == other.protocol
            && (self.address == other.address || self.address == WILDCARD || other.address == WILDCARD)
    }
}

fn host_ports(spec: &PodSpec) -> Vec<HostPort> {
    let sidecars =
        spec.init_containers.iter().flatten().filter(|container| container.restart_policy.as_deref() == Some("Always"));
    let or_default = |value: &Option<String>, default: &str| {
        value.clone().filter(|value| !value.is_empty()).unwrap_or_else(|| default.to_owned())
    };
    spec.containers
        .iter()
        .chain(sidecars)
        .flat_map(|container| container.ports.iter().flatten())
        .filter_map(|port| {
            let number = port.host_port.filter(|number| *number > 0)?;
            Some(HostPort {
                address: or_default(&port.host_ip, "0.0.0.0"),
                protocol: or_default(&port.protocol, "TCP"),
                port: number,
            })
        })
        .collect()
}
