//! Directories that share the Pod's lifetime.

use super::{ownership, tmpfs};
use crate::error::{Error, Result};
use crate::model::downward::DownwardValues;
use crate::model::resources;
use k8s_openapi::api::core::v1::{EmptyDirVolumeSource, Pod};
use std::ffi::OsString;
use std::path::Path;
use trireme_machinery::quantity::Quantity;

/// Sets up the volume. The contents and modes of an existing one belong to the Pod and are left unchanged.
pub(super) fn set_up(
    path: &Path,
    pod: &Pod,
    source: &EmptyDirVolumeSource,
    downward_values: &DownwardValues,
) -> Result<()> {
    let group = ownership::fs_group(pod)?;
    match source.medium.as_deref().unwrap_or_default() {
        "" => create(path, group),
        "Memory" => {
            create(path, group)?;
            tmpfs::mount(path, size(pod, source, downward_values), group).map(drop)
        }
        other => Err(Error::Pod(format!("unknown storage medium \"{other}\""))),
    }
}

/// Renames the directory into place only after its permissions are set, so an interrupted setup never looks complete.
fn create(path: &Path, group: Option<u32>) -> Result<()> {
    if path.exists() {
        return Ok(());
    }
    let mut temp_dir = OsString::from(path);
    // Volume names cannot contain a dot.
    temp_dir.push(".new");
    let temp_dir = Path::new(&temp_dir);
    std::fs::create_dir_all(temp_dir).map_err(|error| Error::io("create", temp_dir, error))?;
    ownership::make_world_writable(temp_dir)?;
    ownership::apply_group(temp_dir, group, false)?;
    std::fs::rename(temp_dir, path).map_err(|error| Error::io("rename", temp_dir, error))
}

/// The size of the tmpfs in bytes: the lowest of the node's allocatable memory, the Pod's memory limit and `sizeLimit`.
fn size(pod: &Pod, source: &EmptyDirVolumeSource, downward_values: &DownwardValues) -> Option<i64> {
    let requested = source.size_limit.as_ref().and_then(|limit| Quantity::parse(&limit.0).ok());
    let limits =
        [Some(downward_values.node_memory), resources::pod_limits(pod).memory, requested.map(|limit| limit.value())];
    limits.into_iter().flatten().filter(|bytes| *bytes > 0).min()
}
