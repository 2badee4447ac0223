//! Memory-backed volumes.

use super::mountinfo;
use crate::error::{Error, Result};
use nix::mount::MsFlags;
use std::path::Path;

/// Mounts a tmpfs unless `path` is already a mount point, and returns whether it did. As in upstream, it is
/// world-writable and sticky, and new files belong to `group`.
pub(super) fn mount(path: &Path, limit: Option<i64>, group: Option<u32>) -> Result<bool> {
    if mountinfo::is_mount(path)? {
        return Ok(false);
    }
    // Mode and group are mount options, so that they take effect atomically with the mount.
    let mut options = match group {
        Some(group) => format!("mode=03777,gid={group}"),
        None => "mode=01777".to_owned(),
    };
    if let Some(bytes) = limit.filter(|bytes| *bytes > 0) {
        options.push_str(&format!(",size={bytes}"));
    }
    nix::mount::mount(Some("tmpfs"), path, Some("tmpfs"), MsFlags::empty(), Some(options.as_str()))
        .map_err(|error| Error::io("mount a tmpfs at", path, error.into()))?;
    Ok(true)
}
