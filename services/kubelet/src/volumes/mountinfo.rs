//! The node's mounts at and below a directory.

use crate::error::{Error, Result};
use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags};
use std::path::{Path, PathBuf};

/// The maximum number of unmount passes. An unmount may reveal a hidden mount, or also remove its peers.
const MAX_UNMOUNT_PASSES: u32 = 10;

/// Unmounts everything at or below `dir`, deepest first. Fails if any mount remains.
///
/// The unmounts must not propagate. A bind mount shares its submounts with its source, so unless it is made private
/// first, the node's own mounts there would be unmounted too.
pub(super) fn unmount_below(dir: &Path) -> Result<()> {
    let dir = canonical(dir)?;
    let mut last_errno = Errno::EBUSY;
    for _ in 0..MAX_UNMOUNT_PASSES {
        let mut points = mounts_below(&dir)?;
        if points.is_empty() {
            return Ok(());
        }
        for point in &points {
            // A mount that is hidden by another is unreachable until a later pass.
            let _ = nix::mount::mount(None::<&str>, point, None::<&str>, MsFlags::MS_PRIVATE, None::<&str>);
        }
        points.sort_by_key(|point| std::cmp::Reverse(point.components().count()));
        for point in points {
            if let Err(errno) = nix::mount::umount2(&point, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW) {
                last_errno = errno;
            }
        }
    }
    match mounts_below(&dir)?.into_iter().next() {
        Some(point) => Err(Error::io("unmount", point, last_errno.into())),
        None => Ok(()),
    }
}

/// Takes a bind mount out of its source's peer group. It still receives the source's mounts, but sends nothing back.
///
/// This cannot wait for [`unmount_below`]. A later mount over the source is copied over the bind mount, which no path
/// reaches then, and unmounting that copy from a peer would unmount the original too.
pub(super) fn stop_propagation_to_source(point: &Path) -> Result<()> {
    // A slave of a private source would be private, which runtimes reject for HostToContainer, so it gets its own group.
    for flag in [MsFlags::MS_SLAVE, MsFlags::MS_SHARED] {
        nix::mount::mount(None::<&str>, point, None::<&str>, flag, None::<&str>)
            .map_err(|errno| Error::io("change the propagation of", point, errno.into()))?;
    }
    Ok(())
}

/// Whether `path` is a mount point.
pub(super) fn is_mount(path: &Path) -> Result<bool> {
    Ok(mount_points()?.contains(&canonical(path)?))
}

fn mounts_below(dir: &Path) -> Result<Vec<PathBuf>> {
    Ok(mount_points()?.into_iter().filter(|point| point.starts_with(dir)).collect())
}

/// The path as the kernel reports it. The last component is not resolved, since it may be an unresponsive mount.
fn canonical(path: &Path) -> Result<PathBuf> {
    let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else { return Ok(path.to_owned()) };
    let parent = if parent.as_os_str().is_empty() { Path::new(".") } else { parent };
    let parent = parent.canonicalize().map_err(|error| Error::io("resolve", parent, error))?;
    Ok(parent.join(name))
}

fn mount_points() -> Result<Vec<PathBuf>> {
    let file = Path::new("/proc/self/mountinfo");
    // Read as bytes, since mount points need not be valid UTF-8.
    let mountinfo = std::fs::read(file).map_err(|error| Error::io("read", file, error))?;
    Ok(mountinfo
        .split(|byte| *byte == b'\n')
        .filter_map(|line| line.split(|byte| *byte == b' ').nth(4))
        .map(unescape)
        .collect())
}

/// Decodes the octal escapes that mountinfo uses for spaces and similar characters.
fn unescape(point: &[u8]) -> PathBuf {
    let mut bytes = Vec::with_capacity(point.len());
    let mut rest = point;
    while let [first, tail @ ..] = rest {
        let octal = (*first == b'\\').then(|| tail.get(..3)).flatten();
        match octal.and_then(|digits| std::str::from_utf8(digits).ok()).and_then(|d| u8::from_str_radix(d, 8).ok()) {
            Some(byte) => {
                bytes.push(byte);
                rest = &tail[3..];
            }
            None => {
                bytes.push(*first);
                rest = tail;
            }
        }
    }
    use std::os::unix::ffi::OsStringExt as _;
    PathBuf::from(std::ffi::OsString::from_vec(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decodes_octal_escapes() {
        assert_eq!(unescape(b"/a\\040b\\134c"), PathBuf::from("/a b\\c"));
    }
}
