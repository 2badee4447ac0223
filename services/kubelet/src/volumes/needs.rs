//! The volumes that a Pod needs, and the API objects that they refer to.

use crate::model::view::{self, spec};
use k8s_openapi::api::core::v1::{Pod, Volume};
use std::collections::BTreeSet;

/// The volumes that a container uses. Others are not set up, so they cannot keep a Pod from starting.
/// Image volumes are left to the runtime.
pub(super) fn volumes(pod: &Pod) -> impl Iterator<Item = &Volume> {
    let spec = spec(pod);
    let containers = spec.containers.iter().chain(view::init_containers(pod));
    let mounts = containers.flat_map(|container| container.volume_mounts.iter().flatten());
    let ephemeral = spec.ephemeral_containers.iter().flatten();
    let mounts = mounts.chain(ephemeral.flat_map(|container| container.volume_mounts.iter().flatten()));
    let used: BTreeSet<&str> = mounts.map(|mount| mount.name.as_str()).chain(devices(pod)).collect();
    spec.volumes.iter().flatten().filter(move |volume| used.contains(volume.name.as_str()) && volume.image.is_none())
}

/// Whether a container lists this volume in `volumeDevices`.
pub(super) fn is_device(pod: &Pod, volume: &str) -> bool {
    devices(pod).any(|name| name == volume)
}

fn devices(pod: &Pod) -> impl Iterator<Item = &str> {
    let containers = spec(pod).containers.iter().chain(view::init_containers(pod));
    let ephemeral = spec(pod).ephemeral_containers.iter().flatten().map(|container| &container.volume_devices);
    let lists = containers.map(|container| &container.volume_devices).chain(ephemeral);
    lists.flatten().flatten().map(|device| device.name.as_str())
}
