//! The names under which the kubelet and the attach/detach controller find the same CSI volume.

use k8s_openapi::api::core::v1::{CSIPersistentVolumeSource, Node};
use k8s_openapi::api::storage::v1::CSIDriver;
use sha2::{Digest as _, Sha256};

/// The built-in driver. Its volumes are directories of a node, which need neither a plugin nor an attachment.
pub const LOCAL_PATH_DRIVER: &str = "local-path.trireme.io";

/// The name of a volume in a Node's `volumesAttached` and `volumesInUse`.
#[must_use]
pub fn unique_volume_name(driver: &str, handle: &str) -> String {
    format!("kubernetes.io/csi/{driver}^{handle}")
}

/// The name of the VolumeAttachment of a volume on a node.
#[must_use]
pub fn attachment_name(source: &CSIPersistentVolumeSource, node: &str) -> String {
    format!("csi-{}", hex::encode(Sha256::digest(format!("{}{}{node}", source.volume_handle, source.driver))))
}

/// Whether a driver's volumes are attached before they are mounted. They are if it has no CSIDriver object.
#[must_use]
pub fn requires_attachment(driver: Option<&CSIDriver>) -> bool {
    driver.and_then(|driver| driver.spec.attach_required).unwrap_or(true)
}

/// Whether the attach/detach controller allows a node to mount the volume with this [`unique_volume_name`].
#[must_use]
pub fn is_attached(node: &Node, volume: &str) -> bool {
    node.status
        .iter()
        .flat_map(|status| status.volumes_attached.iter().flatten())
        .any(|attached| attached.name == volume)
}

/// Whether a node has mounted the volume with this [`unique_volume_name`], or is about to.
#[must_use]
pub fn is_in_use(node: &Node, volume: &str) -> bool {
    node.status.iter().flat_map(|status| status.volumes_in_use.iter().flatten()).any(|name| name == volume)
}
