//! Ownership and modes of volumes: `fsGroup` and `fsGroupChangePolicy`.

use crate::error::{Error, Result};
use crate::model::view::spec;
use k8s_openapi::api::core::v1::Pod;
use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, lchown};
use std::path::Path;

/// The Pod's `fsGroup`.
pub(super) fn fs_group(pod: &Pod) -> Result<Option<u32>> {
    let Some(group) = spec(pod).security_context.as_ref().and_then(|context| context.fs_group) else { return Ok(None) };
    u32::try_from(group).map(Some).map_err(|_| Error::Pod(format!("fsGroup {group} is out of range")))
}

/// A Pod's ownership settings for its persistent volumes.
#[derive(Debug, Clone, Copy)]
pub(super) struct FsGroup {
    group: u32,
    on_root_mismatch: bool,
}

impl FsGroup {
    pub(super) fn from_pod(pod: &Pod) -> Result<Option<Self>> {
        let policy = spec(pod).security_context.as_ref().and_then(|context| context.fs_group_change_policy.as_deref());
        Ok(fs_group(pod)?.map(|group| Self { group, on_root_mismatch: policy == Some("OnRootMismatch") }))
    }

    /// Gives the group write access to the whole volume, unless the policy accepts its root as it is.
    pub(super) fn apply(self, root: &Path) -> Result<()> {
        const ROOT_MODE: u32 = 0o2770;
        let meta = fs::metadata(root).map_err(|error| Error::io("stat", root, error))?;
        if self.on_root_mismatch && meta.gid() == self.group && meta.mode() & ROOT_MODE == ROOT_MODE {
            return Ok(());
        }
        apply_group(root, Some(self.group), false)
    }
}

/// Makes the directory itself accessible to any container user. Its group and setgid bit are preserved.
pub(super) fn make_world_writable(path: &Path) -> Result<()> {
    let mode = fs::metadata(path).map_err(|error| Error::io("stat", path, error))?.mode();
    if mode & 0o777 == 0o777 {
        return Ok(());
    }
    fs::set_permissions(path, fs::Permissions::from_mode(mode & 0o7777 | 0o777))
        .map_err(|error| Error::io("change the mode of", path, error))
}

/// The mode of a file, with read access for `group` if it is set.
pub(super) fn group_readable_mode(mode: u32, group: Option<u32>) -> u32 {
    if group.is_some() { mode | 0o440 } else { mode }
}

/// Changes the group of the tree at `path` to `group`, if there is one, without following symbolic links. A directory
/// is changed after its contents, so a root with the right group means that the walk was completed.
pub(super) fn apply_group(path: &Path, group: Option<u32>, read_only: bool) -> Result<()> {
    let Some(group) = group else { return Ok(()) };
    let meta = match fs::symlink_metadata(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        other => other.map_err(|error| Error::io("stat", path, error))?,
    };
    let mut mode = group_readable_mode(meta.mode(), Some(group)) | if read_only { 0 } else { 0o660 };
    if meta.is_dir() {
        mode |= 0o2000 | 0o110;
        for entry in fs::read_dir(path).map_err(|error| Error::io("read", path, error))?.flatten() {
            apply_group(&entry.path(), Some(group), read_only)?;
        }
    }
    lchown(path, None, Some(group)).map_err(|error| Error::io("change the group of", path, error))?;
    if meta.file_type().is_symlink() {
        return Ok(());
    }
    fs::set_permissions(path, fs::Permissions::from_mode(mode & 0o7777))
        .map_err(|error| Error::io("change the mode of", path, error))
}
