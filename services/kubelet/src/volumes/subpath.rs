//! subPath mounts: a directory or file inside a volume, mounted instead of the whole volume.
//!
//! The Pod controls the path inside the volume, so a container may place a symlink there that escapes it. The kernel
//! therefore resolves the path beneath the volume: it follows symlinks that stay inside (all files of a ConfigMap are
//! such links) and rejects those that escape. The opened descriptor, not its path, is bind mounted into the Pod's
//! directory before the runtime sees it.

use super::mountinfo;
use crate::error::{Error, Result};
use nix::errno::Errno;
use nix::fcntl::{OFlag, OpenHow, ResolveFlag};
use nix::mount::MsFlags;
use nix::sys::stat::{FileStat, Mode};
use std::ffi::OsStr;
use std::io::ErrorKind;
use std::os::fd::{AsFd as _, AsRawFd as _, BorrowedFd, OwnedFd};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Component, Path, PathBuf};

/// Limits the retries of `openat2`, so that a container that renames continuously cannot stall the kubelet.
const MAX_OPEN_ATTEMPTS: u32 = 1000;

/// Opens `sub_path` beneath `volume`, creating missing directories, and returns the path where it is mounted.
pub(super) fn prepare(volume: &Path, sub_path: &str, mount_point: &Path) -> Result<PathBuf> {
    let parts = components(sub_path)?;
    let fd = open(volume, &parts).map_err(|errno| Error::io("open subPath in", volume, errno.into()))?;
    let stat = nix::sys::stat::fstat(fd.as_fd()).map_err(|errno| Error::io("stat", volume, errno.into()))?;
    if let Some(parent) = mount_point.parent() {
        crate::files::create_private_dir(parent)?;
    }
    if mountinfo::is_mount(mount_point)? {
        if is_same_inode(mount_point, &stat) {
            return Ok(mount_point.to_owned());
        }
        // A stale mount from the container's last start. Unmount it first, or changes to the mount point would affect
        // the volume.
        mountinfo::unmount_below(mount_point)?;
    }
    create_mount_point(mount_point, is_dir(&stat))?;
    let source = PathBuf::from(format!("/proc/self/fd/{}", fd.as_raw_fd()));
    nix::mount::mount(Some(&source), mount_point, None::<&str>, MsFlags::MS_BIND, None::<&str>)
        .map_err(|errno| Error::io("mount", mount_point, errno.into()))?;
    Ok(mount_point.to_owned())
}

fn is_dir(stat: &FileStat) -> bool {
    stat.st_mode & 0o170_000 == 0o040_000
}

fn is_same_inode(mount_point: &Path, stat: &FileStat) -> bool {
    nix::sys::stat::lstat(mount_point)
        .is_ok_and(|existing| existing.st_ino == stat.st_ino && existing.st_dev == stat.st_dev)
}

/// Creates an empty mount point: a directory for a directory, and a regular file for anything else.
fn create_mount_point(mount_point: &Path, directory: bool) -> Result<()> {
    let create = || match directory {
        true => std::fs::DirBuilder::new().mode(0o750).create(mount_point),
        false => std::fs::OpenOptions::new().write(true).create_new(true).mode(0o640).open(mount_point).map(drop),
    };
    match create() {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
        other => return other.map_err(|error| Error::io("create", mount_point, error)),
    }
    let meta = std::fs::symlink_metadata(mount_point).map_err(|error| Error::io("stat", mount_point, error))?;
    if meta.is_dir() == directory {
        return Ok(());
    }
    // The subPath had a different file type at the last start.
    let removed = if meta.is_dir() { std::fs::remove_dir(mount_point) } else { std::fs::remove_file(mount_point) };
    removed.and_then(|()| create()).map_err(|error| Error::io("create", mount_point, error))
}

fn components(sub_path: &str) -> Result<Vec<&OsStr>> {
    if Path::new(sub_path).is_absolute() {
        return Err(Error::Pod(format!("error SubPath `{sub_path}` must not be an absolute path")));
    }
    let mut parts = Vec::new();
    for part in Path::new(sub_path).components() {
        match part {
            Component::Normal(part) => parts.push(part),
            Component::CurDir => {}
            _ => return Err(Error::Pod(format!("unable to provision SubPath `{sub_path}`: must not contain '..'"))),
        }
    }
    Ok(parts)
}

fn open(volume: &Path, parts: &[&OsStr]) -> nix::Result<OwnedFd> {
    let flags = OFlag::O_PATH | OFlag::O_CLOEXEC;
    let volume = nix::fcntl::open(volume, flags, Mode::empty())?;
    if parts.is_empty() {
        return Ok(volume);
    }
    match open_beneath(volume.as_fd(), &parts.iter().collect::<PathBuf>(), flags) {
        Err(Errno::ENOENT) => {}
        other => return other,
    }
    let mode = Mode::from_bits_truncate(nix::sys::stat::fstat(volume.as_fd())?.st_mode & 0o7777);
    let mut current = volume.try_clone().map_err(|_| Errno::EMFILE)?;
    let mut prefix = PathBuf::new();
    for part in parts {
        prefix.push(part);
        current = match open_beneath(volume.as_fd(), &prefix, flags) {
            Err(Errno::ENOENT) => create_dir_at(current.as_fd(), part, mode)?,
            other => other?,
        };
    }
    Ok(current)
}

fn open_beneath(volume: BorrowedFd<'_>, path: &Path, flags: OFlag) -> nix::Result<OwnedFd> {
    let how = OpenHow::new().flags(flags).resolve(ResolveFlag::RESOLVE_BENEATH | ResolveFlag::RESOLVE_NO_MAGICLINKS);
    for _ in 0..MAX_OPEN_ATTEMPTS {
        match nix::fcntl::openat2(volume, path, how) {
            // A concurrent rename or mount kept the kernel from verifying the path.
            Err(Errno::EAGAIN | Errno::EINTR) => {}
            other => return other,
        }
    }
    Err(Errno::EAGAIN)
}

/// Creates a missing directory. Fails if a dangling symlink has its name.
fn create_dir_at(parent: BorrowedFd<'_>, name: &OsStr, mode: Mode) -> nix::Result<OwnedFd> {
    nix::sys::stat::mkdirat(parent, name, mode)?;
    let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    let created = nix::fcntl::openat(parent, name, flags, Mode::empty())?;
    // Restore the bits that the umask cleared.
    nix::sys::stat::fchmod(created.as_fd(), mode)?;
    Ok(created)
}
