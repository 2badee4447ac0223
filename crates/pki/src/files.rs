//! Writes files atomically.

use std::{
    fs,
    io::Write,
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};

use crate::Error;

/// Who may read a file.
#[derive(Clone, Copy)]
pub(crate) enum Visibility {
    /// Mode 0644.
    Public,
    /// Mode 0600.
    Secret,
}

/// Writes `content` to a temporary file next to `path`, syncs it, and renames it over `path`.
pub(crate) fn write(path: &Path, content: &[u8], visibility: Visibility) -> Result<(), Error> {
    let mode = match visibility {
        Visibility::Public => 0o644,
        Visibility::Secret => 0o600,
    };
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(format!(".{}", std::process::id()));
    let temporary = PathBuf::from(temporary);
    let write = || -> std::io::Result<()> {
        let mut file = fs::OpenOptions::new().write(true).create(true).truncate(true).mode(mode).open(&temporary)?;
        file.write_all(content)?;
        file.sync_all()?;
        fs::rename(&temporary, path)?;
        // A key lost in a power failure would be regenerated, and the data that it encrypted would be unreadable.
        path.parent()
            .filter(|directory| !directory.as_os_str().is_empty())
            .map_or(Ok(()), |directory| fs::File::open(directory)?.sync_all())
    };
    write().map_err(|e| Error::file(path, e))
}

/// The text of `path`, or `None` if there is no such file.
pub(crate) fn read(path: &Path) -> Result<Option<String>, Error> {
    match fs::read_to_string(path) {
        Ok(text) => Ok(Some(text)),
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(e) => Err(Error::file(path, e)),
    }
}
