//! File locks for one cluster, and for the resources that all clusters on a machine share.

use std::fs::{self, File, TryLockError};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use anyhow::Context as _;

/// A lock that is held until it is dropped or the process exits.
#[must_use]
#[derive(Debug)]
pub struct Lock {
    _file: File,
}

/// Locks a directory, creating it if needed. If the lock is held, prints a notice and waits.
///
/// # Errors
/// The directory or the lock file cannot be created.
pub fn acquire(directory: &Path) -> anyhow::Result<Lock> {
    loop {
        let (file, acquired) = open(directory)?;
        if !acquired {
            crate::notices::report(format_args!(
                "waiting for another trireme command to release {}",
                directory.display()
            ));
            file.lock().with_context(|| directory.display().to_string())?;
        }
        if is_linked(&file) {
            return Ok(Lock { _file: file });
        }
    }
}

/// Whether the previous holder left the file in place; it may delete it.
fn is_linked(file: &File) -> bool {
    !file.metadata().is_ok_and(|metadata| metadata.nlink() == 0)
}

/// Like [`acquire`], but returns `None` if the lock is held.
///
/// # Errors
/// As for [`acquire`].
pub fn try_acquire(directory: &Path) -> anyhow::Result<Option<Lock>> {
    let (file, acquired) = open(directory)?;
    Ok((acquired && is_linked(&file)).then_some(Lock { _file: file }))
}

/// Opens the lock file, and returns whether it was locked immediately.
fn open(directory: &Path) -> anyhow::Result<(File, bool)> {
    fs::create_dir_all(directory).with_context(|| directory.display().to_string())?;
    let path = directory.join("lock");
    let file = File::options().write(true).create(true).truncate(false).open(&path);
    let file = file.with_context(|| path.display().to_string())?;
    match file.try_lock() {
        Ok(()) => Ok((file, true)),
        Err(TryLockError::WouldBlock) => Ok((file, false)),
        Err(TryLockError::Error(error)) => Err(error).with_context(|| path.display().to_string()),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{self, RecvTimeoutError};
    use std::time::Duration;

    use super::*;

    #[test]
    fn acquire_blocks_until_the_lock_is_released() {
        let directory = tempfile::tempdir().unwrap();
        let first = acquire(directory.path()).unwrap();
        let (sender, second) = mpsc::channel();
        std::thread::scope(|scope| {
            scope.spawn(|| sender.send(acquire(directory.path()).map(drop)));
            assert_eq!(second.recv_timeout(Duration::from_millis(50)).err(), Some(RecvTimeoutError::Timeout));
            drop(first);
            second.recv_timeout(Duration::from_secs(60)).unwrap().unwrap();
        });
    }
}
