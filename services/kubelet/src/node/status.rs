//! The status of the node.

use super::info;
use crate::capacity::{Allocatable, Machine};
use crate::config::Config;
use crate::cri::{Cri, Identity};
use crate::devices::Inventory;
use crate::pressure::Pressure;
use crate::runtime_health::Condition;
use k8s_openapi::api::core::v1::{
    ContainerImage, DaemonEndpoint, NodeAddress, NodeCondition, NodeDaemonEndpoints, NodeStatus,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// A hung runtime must not block the status update that reports the hang.
const IMAGES_TIMEOUT: Duration = Duration::from_secs(5);
/// The node is not ready if the runtime's Pods have not been listed for this long.
const RELIST_THRESHOLD: Duration = Duration::from_secs(180);

/// The inputs of a status.
pub(super) struct Inputs<'a> {
    pub(super) config: &'a Config,
    pub(super) machine: &'a Machine,
    pub(super) port: u16,
    pub(super) runtime: &'a Condition,
    pub(super) identity: &'a Identity,
    pub(super) last_relist: Option<Instant>,
    pub(super) images: Vec<ContainerImage>,
    pub(super) pressure: Pressure,
    pub(super) inventory: Inventory,
    pub(super) previous: &'a [NodeCondition],
    pub(super) now: Timestamp,
}

/// The runtime's `max` largest images.
pub(super) async fn images(cri: &Cri, max: usize) -> Vec<ContainerImage> {
    let Ok(Ok(mut images)) = tokio::time::timeout(IMAGES_TIMEOUT, cri.list_images()).await else { return Vec::new() };
    images.sort_by(|a, b| b.size.cmp(&a.size).then_with(|| a.id.cmp(&b.id)));
    images
        .into_iter()
        .take(max)
        .map(|image| ContainerImage {
            names: Some(image.repo_digests.into_iter().chain(image.repo_tags).take(5).collect()),
            size_bytes: i64::try_from(image.size).ok(),
        })
        .collect()
}

/// Generates the status.
pub(super) fn generate(inputs: Inputs<'_>) -> NodeStatus {
    let Machine { ips, milli_cpu, memory, storage, allocatable } = inputs.machine;
    let capacity = Allocatable { milli_cpu: *milli_cpu, memory: *memory, storage: *storage, pods: allocatable.pods };
    let internal = ips.iter().map(|ip| NodeAddress { address: ip.clone(), type_: "InternalIP".into() });
    let hostname = NodeAddress { address: inputs.config.node_name.clone(), type_: "Hostname".into() };
    let resources = |amounts: &Allocatable| {
        let mut resources = resources(amounts);
        resources.retain(|name, _| name != "ephemeral-storage" || inputs.config.eviction.enforce_storage_limits);
        resources
    };
    let (mut capacity, mut allocatable) = (resources(&capacity), resources(allocatable));
    for (name, resource) in &inputs.inventory {
        capacity.insert(name.clone(), Quantity(resource.devices.len().to_string()));
        allocatable.insert(name.clone(), Quantity(resource.healthy().count().to_string()));
    }
    NodeStatus {
        addresses: Some(internal.chain([hostname]).collect()),
        capacity: Some(capacity),
        allocatable: Some(allocatable),
        conditions: Some(conditions(&inputs)),
        daemon_endpoints: Some(NodeDaemonEndpoints {
            kubelet_endpoint: Some(DaemonEndpoint { port: inputs.port.into() }),
        }),
        images: Some(inputs.images),
        node_info: Some(info::read(inputs.identity)),
        ..NodeStatus::default()
    }
}

fn resources(amounts: &Allocatable) -> BTreeMap<String, Quantity> {
    let cpu = if amounts.milli_cpu % 1000 == 0 {
        (amounts.milli_cpu / 1000).to_string()
    } else {
        format!("{}m", amounts.milli_cpu)
    };
    let kib = |bytes: i64| if bytes % 1024 == 0 { format!("{}Ki", bytes / 1024) } else { bytes.to_string() };
    [
        ("cpu", cpu),
        ("memory", kib(amounts.memory)),
        ("ephemeral-storage", kib(amounts.storage)),
        ("pods", amounts.pods.to_string()),
        ("hugepages-1Gi", "0".into()),
        ("hugepages-2Mi", "0".into()),
    ]
    .into_iter()
    .map(|(name, amount)| (name.to_owned(), Quantity(amount)))
    .collect()
}

fn conditions(inputs: &Inputs<'_>) -> Vec<NodeCondition> {
    let pressure = |type_, under_pressure: bool, (true_reason, true_message), (false_reason, false_message)| {
        let (reason, message) =
            if under_pressure { (true_reason, true_message) } else { (false_reason, false_message) };
        condition(inputs, type_, under_pressure, reason, message)
    };
    let Pressure { memory, disk, pids } = inputs.pressure;
    vec![
        pressure(
            "MemoryPressure",
            memory,
            ("KubeletHasInsufficientMemory", "kubelet has insufficient memory available"),
            ("KubeletHasSufficientMemory", "kubelet has sufficient memory available"),
        ),
        pressure(
            "DiskPressure",
            disk,
            ("KubeletHasDiskPressure", "kubelet has disk pressure"),
            ("KubeletHasNoDiskPressure", "kubelet has no disk pressure"),
        ),
        pressure(
            "PIDPressure",
            pids,
            ("KubeletHasInsufficientPID", "kubelet has insufficient PID available"),
            ("KubeletHasSufficientPID", "kubelet has sufficient PID available"),
        ),
        ready(inputs),
    ]
}

fn ready(inputs: &Inputs<'_>) -> NodeCondition {
    let mut problems: Vec<String> = Vec::new();
    problems.extend(inputs.runtime.runtime.clone().err());
    problems.extend(inputs.runtime.network.clone().err());
    problems.dedup();
    match inputs.last_relist {
        None => problems.push("PLEG is not healthy: pleg has yet to be successful".into()),
        Some(at) if at.elapsed() > RELIST_THRESHOLD => problems.push(format!(
            "PLEG is not healthy: pleg was last seen active {} ago; threshold is 3m0s",
            crate::model::backoff::go_duration(at.elapsed())
        )),
        Some(_) => {}
    }
    match problems.as_slice() {
        [] => condition(inputs, "Ready", true, "KubeletReady", "kubelet is posting ready status"),
        [problem] => condition(inputs, "Ready", false, "KubeletNotReady", problem),
        many => condition(inputs, "Ready", false, "KubeletNotReady", &format!("[{}]", many.join(", "))),
    }
}

fn condition(inputs: &Inputs<'_>, type_: &str, status: bool, reason: &str, message: &str) -> NodeCondition {
    let status = if status { "True" } else { "False" };
    let now = Time(Timestamp::from_second(inputs.now.as_second()).unwrap_or(inputs.now));
    let previous = inputs.previous.iter().find(|condition| condition.type_ == type_ && condition.status == status);
    NodeCondition {
        type_: type_.into(),
        status: status.into(),
        reason: Some(reason.into()),
        message: Some(message.into()),
        last_heartbeat_time: Some(now.clone()),
        last_transition_time: previous.and_then(|condition| condition.last_transition_time.clone()).or(Some(now)),
    }
}
