//! The volumes that a Pod needs, and the API objects that they refer to.

use crate::api::Objects;
use crate::model::view::{self, spec};
use k8s_openapi::api::core::v1::{Pod, ServiceAccountTokenProjection, Volume, VolumeProjection};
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

fn projections(pod: &Pod) -> impl Iterator<Item = &VolumeProjection> {
    let projected = volumes(pod).filter_map(|volume| volume.projected.as_ref());
    projected.flat_map(|source| source.sources.iter().flatten())
}

/// The Pod's service account token projections.
pub(super) fn tokens(pod: &Pod) -> impl Iterator<Item = &ServiceAccountTokenProjection> {
    projections(pod).filter_map(|projection| projection.service_account_token.as_ref())
}

/// Prefetches the volumes' ConfigMaps and Secrets. Errors are reported later, when a volume needs the object.
pub async fn warm(pod: &Pod, objects: &dyn Objects) {
    let config_maps: BTreeSet<&str> = volumes(pod)
        .filter_map(|volume| Some(volume.config_map.as_ref()?.name.as_str()))
        .chain(projections(pod).filter_map(|projection| Some(projection.config_map.as_ref()?.name.as_str())))
        .collect();
    let secrets: BTreeSet<&str> = volumes(pod)
        .filter_map(|volume| volume.secret.as_ref()?.secret_name.as_deref())
        .chain(projections(pod).filter_map(|projection| Some(projection.secret.as_ref()?.name.as_str())))
        .collect();
    crate::api::prefetch(objects, view::namespace(pod), config_maps, secrets).await;
}
