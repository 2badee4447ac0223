//! Evicts Pods that exceed their own local storage limits: an emptyDir's `sizeLimit`, or `ephemeral-storage`.

use crate::manager::{Evict, Manager, Query};
use crate::pod::resources;
use crate::pod::view::{self, spec};
use crate::stats::model::PodStats;
use crate::stats::{Detail, StatsProvider};
use k8s_openapi::api::core::v1::{Container, Pod};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as QuantityText;
use std::time::Duration;
use trireme_machinery::quantity::Quantity;
use trireme_service::actor::Address;

const PERIOD: Duration = Duration::from_secs(10);
const STORAGE: &str = "ephemeral-storage";
/// The priority of `system-cluster-critical`.
const CRITICAL: i32 = 2_000_000_000;

/// Checks the limits for as long as the kubelet runs.
pub(crate) async fn enforce_storage_limits(stats: StatsProvider, manager: Address<Manager>) {
    loop {
        tokio::time::sleep(PERIOD).await;
        let mut pods = manager.send(Query::All).await.unwrap_or_default();
        pods.retain(|pod| has_limits(pod) && !is_critical(pod));
        if pods.is_empty() {
            continue;
        }
        let snapshot = match stats.snapshot(Detail::Everything).await {
            Ok(snapshot) => snapshot,
            Err(error) => {
                tracing::info!(%error, "failed to measure local storage usage");
                continue;
            }
        };
        for usage in &snapshot.pods {
            let pod = pods.iter().find(|pod| view::uid(pod) == usage.uid);
            if let Some(message) = pod.and_then(|pod| violation(pod, usage)) {
                // If the message is lost, the next round sends it again.
                let _ = manager.send(Evict { uid: usage.uid.clone(), message }).await;
            }
        }
    }
}

fn is_critical(pod: &Pod) -> bool {
    view::is_static(pod) || spec(pod).priority.is_some_and(|priority| priority >= CRITICAL)
}

fn has_limits(pod: &Pod) -> bool {
    empty_dir_limits(pod).next().is_some() || resources::pod_storage_limit(pod).is_some()
}

/// The eviction message for the first limit that the Pod exceeds.
fn violation(pod: &Pod, usage: &PodStats) -> Option<String> {
    for (name, limit) in empty_dir_limits(pod) {
        if usage.volumes.iter().any(|volume| volume.name == name && exceeds(volume.fs.used_bytes, limit)) {
            return Some(format!("Usage of EmptyDir volume \"{name}\" exceeds the limit \"{}\". ", limit.0));
        }
    }
    let total = usage.ephemeral_storage(Default::default()).used_bytes;
    if let Some(limit) = resources::pod_storage_limit(pod).filter(|limit| total > limit.unsigned_abs()) {
        let limit = binary_units(limit);
        return Some(format!("Pod ephemeral local storage usage exceeds the total limit of containers {limit}. "));
    }
    usage.containers.iter().find_map(|container| {
        let limit = container_limit(&view::container(pod, &container.name)?.1)?;
        let used = [container.rootfs, container.logs].into_iter().flatten().map(|fs| fs.used_bytes).sum();
        let name = &container.name;
        exceeds(used, &limit)
            .then(|| format!("Container {name} exceeded its local ephemeral storage limit \"{}\". ", limit.0))
    })
}

/// An emptyDir in memory is left out: it is a tmpfs of that size.
fn empty_dir_limits(pod: &Pod) -> impl Iterator<Item = (&str, &QuantityText)> {
    spec(pod).volumes.iter().flatten().filter_map(|volume| {
        let source = volume.empty_dir.as_ref().filter(|source| source.medium.as_deref() != Some("Memory"))?;
        Some((volume.name.as_str(), source.size_limit.as_ref()?))
    })
}

fn container_limit(container: &Container) -> Option<QuantityText> {
    container.resources.as_ref()?.limits.as_ref()?.get(STORAGE).cloned()
}

/// A limit of 0 is none.
fn exceeds(used: u64, limit: &QuantityText) -> bool {
    Quantity::parse(&limit.0).is_ok_and(|limit| limit.value() > 0 && used > limit.value().unsigned_abs())
}

fn binary_units(bytes: i64) -> String {
    let unit =
        [("Ti", 40), ("Gi", 30), ("Mi", 20), ("Ki", 10)].into_iter().find(|(_, shift)| bytes % (1 << shift) == 0);
    unit.map_or_else(|| bytes.to_string(), |(suffix, shift)| format!("{}{suffix}", bytes >> shift))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stats::model::{ContainerStats, Filesystem, VolumeStats};
    use serde_json::json;

    #[test]
    fn each_limit_has_upstreams_message() {
        let limited = |name| json!({"name": name, "resources": {"limits": {"ephemeral-storage": "2Mi"}}});
        let volumes = json!([{"name": "scratch", "emptyDir": {"sizeLimit": "3Mi"}}]);
        let spec = json!({"containers": [limited("a"), limited("b")], "volumes": volumes});
        let pod: Pod = serde_json::from_value(json!({"spec": spec})).unwrap();
        let check = |volume: u64, layer: u64| {
            let used = |mebibytes| Filesystem { used_bytes: mebibytes << 20, ..Filesystem::default() };
            let volume =
                VolumeStats { name: "scratch".into(), claimed: None, is_ephemeral_storage: true, fs: used(volume) };
            let container = ContainerStats { name: "a".into(), rootfs: Some(used(layer)), ..ContainerStats::default() };
            violation(&pod, &PodStats { volumes: vec![volume], containers: vec![container], ..PodStats::default() })
        };
        assert_eq!(check(3, 1), None);
        assert_eq!(check(4, 0).unwrap(), "Usage of EmptyDir volume \"scratch\" exceeds the limit \"3Mi\". ");
        assert_eq!(
            check(3, 2).unwrap(),
            "Pod ephemeral local storage usage exceeds the total limit of containers 4Mi. "
        );
        assert_eq!(check(0, 3).unwrap(), "Container a exceeded its local ephemeral storage limit \"2Mi\". ");
    }
}
