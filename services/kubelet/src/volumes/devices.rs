//! Raw block volumes: the devices that the runtime creates, and their links in the Pod's directory.

use super::{Kind, Volumes};
use crate::error::{Error, Result};
use crate::files::create_private_dir;
use k8s_openapi::api::core::v1::{Container, VolumeDevice};
use std::fs;
use std::path::Path;
use trireme_proto::runtime::v1 as pb;

/// The raw block volumes of a container.
pub(crate) fn devices(container: &Container, volumes: &Volumes) -> Result<Vec<pb::Device>> {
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

/// Links `volumeDevices/<plugin>/<name>` in a Pod's directory to a device. Backup agents find block volumes there.
///
/// `dir` is the directory of the volume's record, and `plugin` is the directory name of upstream's plugin.
pub(super) fn link(dir: &Path, plugin: &str, name: &str, device: &Path) -> Result<()> {
    let links = super::root::pod_dir_of(dir).join("volumeDevices").join(plugin);
    let link = links.join(name);
    match fs::read_link(&link) {
        Ok(existing) if existing == device => return Ok(()),
        // A device can have another name after a reboot.
        Ok(_) => fs::remove_file(&link).map_err(|error| Error::io("remove", &link, error))?,
        Err(_) => create_private_dir(&links)?,
    }
    std::os::unix::fs::symlink(device, &link).map_err(|error| Error::io("create", &link, error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_follows_its_device() {
        let pod = tempfile::tempdir().unwrap();
        let dir = pod.path().join("plugins/plugin/data");
        for device in ["/dev/sdb", "/dev/sdb", "/dev/sdc"].map(Path::new) {
            link(&dir, "kubernetes.io~local-volume", "disk", device).unwrap();
            let link = pod.path().join("volumeDevices/kubernetes.io~local-volume/disk");
            assert_eq!(fs::read_link(link).unwrap(), device);
        }
    }
}
