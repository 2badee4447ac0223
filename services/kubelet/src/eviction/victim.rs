//! Chooses the Pod to evict for a shortage, and builds its eviction message.

use super::monitor::Shortage;
use crate::cgroup::Usage;
use crate::desired::{Eviction, EvictionReason};
use crate::model::view::{self, spec};
use crate::model::{qos, resources};
use crate::stats::model::{ContainerStats, Filesystem, PodStats, Snapshot};
use crate::thresholds::{Resource, Signal};
use k8s_openapi::api::core::v1::{Pod, ResourceRequirements};
use std::cmp::Reverse;
use std::sync::Arc;
use trireme_machinery::quantity::Quantity;

/// The Pod to evict first. Critical Pods are never evicted.
///
/// Pods without stats go first, then those that use more than they request. Within each group the lowest priority
/// goes first, and then the largest usage above the request.
pub(super) fn choose<'a>(pods: &'a [Arc<Pod>], signal: Signal, snapshot: &Snapshot) -> Option<&'a Arc<Pod>> {
    pods.iter().filter(|pod| !qos::is_critical(pod)).min_by_key(|pod| {
        let excess = snapshot.pod(view::uid(pod)).map(|stats| {
            i128::from(usage(stats, signal, snapshot.node.has_dedicated_image_fs)) - i128::from(request(pod, signal))
        });
        // PIDs cannot be requested, so only priority and usage count.
        let is_within_request = excess.map(|excess| excess <= 0).filter(|_| signal != Signal::Pids);
        (is_within_request, spec(pod).priority.unwrap_or_default(), excess.map(Reverse))
    })
}

fn request(pod: &Pod, signal: Signal) -> i64 {
    match signal.resource() {
        Resource::Memory => resources::pod_request(pod, false),
        Resource::Storage => resources::pod_storage_request(pod),
        Resource::Inodes | Resource::Pids => 0,
    }
}

fn usage(pod: &PodStats, signal: Signal, has_dedicated_image_fs: bool) -> u64 {
    let on_disk = || {
        let is_image_fs = matches!(signal, Signal::ImageFsBytes | Signal::ImageFsInodes);
        let mut parts: Vec<Filesystem> = Vec::new();
        if !has_dedicated_image_fs || is_image_fs {
            parts.extend(pod.containers.iter().filter_map(|container| container.rootfs));
        }
        if !has_dedicated_image_fs || !is_image_fs {
            parts.extend(pod.containers.iter().filter_map(|container| container.logs));
            parts.extend(&pod.managed_files);
            parts.extend(pod.volumes.iter().filter(|volume| volume.is_ephemeral_storage).map(|volume| volume.fs));
        }
        parts.into_iter()
    };
    match signal.resource() {
        Resource::Memory => working_set(pod.usage.as_ref()).unwrap_or_default(),
        Resource::Storage => on_disk().map(|part| part.used_bytes).sum(),
        Resource::Inodes => on_disk().map(|part| part.inodes_used).sum(),
        Resource::Pids => pod.usage.as_ref().and_then(|usage| usage.threads).unwrap_or_default(),
    }
}

fn working_set(usage: Option<&Usage>) -> Option<u64> {
    Some(usage?.memory?.working_set)
}

/// The eviction of `pod`. `max_grace_seconds` caps the grace period under a soft threshold, unless it is negative.
pub(super) fn eviction(pod: &Pod, shortage: &Shortage, stats: Option<&PodStats>, max_grace_seconds: i64) -> Eviction {
    let Shortage { signal, threshold, available, is_hard } = shortage;
    let resource = signal.resource();
    let mut message = format!(
        "The node was low on resource: {}. Threshold quantity: {threshold}, available: {available}. ",
        resource.name()
    );
    if let Some(stats) = stats {
        message.extend(pod_usage_message(pod, stats, resource));
        message.extend(stats.containers.iter().filter_map(|stats| container_usage_message(pod, stats, resource)));
    }
    let grace_seconds = match max_grace_seconds {
        _ if *is_hard => Eviction::IMMEDIATE_GRACE_SECONDS,
        ..0 => view::grace_seconds(pod),
        limit => view::grace_seconds(pod).min(limit),
    };
    Eviction { reason: EvictionReason::NodePressure, message, grace_seconds }
}

/// The Pod's part of the eviction message, if it has a Pod-level memory request.
fn pod_usage_message(pod: &Pod, stats: &PodStats, resource: Resource) -> Option<String> {
    let request = request_quantity(spec(pod).resources.as_ref(), resource).filter(|_| resource == Resource::Memory)?;
    Some(usage_message(&format!("Pod {}", view::name(pod)), working_set(stats.usage.as_ref())?, &request, resource))
}

/// A container's part of the eviction message, if it uses more than it requests.
fn container_usage_message(pod: &Pod, stats: &ContainerStats, resource: Resource) -> Option<String> {
    let used = match resource {
        Resource::Memory => working_set(stats.usage.as_ref())?,
        Resource::Storage => stats.rootfs?.used_bytes + stats.logs?.used_bytes,
        Resource::Inodes | Resource::Pids => return None,
    };
    let (_, container) = view::container(pod, &stats.name)?;
    let request = request_quantity(container.resources.as_ref(), resource).unwrap_or_else(Quantity::zero);
    let exceeds = used > request.value().unsigned_abs();
    exceeds.then(|| usage_message(&format!("Container {}", stats.name), used, &request, resource))
}

