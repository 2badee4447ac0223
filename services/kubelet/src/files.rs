//! Creates the kubelet's own directories and files.

use crate::error::{Error, Result};
use std::io::Write as _;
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

/// Replaces a JSON file atomically and durably. Blocks.
pub(crate) fn write_durably(file: &Path, value: &impl serde::Serialize) -> Result<()> {
    let write = || -> std::io::Result<()> {
        let temporary = file.with_extension("tmp");
        let mut writer = std::fs::File::create(&temporary)?;
        writer.write_all(&serde_json::to_vec(value)?)?;
        writer.sync_all()?;
        std::fs::rename(&temporary, file)
    };
    write().map_err(|error| Error::io("write", file, error))
}
