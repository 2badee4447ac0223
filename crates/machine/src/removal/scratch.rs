//! Temporary directories. Those of `tempfile` would empty a directory that is mounted inside them.

use std::{
    fs::Permissions,
    io,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
};

use super::Record;

/// A new, private directory that is removed when this value is dropped.
#[derive(Debug)]
pub struct Scratch {
    path: PathBuf,
}

impl Scratch {
    /// Creates one in `parent`, with a name that starts with `prefix`.
    #[expect(clippy::disallowed_methods, reason = "`keep` leaves the removal to this module")]
    pub fn new_in(parent: &Path, prefix: &str) -> io::Result<Self> {
        let created =
            tempfile::Builder::new().prefix(prefix).permissions(Permissions::from_mode(0o700)).tempdir_in(parent);
        Ok(Self { path: created?.keep() })
    }

    /// Its absolute path.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        if let Err(error) = super::remove_or_warn(&Record::tree(&self.path)) {
            crate::notices::warn(format_args!("{error:#}"));
        }
    }
}
