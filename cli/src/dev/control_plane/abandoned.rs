//! Removes the directories of servers that were killed. That of a fork holds a copy of a cluster.

use std::{
    fs::{self, File},
    io,
    path::Path,
};

use trireme_machine::removal::{self, Record, TEST_SERVER_LOCK};

/// Marks a directory as in use until the file is closed.
pub(super) fn lock(dir: &Path) -> io::Result<File> {
    // It has its name only once it is locked.
    let file = tempfile::NamedTempFile::new_in(dir)?;
    file.as_file().lock()?;
    Ok(file.persist(dir.join(TEST_SERVER_LOCK))?)
}

/// Removes this user's directories beside `own` whose lock nobody holds.
pub(super) fn remove_beside(own: &Path) {
    let entries = own.parent().and_then(|parent| fs::read_dir(parent).ok()).into_iter().flatten().flatten();
    for record in entries.filter_map(|entry| Record::abandoned_test_server(&entry.path())) {
        let _removed_by_another = removal::remove_or_warn(&record);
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
