//! The directories of Pods below `--root-dir`.

use super::{mountinfo, removal};
use crate::error::{Error, Result};
use crate::files::{PRIVATE_DIR_MODE, create_private_dir};
use crate::host_paths::HostPaths;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Component, Path, PathBuf};

/// The directory of Pods on this node.
#[derive(Debug, Clone)]
pub(crate) struct VolumeRoot {
    root: PathBuf,
    /// Set for a running kubelet, whose directories Pods may mount.
    pub(super) node: Option<HostPaths>,
}

impl VolumeRoot {
    /// Opens `--root-dir`, creating it if it is missing. Other users of the node have no access.
    pub(crate) fn open(root_dir: &Path) -> Result<Self> {
        create_private_dir(root_dir)?;
        // The mount table lists canonical paths.
        let root = root_dir.canonicalize().map_err(|error| Error::io("resolve", root_dir, error))?;
        let pods = root.join("pods");
        create_private_dir(&pods)?;
        restrict_mode(&pods)?;
        Ok(Self { root, node: None })
    }

    pub(crate) fn of_node(self, host_paths: HostPaths) -> Self {
        Self { node: Some(host_paths), ..self }
    }

    pub(crate) fn host_paths(&self) -> HostPaths {
        self.node.clone().unwrap_or_default()
    }

    /// The canonical path of `--root-dir`.
    pub(crate) fn root_dir(&self) -> &Path {
        &self.root
    }

    /// The directory of one Pod.
    pub(crate) fn pod_dir(&self, uid: &str) -> PathBuf {
        self.root.join("pods").join(uid)
    }

    /// The UIDs of the Pods that have a directory.
    pub(crate) fn pods(&self) -> Vec<String> {
        let Ok(entries) = std::fs::read_dir(self.root.join("pods")) else { return Vec::new() };
        entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok()).collect()
    }

    /// Creates the Pod's directories.
    pub(crate) fn make_pod_dirs(&self, uid: &str) -> Result<()> {
        let pod = self.pod_dir(uid);
        for dir in [pod.clone(), pod.join("volumes"), pod.join("plugins"), pod.join("containers")] {
            create_private_dir(&dir)?;
            restrict_mode(&dir)?;
        }
        Ok(())
    }

    /// The directory that holds a Pod's volumes of one plugin, each under its name in the Pod's spec.
    pub(super) fn plugin_dir(&self, uid: &str, plugin: &str) -> PathBuf {
        // Backup agents search `volumes`, so it has only upstream's directories.
        let parent = if plugin.starts_with("kubernetes.io/") { "volumes" } else { "plugins" };
        self.pod_dir(uid).join(parent).join(plugin.replace('/', "~"))
    }

    /// Moves a plugin's directory from `volumes`, where the first releases had all of them.
    pub(super) fn migrate(&self, uid: &str, plugin: &str) {
        let (old, new) =
            (self.pod_dir(uid).join("volumes").join(plugin.replace('/', "~")), self.plugin_dir(uid, plugin));
        // Without its record, a volume is set up again.
        if old != new && std::fs::rename(&old, new).is_err() {
            let _absent = removal::remove(&old);
        }
    }

    /// Unmounts everything below a Pod's directory and removes it. The contents of mounts are never deleted.
    pub(crate) fn tear_down(&self, uid: &str) -> Result<()> {
        let dir = self.pod_dir(uid);
        let mut parts = Path::new(uid).components();
        if !matches!((parts.next(), parts.next()), (Some(Component::Normal(_)), None)) || !dir.exists() {
            return Ok(());
        }
        mountinfo::unmount_below(&dir)?;
        removal::remove(&dir).map_err(|errno| Error::io("remove", &dir, errno.into()))
    }
}

/// The Pod's directory, given that of a volume in a [`VolumeRoot::plugin_dir`].
pub(super) fn pod_dir_of(volume_dir: &Path) -> &Path {
    volume_dir.ancestors().nth(3).unwrap_or(volume_dir)
}

/// `--root-dir`, given the directory of a volume in a [`VolumeRoot::plugin_dir`].
pub(super) fn root_dir_of(volume_dir: &Path) -> &Path {
    volume_dir.ancestors().nth(5).unwrap_or(volume_dir)
}

/// Restricts the mode of an existing directory.
fn restrict_mode(dir: &Path) -> Result<()> {
    let mode = std::fs::metadata(dir).map_err(|error| Error::io("stat", dir, error))?.mode();
    if mode & 0o7777 & !PRIVATE_DIR_MODE == 0 {
        return Ok(());
    }
    std::fs::set_permissions(dir, std::fs::Permissions::from_mode(mode & PRIVATE_DIR_MODE))
        .map_err(|error| Error::io("change the mode of", dir, error))
}
