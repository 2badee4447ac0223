//! Removes the directories of servers that were killed. That of a fork holds a copy of a cluster.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::MetadataExt as _,
    path::Path,
};

const LOCK_FILE: &str = "test-server.lock";

/// Marks a directory as in use until the file is closed.
pub(super) fn lock(dir: &Path) -> io::Result<File> {
    // It has its name only once it is locked.
    let file = tempfile::NamedTempFile::new_in(dir)?;
    file.as_file().lock()?;
    Ok(file.persist(dir.join(LOCK_FILE))?)
}

/// Removes this user's directories beside `own` whose lock nobody holds.
pub(super) fn remove_beside(own: &Path) {
    let entries = own.parent().and_then(|parent| fs::read_dir(parent).ok()).into_iter().flatten().flatten();
    for entry in entries.filter(|entry| entry.file_name().as_encoded_bytes().starts_with(b"trireme-")) {
        let is_own = entry.metadata().is_ok_and(|it| it.is_dir() && it.uid() == nix::unistd::geteuid().as_raw());
        if is_own && File::open(entry.path().join(LOCK_FILE)).is_ok_and(|file| file.try_lock().is_ok()) {
            let _removed_by_another = fs::remove_dir_all(entry.path());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_directory_with_a_free_lock_is_removed() {
        let parent = tempfile::tempdir().unwrap();
        let dirs = ["trireme-running", "trireme-killed", "trireme-other"].map(|name| parent.path().join(name));
        dirs.iter().for_each(|dir| fs::create_dir(dir).unwrap());
        let _held = lock(&dirs[0]).unwrap();
        drop(lock(&dirs[1]).unwrap());
        remove_beside(&dirs[0]);
        assert_eq!(dirs.map(|dir| dir.exists()), [true, false, true]);
    }
}
