//! Converts a container's volumeDevices to the devices that the runtime creates.

use super::{Kind, Volumes};
use crate::error::{Error, Result};
use k8s_openapi::api::core::v1::{Container, VolumeDevice};
use trireme_proto::runtime::v1 as pb;

/// The raw block volumes of a container.
pub fn devices(container: &Container, volumes: &Volumes) -> Result<Vec<pb::Device>> {
    let device = |VolumeDevice { name, device_path }: &VolumeDevice| {
        let volume = volumes.get(name).filter(|volume| volume.kind == Kind::Block).ok_or_else(|| {
            Error::Pod(format!("cannot find block volume {name:?} to pass into container {:?}", container.name))
        })?;
        Ok(pb::Device {
            container_path: device_path.clone(),
            host_path: volume.path.to_string_lossy().into_owned(),
            permissions: if volume.read_only { "r" } else { "mrw" }.to_owned(),
        })
    };
    container.volume_devices.iter().flatten().map(device).collect()
}
