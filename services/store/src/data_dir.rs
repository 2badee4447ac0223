//! The data directory: its identity and its lock.
//!
//! ```text
//! member        format and identity, written once
//! lock          held while a process runs
//! wal/          the log
//! snap/         snapshots
//! joining       present until a member that started empty may vote
//! restore.seed  data from a backup, present until the first start
//! ```
//!
//! It contains every object, so as in etcd its directories have mode 0700 and its files 0600.
use std::fs::{DirBuilder, File, OpenOptions, Permissions, TryLockError};
use std::io::{BufWriter, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};

const FORMAT_VERSION: u32 = 1;
const MEMBER_FILE: &str = "member";
const LOCK_FILE: &str = "lock";
/// The marker file of a member that may not vote yet.
pub(crate) const JOINING_FILE: &str = "joining";
/// The file that a restore writes.
pub(crate) const SEED_FILE: &str = "restore.seed";

/// The IDs of a member and its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Identity {
    pub(crate) cluster_id: u64,
    pub(crate) member_id: u64,
}

#[derive(Serialize, Deserialize)]
struct MemberFile {
    format: u32,
    cluster_id: u64,
    member_id: u64,
    /// Identifies a member whose ID does not follow from its flags. Earlier versions did not write it.
    name: Option<String>,
}

/// A locked data directory.
#[derive(Debug)]
pub(crate) struct DataDir {
    dir: PathBuf,
    _lock: Option<File>,
}

impl DataDir {
    /// Opens and locks a member's data directory, creating it if needed.
    pub(crate) fn open(dir: &Path) -> Result<Self> {
        create_dir_durably(dir).map_err(|e| Error::file(dir, e))?;
        let path = dir.join(LOCK_FILE);
        let lock = create_private(&path).map_err(|e| Error::file(&path, e))?;
        check_locked(dir, lock.try_lock())?;
        std::fs::set_permissions(dir, Permissions::from_mode(0o700)).map_err(|e| Error::file(dir, e))?;
        Ok(Self { dir: dir.into(), _lock: Some(lock) })
    }

    /// Opens a stopped member's data directory without changing it. The member cannot start while it is open.
    pub(crate) fn open_read_only(dir: &Path) -> Result<Self> {
        std::fs::read_dir(dir).map_err(|e| Error::file(dir, e))?;
        let path = dir.join(LOCK_FILE);
        let lock = match File::open(&path) {
            Ok(lock) => check_locked(dir, lock.try_lock_shared()).map(|()| Some(lock))?,
            // No member has started here yet.
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            Err(error) => return Err(Error::file(&path, error)),
        };
        Ok(Self { dir: dir.into(), _lock: lock })
    }

    pub(crate) fn member_file(&self) -> PathBuf {
        self.dir.join(MEMBER_FILE)
    }

    /// The recorded identity and name, or `None` before the first start.
    pub(crate) fn identity(&self) -> Result<Option<(Identity, Option<String>)>> {
        let path = self.member_file();
        let file: MemberFile = match std::fs::read(&path) {
            Ok(bytes) => serde_json::from_slice(&bytes).map_err(|e| Error::invalid_data(&path, e))?,
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(Error::file(&path, error)),
            Err(_) if self.dir.join("wal").exists() || self.dir.join("snap").exists() => {
                return Err(Error::invalid_data(&path, "is missing, but there is data"));
            }
            Err(_) => return Ok(None),
        };
        if file.format != FORMAT_VERSION {
            return Err(Error::invalid_data(&path, format!("unsupported format {}", file.format)));
        }
        Ok(Some((Identity { cluster_id: file.cluster_id, member_id: file.member_id }, file.name)))
    }

    /// Whether a restore has prepared this directory.
    pub(crate) fn has_seed(&self) -> bool {
        self.dir.join(SEED_FILE).exists()
    }

    /// Records the identity at the first start.
    pub(crate) fn initialize(&self, Identity { cluster_id, member_id }: Identity, name: &str) -> Result<()> {
        if !self.has_seed() {
            write_durably(&self.dir, JOINING_FILE, |_| Ok(()))?;
        }
        let file = MemberFile { format: FORMAT_VERSION, cluster_id, member_id, name: Some(name.to_owned()) };
        write_durably(&self.dir, MEMBER_FILE, |out| Ok(serde_json::to_writer(out, &file)?))
    }
}

fn check_locked(dir: &Path, attempt: Result<(), TryLockError>) -> Result<()> {
    attempt.map_err(|error| match error {
        TryLockError::WouldBlock => Error::invalid_data(dir, "another process uses this directory"),
        TryLockError::Error(error) => Error::file(&dir.join(LOCK_FILE), error),
    })
}

/// The paths in a directory. A missing directory has none.
pub(crate) fn list_dir(dir: &Path) -> Result<Vec<PathBuf>> {
    let paths = match std::fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.and_then(|entries| entries.map(|entry| entry.map(|entry| entry.path())).collect()),
    };
    paths.map_err(|e| Error::file(dir, e))
}

/// Creates a directory and its parents durably, so that they survive a power loss.
pub(crate) fn create_dir_durably(dir: &Path) -> std::io::Result<()> {
    if dir.is_dir() {
        return Ok(());
    }
    let parent = dir.parent().filter(|p| !p.as_os_str().is_empty()).unwrap_or(Path::new("."));
    create_dir_durably(parent)?;
    match DirBuilder::new().mode(0o700).create(dir) {
        Err(error) if error.kind() != std::io::ErrorKind::AlreadyExists => return Err(error),
        _ => {}
    }
    File::open(parent)?.sync_all()
}

/// Creates or truncates a file that only its owner can read.
pub(crate) fn create_private(path: &Path) -> std::io::Result<File> {
    OpenOptions::new().create(true).truncate(true).read(true).write(true).mode(0o600).open(path)
}

/// Creates or replaces a file atomically and durably.
pub(crate) fn write_durably(
    dir: &Path,
    name: &str,
    contents: impl FnOnce(&mut dyn Write) -> std::io::Result<()>,
) -> Result<()> {
    let (temporary, path) = (dir.join(format!("{name}.tmp")), dir.join(name));
    let write = || {
        let mut out = BufWriter::new(create_private(&temporary)?);
        contents(&mut out)?;
        out.into_inner()?.sync_all()?;
        std::fs::rename(&temporary, &path)?;
        File::open(dir)?.sync_all()
    };
    write().map_err(|e| Error::file(&path, e))
}

/// Removes a file durably, if it exists.
pub(crate) fn remove_durably(dir: &Path, name: &str) -> Result<()> {
    let path = dir.join(name);
    match std::fs::remove_file(&path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(Error::file(&path, error)),
        _ => File::open(dir).and_then(|dir| dir.sync_all()).map_err(|e| Error::file(dir, e)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_directory_is_private() {
        let parent = tempfile::tempdir().unwrap();
        let dir = parent.path().join("data");
        std::fs::create_dir(&dir).unwrap();
        std::fs::set_permissions(&dir, Permissions::from_mode(0o755)).unwrap();
        DataDir::open(&dir).unwrap().initialize(Identity { cluster_id: 1, member_id: 1 }, "m").unwrap();
        create_dir_durably(&dir.join("wal")).unwrap();
        let mode = |name: &str| std::fs::metadata(dir.join(name)).unwrap().permissions().mode() & 0o777;
        assert_eq!((mode(""), mode("wal"), mode("member"), mode("lock")), (0o700, 0o700, 0o600, 0o600));
    }
}
