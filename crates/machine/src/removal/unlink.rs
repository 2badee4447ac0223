//! Removes what a survey has found.
//!
//! Each directory is opened relative to its parent, without following a link, and must be on the mount of the survey's
//! base. A link or a mount that has appeared since the survey therefore leads nowhere.

use std::{
    ffi::{OsStr, OsString},
    fs::{self, File},
    os::{
        fd::AsRawFd as _,
        unix::{ffi::OsStrExt as _, fs::MetadataExt as _},
    },
    path::{Path, PathBuf},
};

use anyhow::{Context as _, ensure};
use rustix::{
    fs::{AtFlags, Dir, Mode, OFlags, openat, unlinkat},
    io::Errno,
};

use super::survey::{Removal, Survey};

/// Removes the survey's entries. Returns the mount points at which it has stopped.
pub(super) fn run(survey: &Survey) -> anyhow::Result<Vec<PathBuf>> {
    if survey.is_empty() {
        return Ok(Vec::new());
    }
    let base = rustix::fs::open(&survey.base, OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty());
    let base = File::from(base.with_context(|| survey.base.display().to_string())?);
    let mut remover = Remover { mount: Mount::of(&base)?, base, base_path: &survey.base, mounts: Vec::new() };

    for (path, removal) in &survey.own {
        remover.remove(path, *removal).with_context(|| format!("failed to remove {}", path.display()))?;
    }
    Ok(remover.mounts)
}

/// A bind mount has the device of its source, and a Btrfs subvolume has the mount ID of its parent.
#[derive(PartialEq, Eq)]
struct Mount {
    id: String,
    device: u64,
}

impl Mount {
    fn of(directory: &File) -> anyhow::Result<Self> {
        // Unlike `statx`, this file has the ID on kernels before 5.8.
        let file = format!("/proc/self/fdinfo/{}", directory.as_raw_fd());
        let text = fs::read_to_string(&file).with_context(|| file.clone())?;
        let id = text.lines().find_map(|line| line.strip_prefix("mnt_id:"));
        let id = id.with_context(|| format!("{file} has no mnt_id"))?;
        Ok(Self { id: id.to_owned(), device: directory.metadata()?.dev() })
    }
}

struct Remover<'a> {
    base: File,
    base_path: &'a Path,
    mount: Mount,
    /// The mount points that were met.
    mounts: Vec<PathBuf>,
}

/// A directory on the way down a tree.
struct Level {
    inode: u64,
    remaining: Vec<OsString>,
}

impl Remover<'_> {
    fn remove(&mut self, path: &Path, removal: Removal) -> anyhow::Result<()> {
        let mut parent = self.base.try_clone()?;
        let mut parent_path = self.base_path.to_owned();
        for component in path.strip_prefix(self.base_path)?.parent().into_iter().flatten() {
            parent_path.push(component);
            let Some(next) = self.enter(&parent, &parent_path)? else { return Ok(()) };
            parent = next;
        }

        match removal {
            Removal::File => Ok(self.unlink(&parent, path, AtFlags::empty())?),
            Removal::EmptyDirectory => Ok(self.unlink(&parent, path, AtFlags::REMOVEDIR)?),
            Removal::Tree => self.remove_tree(parent, parent_path, name(path)),
        }
    }

    /// A Pod can nest directories without limit, so this neither recurses nor keeps a descriptor for each level.
    fn remove_tree(&mut self, mut directory: File, mut path: PathBuf, tree: &OsStr) -> anyhow::Result<()> {
        let mut levels = vec![Level { inode: directory.metadata()?.ino(), remaining: vec![tree.to_owned()] }];
        while let Some(level) = levels.last_mut() {
            let Some(entry) = level.remaining.pop() else {
                levels.pop();
                if let Some(above) = levels.last() {
                    directory = self.ascend(&directory, above)?;
                    self.unlink(&directory, &path, AtFlags::REMOVEDIR)?;
                    path.pop();
                }
                continue;
            };

            path.push(entry);
            match self.unlink(&directory, &path, AtFlags::empty()) {
                Err(Errno::ISDIR) => {
                    if let Some(child) = self.enter(&directory, &path)? {
                        levels.push(Level { inode: child.metadata()?.ino(), remaining: names(&child)? });
                        directory = child;
                        continue;
                    }
                }
                result => result.with_context(|| path.display().to_string())?,
            }
            path.pop();
        }
        Ok(())
    }

    /// Opens the directory `path`, which is in `parent`. Returns `None` if it is gone, or is a mount point.
    fn enter(&mut self, parent: &File, path: &Path) -> anyhow::Result<Option<File>> {
        let directory = match open(parent, name(path)) {
            Err(Errno::NOENT) => return Ok(None),
            opened => opened.with_context(|| path.display().to_string())?,
        };

        if Mount::of(&directory)? != self.mount {
            self.mounts.push(path.to_owned());
            return Ok(None);
        }
        Ok(Some(directory))
    }

    fn ascend(&self, directory: &File, expected: &Level) -> anyhow::Result<File> {
        let parent = open(directory, "..".as_ref())?;
        let is_same = parent.metadata()?.ino() == expected.inode && Mount::of(&parent)? == self.mount;
        ensure!(is_same, "a directory was moved meanwhile");
        Ok(parent)
    }

    /// Removes the entry `path`, which is in `parent`, unless it is a mount point or a directory with kept entries.
    fn unlink(&mut self, parent: &File, path: &Path, flags: AtFlags) -> Result<(), Errno> {
        match unlinkat(parent, name(path), flags) {
            Err(Errno::NOENT | Errno::NOTEMPTY) => Ok(()),
            Err(Errno::BUSY) => {
                self.mounts.push(path.to_owned());
                Ok(())
            }
            result => result,
        }
    }
}

fn name(path: &Path) -> &OsStr {
    path.file_name().unwrap_or_default()
}

/// The descriptor needs no permission on the directory itself, which may be the root of another user's mount.
fn open(parent: &File, name: &OsStr) -> Result<File, Errno> {
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    openat(parent, name, flags, Mode::empty()).map(File::from)
}

fn names(directory: &File) -> Result<Vec<OsString>, Errno> {
    let readable = openat(directory, ".", OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
    let mut names = Vec::new();
    for entry in Dir::new(readable)? {
        names.push(OsStr::from_bytes(entry?.file_name().to_bytes()).to_owned());
    }

    names.retain(|name| name != "." && name != "..");
    Ok(names)
}
