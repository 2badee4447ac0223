//! Creates the kubelet's own directories and files.

use crate::error::{Error, Result};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

/// The mode of the kubelet's directories: owned by root, readable by its group.
pub(crate) const PRIVATE_DIR_MODE: u32 = 0o750;

/// Creates a directory and its missing parents, accessible only to root and its group.
pub(crate) fn create_private_dir(dir: &Path) -> Result<()> {
    std::fs::DirBuilder::new()
        .recursive(true)
        .mode(PRIVATE_DIR_MODE)
        .create(dir)
        .map_err(|error| Error::io("create", dir, error))
}
