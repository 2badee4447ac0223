//! The directories of Pods below `--root-dir`.

use super::{mounted, removal};
use crate::error::{Error, Result};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::{Component, Path, PathBuf};

/// The directory of Pods on this node.
#[derive(Debug, Clone)]
pub struct VolumeRoot {
    root: PathBuf,
}

impl VolumeRoot {
    /// Below `--root-dir`, which is created if it is missing. Other users of the node have no access.
    pub fn open(root_dir: &Path) -> Result<Self> {
        make_closed(root_dir)?;
        // The mount table lists canonical paths.
        let root = root_dir.canonicalize().map_err(|error| Error::io("resolve", root_dir, error))?;
        let pods = root.join("pods");
        make_closed(&pods)?;
        close(&pods)?;
        Ok(Self { root })
    }

    /// `--root-dir` without links.
    pub fn root_dir(&self) -> &Path {
        &self.root
    }

    /// The directory of one Pod.
    pub fn pod_dir(&self, uid: &str) -> PathBuf {
        self.root.join("pods").join(uid)
    }

    /// Uids of the Pods that have a directory.
    pub fn pods(&self) -> Vec<String> {
        let Ok(entries) = std::fs::read_dir(self.root.join("pods")) else { return Vec::new() };
        entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok()).collect()
    }

    /// Makes the Pod's directories.
    pub fn make_pod_dirs(&self, uid: &str) -> Result<()> {
        let pod = self.pod_dir(uid);
        for dir in [pod.clone(), pod.join("volumes"), pod.join("plugins"), pod.join("containers")] {
            make_closed(&dir)?;
            close(&dir)?;
        }
        Ok(())
    }

    /// The directory that holds a Pod's volumes of one plugin, each under its name in the Pod's spec.
    pub(super) fn plugin_dir(&self, uid: &str, plugin: &str) -> PathBuf {
        self.pod_dir(uid).join("volumes").join(plugin.replace('/', "~"))
    }

    /// Unmounts everything below a Pod's directory and removes it. The contents of mounts are never deleted.
    pub fn tear_down(&self, uid: &str) -> Result<()> {
        let dir = self.pod_dir(uid);
        let mut parts = Path::new(uid).components();
        if !matches!((parts.next(), parts.next()), (Some(Component::Normal(_)), None)) || !dir.exists() {
            return Ok(());
        }
        mounted::unmount_below(&dir)?;
        removal::remove(&dir).map_err(|errno| Error::io("remove", &dir, errno.into()))
    }
}

/// The kubelet's directories: owned by root, readable by its group.
const CLOSED: u32 = 0o750;

/// Makes a directory, and those above it that are missing, for root and its group only.
pub(crate) fn make_closed(dir: &Path) -> Result<()> {
    std::fs::DirBuilder::new().recursive(true).mode(CLOSED).create(dir).map_err(|error| Error::io("create", dir, error))
}

/// Restricts the mode of an existing directory.
fn close(dir: &Path) -> Result<()> {
    let mode = std::fs::metadata(dir).map_err(|error| Error::io("stat", dir, error))?.mode();
    if mode & 0o7777 & !CLOSED == 0 {
        return Ok(());
    }
    std::fs::set_permissions(dir, std::fs::Permissions::from_mode(mode & CLOSED))
        .map_err(|error| Error::io("change the mode of", dir, error))
}
