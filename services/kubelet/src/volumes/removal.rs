//! Removes a Pod's directory without deleting the contents of mounts in it.
//!
//! Each directory is opened relative to its parent, never across a mount or through a symlink. A mount that appears
//! during the removal therefore causes an error instead of being deleted.

use nix::errno::Errno;
use nix::fcntl::{OFlag, OpenHow, ResolveFlag, openat2};
use nix::sys::stat::Mode;
use nix::unistd::{UnlinkatFlags, unlinkat};
use std::ffi::OsStr;
use std::os::fd::{AsFd as _, AsRawFd as _, BorrowedFd, OwnedFd};
use std::path::Path;

/// The maximum recursion depth, with one open descriptor per level. Deeper directories are first moved to the top, so
/// that a Pod's nesting cannot exhaust file descriptors.
const MAX_DEPTH: usize = 32;

/// Removes `dir` recursively.
pub(super) fn remove(dir: &Path) -> nix::Result<()> {
    let (Some(parent), Some(name)) = (dir.parent(), dir.file_name()) else { return Err(Errno::EINVAL) };
    let parent = nix::fcntl::open(parent, OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC, Mode::empty())?;
    let top = open_dir(parent.as_fd(), name)?;
    let mut moved = 0;
    loop {
        let before = moved;
        remove_contents(&top, &top, MAX_DEPTH, &mut moved)?;
        if moved == before {
            break;
        }
    }
    unlinkat(&parent, name, UnlinkatFlags::RemoveDir)
}

fn open_dir(parent: BorrowedFd<'_>, name: &OsStr) -> nix::Result<OwnedFd> {
    let how = OpenHow::new()
        .flags(OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC)
        .resolve(ResolveFlag::RESOLVE_BENEATH | ResolveFlag::RESOLVE_NO_XDEV | ResolveFlag::RESOLVE_NO_SYMLINKS);
    loop {
        match openat2(parent, name, how) {
            Err(Errno::EINTR | Errno::EAGAIN) => {}
            other => return other,
        }
    }
}

fn remove_contents(dir: &OwnedFd, top: &OwnedFd, depth_left: usize, moved: &mut u64) -> nix::Result<()> {
    let to_errno = |error: std::io::Error| error.raw_os_error().map_or(Errno::EIO, Errno::from_raw);
    for entry in std::fs::read_dir(format!("/proc/self/fd/{}", dir.as_raw_fd())).map_err(to_errno)? {
        let name = entry.map_err(to_errno)?.file_name();
        let name = name.as_os_str();
        match unlinkat(dir, name, UnlinkatFlags::NoRemoveDir) {
            Ok(()) | Err(Errno::ENOENT) => {}
            // POSIX specifies EPERM for a directory.
            Err(Errno::EISDIR | Errno::EPERM) => remove_dir(dir, name, top, depth_left, moved)?,
            Err(errno) => return Err(errno),
        }
    }
    Ok(())
}

fn remove_dir(dir: &OwnedFd, name: &OsStr, top: &OwnedFd, depth_left: usize, moved: &mut u64) -> nix::Result<()> {
    match unlinkat(dir, name, UnlinkatFlags::RemoveDir) {
        Err(Errno::ENOTEMPTY | Errno::EEXIST) => {}
        Ok(()) | Err(Errno::ENOENT) => return Ok(()),
        Err(errno) => return Err(errno),
    }
    if depth_left == 0 {
        return move_to_top(dir, name, top, moved);
    }
    remove_contents(&open_dir(dir.as_fd(), name)?, top, depth_left - 1, moved)?;
    match unlinkat(dir, name, UnlinkatFlags::RemoveDir) {
        Ok(()) | Err(Errno::ENOENT) => Ok(()),
        // A process is still writing there. The next attempt removes the rest.
        Err(errno) => Err(errno),
    }
}

fn move_to_top(dir: &OwnedFd, name: &OsStr, top: &OwnedFd, moved: &mut u64) -> nix::Result<()> {
    loop {
        *moved += 1;
        let new_name = format!("..removed-{moved}");
        match nix::fcntl::renameat(dir, name, top, new_name.as_str()) {
            // The name is taken, by an earlier attempt or by one of the Pod's files.
            Err(Errno::EEXIST | Errno::ENOTEMPTY | Errno::ENOTDIR) => {}
            other => return other,
        }
    }
}
