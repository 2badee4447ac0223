//! The type checks of hostPath, for inline volumes and PersistentVolumes.

use crate::error::{Error, Result};
use k8s_openapi::api::core::v1::HostPathVolumeSource;
use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _};
use std::path::PathBuf;

/// Creates the path if its type allows that, and rejects a path of another type.
pub(super) fn set_up(source: &HostPathVolumeSource) -> Result<PathBuf> {
    let path = PathBuf::from(&source.path);
    let kind = source.type_.as_deref().unwrap_or_default();
    let set_mode = |mode| {
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode))
            .map_err(|error| Error::io("change the mode of", &path, error))
    };
    match kind {
        "DirectoryOrCreate" if !path.exists() => {
            std::fs::create_dir_all(&path).map_err(|error| Error::io("create", &path, error))?;
            set_mode(0o755)?;
        }
        "FileOrCreate" if !path.exists() => {
            std::fs::write(&path, "").map_err(|error| Error::io("create", &path, error))?;
            set_mode(0o644)?;
        }
        _ => {}
    }
    let invalid =
        |expected: &str| Err(Error::Pod(format!("hostPath type check failed: {} is not {expected}", source.path)));
    let meta = std::fs::metadata(&path).ok();
    let satisfies = |check: &dyn Fn(&std::fs::Metadata) -> bool| meta.as_ref().is_some_and(check);
    match kind {
        "Directory" | "DirectoryOrCreate" if !satisfies(&|meta| meta.is_dir()) => return invalid("a directory"),
        "File" | "FileOrCreate" if !satisfies(&|meta| meta.is_file()) => return invalid("a file"),
        "Socket" if !satisfies(&|meta| meta.file_type().is_socket()) => return invalid("a socket file"),
        "CharDevice" if !satisfies(&|meta| meta.file_type().is_char_device()) => return invalid("a character device"),
        "BlockDevice" if !satisfies(&|meta| meta.file_type().is_block_device()) => return invalid("a block device"),
        _ => {}
    }
    Ok(path)
}
