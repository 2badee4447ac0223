//! The destination of scheduled backups.

use std::{
    fs,
    io::Seek as _,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, bail};
use trireme_cluster::backup::{Backup, Destination};
use trireme_machine::state::StateDir;

use super::plan::Record;
use crate::backup::{
    create::{self, Request, Saved},
    s3::Bucket,
};

pub(super) enum Storage {
    Directory(PathBuf),
    Bucket(Box<Bucket>),
}

impl Storage {
    /// Creates a directory, unless it had the last backup: its disk may not be mounted.
    pub(super) fn open(state: &StateDir, settings: &Backup, record: &Record) -> anyhow::Result<Self> {
        let last = record.last.as_ref().map(|last| Path::new(&last.location));
        let had_last = |path: &Path| last.is_some_and(|last| last.parent() == Some(path));
        let has_lost_disk = |path: &Path| {
            let points = record.mount_point.as_ref().zip(mount_point(path));
            points.is_some_and(|(earlier, now)| !now.starts_with(earlier)) && !last.is_some_and(Path::exists)
        };
        let directory = |path: &Path| create::ensure_directory(path).map(|()| Self::Directory(path.to_owned()));
        match &settings.destination {
            None => directory(&state.data_dir("backups")),
            Some(Destination::Directory(path)) if had_last(path) && !path.exists() => {
                bail!("{} has disappeared; mount its disk, or create the directory again", path.display())
            }
            Some(Destination::Directory(path)) if had_last(path) && has_lost_disk(path) => bail!(
                "the disk that had the last backup in {} is not mounted; mount it, or set another backup.destination",
                path.display()
            ),
            Some(Destination::Directory(path)) => directory(path),
            Some(Destination::Bucket { name, prefix }) => {
                Ok(Self::Bucket(Bucket::open(name, prefix, &settings.s3)?.into()))
            }
        }
    }

    pub(super) fn mount_point(&self) -> Option<PathBuf> {
        match self {
            Self::Directory(path) => mount_point(path),
            Self::Bucket(_) => None,
        }
    }

    /// The path or the URL of a file.
    pub(super) fn location(&self, name: &str) -> String {
        match self {
            Self::Directory(path) => path.join(name).display().to_string(),
            Self::Bucket(bucket) => bucket.url(name),
        }
    }

    /// The file appears only when it is complete.
    pub(super) fn save(&self, name: &str, request: &Request<'_>) -> anyhow::Result<Saved> {
        match self {
            Self::Directory(path) => request.save(&path.join(name)),
            Self::Bucket(bucket) => {
                // A slow upload must not keep the store's snapshot in its memory.
                let mut file = tempfile::tempfile_in(request.scratch).context("failed to create a temporary file")?;
                let revision = request.write(&mut file)?;
                let bytes = file.stream_position()?;
                file.rewind()?;
                bucket.upload(name, file, bytes)?;
                Ok(Saved { revision, bytes })
            }
        }
    }

    /// The names of the files, without those in subdirectories.
    pub(super) fn list(&self) -> anyhow::Result<Vec<String>> {
        match self {
            Self::Directory(path) => {
                let entries = fs::read_dir(path).and_then(Iterator::collect::<Result<Vec<_>, _>>);
                let entries = entries.with_context(|| format!("failed to list {}", path.display()))?;
                Ok(entries.iter().filter_map(|entry| entry.file_name().into_string().ok()).collect())
            }
            Self::Bucket(bucket) => bucket.list(),
        }
    }

    pub(super) fn delete(&self, name: &str) -> anyhow::Result<()> {
        let deleted = match self {
            Self::Directory(path) => fs::remove_file(path.join(name)).map_err(Into::into),
            Self::Bucket(bucket) => bucket.delete(name),
        };
        deleted.with_context(|| format!("failed to delete {}", self.location(name)))
    }
}

/// The highest directory above `path` on the same device. Unlike the device's number, it is the same after a reboot.
fn mount_point(path: &Path) -> Option<PathBuf> {
    let path = path.canonicalize().ok()?;
    let device = |path: &Path| path.metadata().ok().map(|metadata| metadata.dev());
    path.ancestors().take_while(|ancestor| device(ancestor) == device(&path)).last().map(Path::to_owned)
}
