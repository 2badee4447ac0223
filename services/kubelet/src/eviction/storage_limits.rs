//! A Pod's own local storage limits: the `sizeLimit` of an emptyDir, and `ephemeral-storage`.

use crate::model::resources;
use crate::model::view::{self, spec};
use crate::stats::model::PodStats;
use crate::thresholds::Resource;
use k8s_openapi::api::core::v1::{Container, Pod};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as QuantityText;
use trireme_machinery::quantity::Quantity;

pub(super) fn has_limits(pod: &Pod) -> bool {
    empty_dir_limits(pod).next().is_some() || resources::pod_storage_limit(pod).is_some()
}

/// The first limit that the Pod exceeds, as the signal's name in metrics and the eviction message.
pub(super) fn violation(pod: &Pod, usage: &PodStats) -> Option<(&'static str, String)> {
    for (name, limit) in empty_dir_limits(pod) {
        if usage.volumes.iter().any(|volume| volume.name == name && exceeds(volume.fs.used_bytes, limit)) {
            let message = format!("Usage of EmptyDir volume \"{name}\" exceeds the limit \"{}\". ", limit.0);
            return Some(("emptydirfs.limit", message));
        }
    }
    let total = usage.ephemeral_storage(Default::default()).used_bytes;
    if let Some(limit) = resources::pod_storage_limit(pod).map(i64::unsigned_abs).filter(|limit| total > *limit) {
        let limit = Resource::Storage.quantity(limit);
        let message = format!("Pod ephemeral local storage usage exceeds the total limit of containers {limit}. ");
        return Some(("ephemeralpodfs.limit", message));
    }
    usage.containers.iter().find_map(|container| {
        let name = &container.name;
        let limit = container_limit(&view::container(pod, name)?.1)?;
        let used = [container.rootfs, container.logs].into_iter().flatten().map(|fs| fs.used_bytes).sum();
        let message = format!("Container {name} exceeded its local ephemeral storage limit \"{}\". ", limit.0);
        exceeds(used, &limit).then_some(("ephemeralcontainerfs.limit", message))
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
    container.resources.as_ref()?.limits.as_ref()?.get(Resource::Storage.name()).cloned()
}

/// A limit of 0 means unlimited.
fn exceeds(used: u64, limit: &QuantityText) -> bool {
    Quantity::parse(&limit.0).is_ok_and(|limit| limit.value() > 0 && used > limit.value().unsigned_abs())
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
                VolumeStats { name: "scratch".into(), claim_ref: None, is_ephemeral_storage: true, fs: used(volume) };
            let container = ContainerStats { name: "a".into(), rootfs: Some(used(layer)), ..ContainerStats::default() };
            let usage = PodStats { volumes: vec![volume], containers: vec![container], ..PodStats::default() };
            violation(&pod, &usage).map(|(_, message)| message)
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