fn request_quantity(resources: Option<&ResourceRequirements>, resource: Resource) -> Option<Quantity> {
    Quantity::parse(&resources?.requests.as_ref()?.get(resource.name())?.0).ok()
}

fn usage_message(subject: &str, used: u64, request: &Quantity, resource: Resource) -> String {
    let used = resource.quantity(used);
    format!("{subject} was using {used}, request is {request}, has larger consumption of {}. ", resource.name())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cgroup::Memory;
    use serde_json::json;

    /// A Pod with one container, `c`, that requests this many mebibytes of memory.
    fn pod(name: &str, priority: i32, request: u64) -> Arc<Pod> {
        let container = json!({"name": "c", "resources": {"requests": {"memory": format!("{request}Mi")}}});
        let spec = json!({"priority": priority, "terminationGracePeriodSeconds": 30, "containers": [container]});
        Arc::new(serde_json::from_value(json!({"metadata": {"name": name, "uid": name}, "spec": spec})).unwrap())
    }

    /// The stats of a Pod with this many mebibytes of memory, and as many threads.
    fn pod_stats(name: &str, amount: u64) -> PodStats {
        let memory = Some(Memory { working_set: amount << 20, ..Memory::default() });
        let usage = Some(Usage { memory, threads: Some(amount), ..Usage::default() });
        let container = ContainerStats { name: "c".into(), usage: usage.clone(), ..ContainerStats::default() };
        PodStats { uid: name.into(), usage, containers: vec![container], ..PodStats::default() }
    }

    fn order(mut pods: Vec<Arc<Pod>>, signal: Signal, snapshot: &Snapshot) -> Vec<String> {
        let mut evicted = Vec::new();
        while let Some(victim) = choose(&pods, signal, snapshot).cloned() {
            pods.retain(|pod| *pod != victim);
            evicted.push(view::name(&victim).to_owned());
        }
        evicted
    }

    #[test]
    fn pods_are_ranked_by_request_then_priority_then_usage() {
        let pods = vec![
            pod("within", -5, 900),
            pod("important", 10, 0),
            pod("over", 0, 100),
            pod("far-over", 0, 10),
            pod("no-stats", 20, 0),
            pod("critical", 2_000_000_000, 0),
        ];
        let usage = [("within", 800), ("important", 700), ("over", 120), ("far-over", 60), ("critical", 999)];
        let snapshot =
            Snapshot { pods: usage.map(|(name, amount)| pod_stats(name, amount)).into(), ..Snapshot::default() };
        let by_memory = ["no-stats", "far-over", "over", "important", "within"];
        assert_eq!(order(pods.clone(), Signal::Memory, &snapshot), by_memory);
        assert_eq!(order(pods, Signal::Pids, &snapshot), ["within", "over", "far-over", "important", "no-stats"]);
    }

    #[test]
    fn only_usage_on_the_full_filesystem_counts() {
        let stats = |name: &str, layer, logs| {
            let used = |amount| Some(Filesystem { used_bytes: amount, inodes_used: amount, ..Filesystem::default() });
            let container = ContainerStats { rootfs: used(layer), logs: used(logs), ..ContainerStats::default() };
            PodStats { uid: name.into(), containers: vec![container], ..PodStats::default() }
        };
        let pods = [pod("layer", 0, 0), pod("logs", 0, 0), pod("both", 0, 0)];
        let mut snapshot = Snapshot {
            pods: vec![stats("layer", 9, 1), stats("logs", 1, 9), stats("both", 6, 6)],
            ..Snapshot::default()
        };
        let first = |signal, snapshot: &Snapshot| view::name(choose(&pods, signal, snapshot).unwrap()).to_owned();
        assert_eq!(first(Signal::NodeFsBytes, &snapshot), "both");
        snapshot.node.has_dedicated_image_fs = true;
        assert_eq!(first(Signal::NodeFsBytes, &snapshot), "logs");
        assert_eq!(first(Signal::ImageFsInodes, &snapshot), "layer");
    }

    #[test]
    fn an_eviction_has_upstreams_message_and_grace_period() {
        let memory = |mebibytes: u64| Resource::Memory.quantity(mebibytes << 20);
        let hard = Shortage { signal: Signal::Memory, threshold: memory(100), available: memory(64), is_hard: true };
        let evicted = eviction(&pod("p", 0, 10), &hard, Some(&pod_stats("p", 50)), 20);
        let message = "The node was low on resource: memory. Threshold quantity: 100Mi, available: 64Mi. \
                       Container c was using 50Mi, request is 10Mi, has larger consumption of memory. ";
        assert_eq!((evicted.message.as_str(), evicted.grace_seconds), (message, 1));
        let soft = Shortage { is_hard: false, ..hard };
        assert_eq!(
            [20, 60, -1].map(|limit| eviction(&pod("p", 0, 10), &soft, None, limit).grace_seconds),
            [20, 30, 30]
        );
    }
}
